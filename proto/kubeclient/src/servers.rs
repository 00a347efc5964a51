//! The list of API servers. Clients keep working after all the original servers have been replaced.

use crate::informer::Informer;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use std::sync::{Arc, PoisonError, RwLock};

/// The EndpointSlice `default/kubernetes`, in which API servers publish their addresses.
const NAMESPACE: &str = "default";
const NAME: &str = "kubernetes";

/// `host:port` of the API servers; clones share one list, which may be replaced while clients use it.
#[derive(Debug, Clone)]
pub struct Servers(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    /// The configured servers. They are used at first, and whenever no discovered server responds.
    first: Vec<String>,
    learned: RwLock<Vec<String>>,
}

impl Servers {
    pub fn new(first: Vec<String>) -> Self {
        Self(Arc::new(Inner {
            first,
            learned: RwLock::default(),
        }))
    }

    /// Replaces the discovered servers. An empty list is ignored: it must be wrong, since a server has sent it.
    pub fn learn(&self, servers: Vec<String>) {
        if !servers.is_empty() {
            *self.0.learned.write().unwrap_or_else(PoisonError::into_inner) = servers;
        }
    }

    /// Returns the discovered servers, or the configured ones if none has been discovered.
    pub fn current(&self) -> Vec<String> {
        let learned = self.0.learned.read().unwrap_or_else(PoisonError::into_inner);
        if learned.is_empty() {
            self.0.first.clone()
        } else {
            learned.clone()
        }
    }

    /// The approximate number of servers.
    pub(crate) fn count(&self) -> usize {
        let learned = self.0.learned.read().unwrap_or_else(PoisonError::into_inner);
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

    /// Updates the list from the EndpointSlice `default/kubernetes` until dropped, and calls `learned` with each new
    /// list.
    pub async fn follow(&self, slices: &Informer<EndpointSlice>, mut learned: impl FnMut(&[String])) {
        let mut changes = slices.subscribe();
        let mut last = Vec::new();
        loop {
            let change = changes.recv().await;
            let Some(slice) = change.new.as_deref().filter(|slice| is_list(slice)) else {
                continue;
            };
            let servers = addresses(slice);
            if !servers.is_empty() && servers != last {
                tracing::info!(?servers, "updated the list of API servers");
                learned(&servers);
                self.learn(servers.clone());
                last = servers;
            }
        }
    }
}

fn is_list(slice: &EndpointSlice) -> bool {
    slice.metadata.namespace.as_deref() == Some(NAMESPACE) && slice.metadata.name.as_deref() == Some(NAME)
}

/// Returns the slice's `host:port` addresses, sorted so that lists can be compared.
fn addresses(slice: &EndpointSlice) -> Vec<String> {
    let port = slice
        .ports
        .iter()
        .flatten()
        .find_map(|port| port.port)
        .unwrap_or(6443);
    let endpoints = slice.endpoints.iter().flatten();
    let mut servers: Vec<String> = endpoints
        .flat_map(|endpoint| &endpoint.addresses)
        .map(|address| match address.contains(':') {
            true => format!("[{address}]:{port}"),
            false => format!("{address}:{port}"),
        })
        .collect();
    servers.sort();
    servers.dedup();
    servers
}

#[cfg(test)]
mod tests {
    use super::{Servers, addresses};
    use serde_json::json;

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

    #[test]
    fn servers_are_read_from_the_clusters_own_endpoints() {
        let slice = json!({"addressType": "IPv4", "ports": [{"port": 6443}],
            "endpoints": [{"addresses": ["10.0.0.2"]}, {"addresses": ["10.0.0.1"]}]});
        let slice = serde_json::from_value(slice).expect("a slice");
        assert_eq!(addresses(&slice), list(&["10.0.0.1:6443", "10.0.0.2:6443"]));
    }
}
