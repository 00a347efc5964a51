//! The indexes of the RBAC and Node authorizers, kept up to date from the watch caches.

use crate::cache::{Change, Entry, Filter, Start};
use crate::state::State;
use apiserver_core::ApiError;
use apiserver_core::authorization::{
    Attributes, Decision, NodeAuthorizer, NodeGraph, RbacIndex, Rule, Subject, rules_of,
};
use kubeview::{Object, View};
use std::collections::BTreeSet;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;
use support::panics;
use tokio::sync::{Mutex, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

const RBAC: &str = "rbac.authorization.k8s.io";
/// The resources on which authorization depends, as group and resource.
const INDEXED: [(&str, &str); 8] = [
    (RBAC, "clusterroles"),
    (RBAC, "clusterrolebindings"),
    (RBAC, "roles"),
    (RBAC, "rolebindings"),
    ("", "pods"),
    ("", "persistentvolumes"),
    ("storage.k8s.io", "volumeattachments"),
    ("resource.k8s.io", "resourceslices"),
];
/// How long an authorization check waits for the indexes at start-up.
const READY_TIMEOUT: Duration = Duration::from_secs(15);

pub(crate) struct Authorizer {
    rbac: RwLock<RbacIndex>,
    graph: RwLock<NodeGraph>,
    node: NodeAuthorizer,
    /// The number of resources that have been indexed completely.
    filled: watch::Sender<usize>,
}

impl Authorizer {
    pub(crate) fn new() -> Self {
        let roles = kubeschema::startup_objects()
            .remove("clusterroles")
            .unwrap_or_default();
        let rules = roles
            .iter()
            .find(|role| Object::new(role).metadata().name() == "system:node")
            .map(rules_of);
        Self {
            rbac: RwLock::default(),
            graph: RwLock::default(),
            node: NodeAuthorizer {
                rules: rules.unwrap_or_default(),
            },
            filled: watch::Sender::new(0),
        }
    }

    /// Waits until all resources have been indexed.
    pub(super) async fn ready(&self) -> Result<(), ApiError> {
        if *self.filled.borrow() >= INDEXED.len() {
            return Ok(());
        }
        let mut filled = self.filled.subscribe();
        let all = filled.wait_for(|filled| *filled >= INDEXED.len());
        match tokio::time::timeout(READY_TIMEOUT, all).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(ApiError::service_unavailable(
                "the authorization rules are not loaded yet",
            )),
        }
    }

    pub(super) fn by_node(&self, attributes: &Attributes<'_>) -> Decision {
        let graph = self.graph.read().unwrap_or_else(PoisonError::into_inner);
        self.node.authorize(attributes, &graph)
    }

    pub(super) fn by_rbac(&self, attributes: &Attributes<'_>) -> Decision {
        self.with_rbac(|rbac| rbac.authorize(attributes))
    }

    /// Runs a closure on the current index of roles and bindings.
    pub(crate) fn with_rbac<T>(&self, read_index: impl FnOnce(&RbacIndex) -> T) -> T {
        read_index(&self.rbac.read().unwrap_or_else(PoisonError::into_inner))
    }

    pub(crate) fn rules_for(&self, user: Subject<'_>, namespace: &str) -> Vec<Rule> {
        self.with_rbac(|rbac| rbac.rules_for(user, namespace))
    }

    /// Adds or updates an object. If indexing it panics, the object grants nothing and other objects are unaffected.
    fn upsert(&self, resource: &str, entry: &Entry) {
        if panics::contain("authorizer", || self.index(resource, entry)).is_err() {
            self.remove(resource, &entry.namespace, &entry.name);
        }
    }

    fn index(&self, resource: &str, entry: &Entry) {
        let object = entry.value();
        let mut graph = self.graph.write().unwrap_or_else(PoisonError::into_inner);
        match resource {
            "pods" => graph.upsert_pod(&object),
            "persistentvolumes" => graph.upsert_volume(&object),
            "volumeattachments" => graph.upsert_attachment(&object),
            "resourceslices" => graph.upsert_slice(&object),
            _ => self
                .rbac
                .write()
                .unwrap_or_else(PoisonError::into_inner)
                .upsert(resource, &object),
        }
    }

    fn remove(&self, resource: &str, namespace: &str, name: &str) {
        let mut graph = self.graph.write().unwrap_or_else(PoisonError::into_inner);
        match resource {
            "pods" => graph.remove_pod(namespace, name),
            "persistentvolumes" => graph.remove_volume(name),
            "volumeattachments" => graph.remove_attachment(name),
            "resourceslices" => graph.remove_slice(name),
            _ => self
                .rbac
                .write()
                .unwrap_or_else(PoisonError::into_inner)
                .remove(resource, namespace, name),
        }
    }
}

/// Spawns one task for each indexed resource. The tasks end when `cancel` is cancelled.
pub(crate) fn start_indexers(state: &Arc<State>, tasks: &TaskTracker, cancel: &CancellationToken) {
    for (group, resource) in INDEXED {
        let (state, cancel) = (Arc::clone(state), cancel.clone());
        tasks.spawn(async move {
            let progress = Mutex::default();
            tokio::select! {
                biased;
                () = cancel.cancelled() => {}
                () = panics::supervise("authorizer", || sync_index(&state, group, resource, &progress)) => {}
            }
        });
    }
}

/// The state of one indexing task. It survives a panic, so that objects deleted meanwhile are still removed from the
/// index.
#[derive(Default)]
struct Progress {
    known: BTreeSet<(String, String)>,
    counted: bool,
}

async fn sync_index(state: &State, group: &str, resource: &str, progress: &Mutex<Progress>) {
    let mut progress = progress.lock().await;
    let Progress { known, counted } = &mut *progress;
    loop {
        let subscribed = match state.filled(group, "v1", resource).await {
            Ok(cache) => cache.subscribe(Start::Snapshot, Filter::default()).ok(),
            Err(_) => None,
        };
        let Some(mut subscription) = subscribed else {
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        let mut present = BTreeSet::new();
        for (_, event) in &subscription.initial {
            if let Some(entry) = &event.current {
                state.authorizer.upsert(resource, entry);
                present.insert((entry.namespace.clone(), entry.name.clone()));
            }
        }
        for (namespace, name) in known.difference(&present) {
            state.authorizer.remove(resource, namespace, name);
        }
        *known = present;
        if !std::mem::replace(counted, true) {
            state.authorizer.filled.send_modify(|filled| *filled += 1);
        }
        // The queue closes when the cache loses its history. The outer loop then subscribes again.
        while let Some((change, event)) = subscription.queue.recv().await {
            match (change, &event.current, &event.previous) {
                (Change::Deleted, _, Some(entry)) => {
                    state.authorizer.remove(resource, &entry.namespace, &entry.name);
                    known.remove(&(entry.namespace.clone(), entry.name.clone()));
                }
                (_, Some(entry), _) => {
                    state.authorizer.upsert(resource, entry);
                    known.insert((entry.namespace.clone(), entry.name.clone()));
                }
                _ => {}
            }
        }
    }
}
