//! Which namespaces an informer should hold, and which it does hold.

use super::MAX_BACKOFF;
use super::source::{NamespaceList, Source};
use futures::future::try_join_all;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use tokio::sync::watch;

/// How many namespaces are listed at a time.
const PARALLEL_LISTS: usize = 16;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Namespaces {
    All,
    Only(BTreeSet<String>),
}

impl Namespaces {
    pub fn contains(&self, namespace: &str) -> bool {
        match self {
            Self::All => true,
            Self::Only(names) => names.contains(namespace),
        }
    }
}

pub(super) struct Narrowing {
    pub(super) wanted: watch::Sender<Namespaces>,
    /// The namespaces whose objects are complete. A namespace enters or leaves the store only
    /// under this value's lock.
    pub(super) held: watch::Sender<Namespaces>,
    /// The namespaces of the latest lists, set before they are requested.
    /// Earlier lists are in `held` or abandoned.
    pub(super) requested: Mutex<Namespaces>,
}

impl Narrowing {
    pub(super) fn is_settled(&self) -> bool {
        let wanted = self.wanted.borrow().clone();
        *self.held.borrow() == wanted
    }

    /// The namespaces for a new list. It drops none, because they may be wanted again before it ends.
    pub(super) fn held_or_wanted(&self) -> Namespaces {
        let wanted = self.wanted.borrow().clone();
        match (&*self.held.borrow(), &wanted) {
            (Namespaces::Only(held), Namespaces::Only(wanted)) => Namespaces::Only(held | wanted),
            _ => Namespaces::All,
        }
    }

    /// Waits until other namespaces are wanted than held.
    pub(super) async fn unsettled(&self) {
        let mut changes = self.wanted.subscribe();
        while self.is_settled() {
            // The sender lives in `self`, so waiting can't fail.
            let _ = changes.changed().await;
        }
    }

    /// Lists some of the missing namespaces, until that succeeds or none is missing. This is cancel safe.
    pub(super) async fn list_missing(&self, source: &Source) -> Vec<NamespaceList> {
        loop {
            let mut lists = Vec::new();
            let missing = self.missing();
            *self.requested.lock() = Namespaces::Only(missing.iter().cloned().collect());
            for namespace in missing {
                lists.push(source.list_namespace(namespace));
            }
            match try_join_all(lists).await {
                Ok(lists) => return lists,
                Err(error) => tracing::debug!(%error, "failed to list the objects of a namespace"),
            }
            tokio::time::sleep(MAX_BACKOFF).await;
        }
    }

    fn missing(&self) -> Vec<String> {
        let Namespaces::Only(mut names) = self.wanted.borrow().clone() else {
            return Vec::new();
        };
        names.retain(|name| !self.held.borrow().contains(name));
        names.into_iter().take(PARALLEL_LISTS).collect()
    }
}
