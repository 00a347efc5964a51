//! The list of API servers. It is updated at run time, so clients keep working even if all the configured
//! servers are replaced.

use crate::replaced_stores::ReplacedStores;
use parking_lot::RwLock;
use std::sync::Arc;

/// `host:port` of the API servers; clones share one list, which may be replaced while clients use it.
#[derive(Debug, Clone)]
pub struct Servers(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    /// The configured servers. They are used at first, and whenever no discovered server responds.
    first: Vec<String>,
    learned: RwLock<Vec<String>>,
    replaced_stores: ReplacedStores,
}

impl Servers {
    pub fn new(first: Vec<String>) -> Self {
        Self(Arc::new(Inner {
            first,
            learned: RwLock::default(),
            replaced_stores: ReplacedStores::default(),
        }))
    }

    /// Returns the stores whose servers the client doesn't use.
    pub fn replaced_stores(&self) -> &ReplacedStores {
        &self.0.replaced_stores
    }

    /// Replaces the discovered servers. An empty list is ignored, because at least the server
    /// that sent it exists.
    pub fn learn(&self, servers: Vec<String>) {
        if !servers.is_empty() {
            *self.0.learned.write() = servers;
        }
    }

    /// Returns the discovered servers, or the configured ones if none has been discovered.
    pub fn current(&self) -> Vec<String> {
        let learned = self.0.learned.read();
        if learned.is_empty() {
            self.0.first.clone()
        } else {
            learned.clone()
        }
    }

    /// The approximate number of servers.
    pub(crate) fn count(&self) -> usize {
        let learned = self.0.learned.read();
        learned.len().max(self.0.first.len())
    }

    /// Returns the configured servers that aren't among the discovered ones.
    pub(crate) fn reserves(&self) -> Vec<String> {
        let current = self.current();
        let first = self.0.first.iter();
        first
            .filter(|server| !current.contains(server))
            .cloned()
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::Servers;

    fn list(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn those_of_the_first_contact_are_a_last_resort_once_others_are_known() {
        let servers = Servers::new(list(&["a", "balancer"]));
        assert_eq!(servers.reserves(), list(&[]));
        servers.learn(list(&["a", "b", "c"]));
        assert_eq!(servers.reserves(), list(&["balancer"]));
        servers.learn(Vec::new());
        assert_eq!(servers.current(), list(&["a", "b", "c"]));
    }
}
