//! An informer for a changing set of namespaces, with one watch for all of them.

use super::kind::Converting;
use super::namespaces::{Namespaces, Narrowing};
use super::source::{Delivery, Source};
use super::table::Table;
use super::{Store, Task};
use kube::Api;
use kube::api::ListParams;
use kubekinds::Decode;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use support::Env;
use tokio::sync::watch;

/// Holds the objects of the wanted namespaces, which at first are all.
/// Our API servers send only those objects. What other servers send besides is dropped.
#[derive(Clone)]
pub struct NarrowInformer<K> {
    store: Store<K>,
    narrowing: Arc<Narrowing>,
    task: Arc<Task>,
}

impl<K: kube::Resource + Decode + Send + Sync + 'static> NarrowInformer<K> {
    /// Starts an informer. `api` must be that of all namespaces.
    pub fn new(api: Api<K>, env: &Env) -> Self {
        let source = Source::new(api, ListParams::default(), Delivery::default());
        let kind = Converting::<K, K> {
            decoder: source.decoder(),
            from_json: K::from_json,
            convert: Box::new(std::convert::identity::<K>),
        };
        let narrowing = Arc::new(Narrowing {
            wanted: watch::Sender::new(Namespaces::All),
            held: watch::Sender::new(Namespaces::Only(BTreeSet::new())),
            requested: Mutex::new(Namespaces::All),
        });
        let table = Table::new();
        let shared = Some(Arc::clone(&narrowing));
        Self {
            task: Task::start(source, Box::new(kind), Arc::clone(&table), shared, env),
            store: Store::new(table),
            narrowing,
        }
    }

    /// The held objects. Unlike [`Self::list_namespace`], the store doesn't tell an unknown
    /// namespace from an empty one.
    pub fn store(&self) -> &Store<K> {
        &self.store
    }

    /// Returns the objects of a namespace, or `None` if they are unknown.
    pub fn list_namespace(&self, namespace: &str) -> Option<Vec<Arc<K>>> {
        let held = self.narrowing.held.borrow();
        held.contains(namespace)
            .then(|| self.store.list_namespace(namespace))
    }

    /// Whether it is known that no namespace has an object.
    pub fn is_cluster_empty(&self) -> bool {
        let held = self.narrowing.held.borrow();
        *held == Namespaces::All && self.store.is_empty()
    }

    /// Replaces the wanted namespaces. The cache follows in the background.
    pub fn want(&self, namespaces: Namespaces) {
        self.narrowing.wanted.send_if_modified(|wanted| {
            let before = std::mem::replace(wanted, namespaces);
            before != *wanted
        });
    }

    /// Adds a wanted namespace.
    pub fn want_also(&self, namespace: &str) {
        self.narrowing.wanted.send_if_modified(|wanted| match wanted {
            Namespaces::All => false,
            Namespaces::Only(names) => names.insert(namespace.to_owned()),
        });
    }

    /// Adds a namespace, and waits until it has every write made before this call.
    /// Returns `false` at once if it is held or being listed already, because that list may be older.
    pub async fn add_fresh(&self, namespace: &str) -> bool {
        let mut held = self.held();
        // A namespace moves from `requested` to `held`, so they are read in this order.
        let is_requested = self.narrowing.requested.lock().contains(namespace);
        let is_new = !is_requested && !held.borrow().contains(namespace);
        self.want_also(namespace);
        is_new && held.wait_for(|held| held.contains(namespace)).await.is_ok()
    }

    /// The namespaces whose objects are known. Don't call other methods while the value is borrowed.
    pub fn held(&self) -> watch::Receiver<Namespaces> {
        self.narrowing.held.subscribe()
    }

    /// Waits until the held namespaces have every write made before this call.
    pub async fn refreshed(&self) {
        self.task.refreshed().await;
    }
}
