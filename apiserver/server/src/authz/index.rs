//! The indexes of the RBAC and Node authorizers.

use crate::cache::Entry;
use apiserver_core::ApiError;
use apiserver_core::authorization::{
    Attributes, Decision, NodeAuthorizer, NodeGraph, RbacIndex, Rule, Subject, rules_of,
};
use kubeview::{Object, View};
use parking_lot::RwLock;
use std::time::Duration;
use support::panics;
use tokio::sync::watch;

const RBAC: &str = "rbac.authorization.k8s.io";
/// The resources on which authorization depends, as group and resource.
pub(crate) const INDEXED: [(&str, &str); 8] = [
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
    /// The number of resource types whose initial objects have all been indexed.
    filled: watch::Sender<usize>,
    /// The revision up to which pods have been indexed.
    pub pods_revision: watch::Sender<i64>,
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
            pods_revision: watch::Sender::new(0),
        }
    }

    /// Records that one more resource has been indexed completely.
    pub(crate) fn count_filled(&self) {
        self.filled.send_modify(|filled| *filled += 1);
    }

    /// Whether all resources have been indexed.
    pub(crate) fn is_ready(&self) -> bool {
        *self.filled.borrow() >= INDEXED.len()
    }

    /// Waits until all resources have been indexed.
    pub(crate) async fn ready(&self) -> Result<(), ApiError> {
        if self.is_ready() {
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
        let graph = self.graph.read();
        self.node.authorize(attributes, &graph)
    }

    pub(super) fn by_rbac(&self, attributes: &Attributes<'_>) -> Decision {
        self.with_rbac(|rbac| rbac.authorize(attributes))
    }

    /// Runs a closure on the current index of roles and bindings.
    pub(crate) fn with_rbac<T>(&self, read_index: impl FnOnce(&RbacIndex) -> T) -> T {
        read_index(&self.rbac.read())
    }

    pub(crate) fn rules_for(&self, user: Subject<'_>, namespace: &str) -> Vec<Rule> {
        self.with_rbac(|rbac| rbac.rules_for(user, namespace))
    }

    /// Adds or updates an object. If indexing it panics, the object grants nothing and other
    /// objects are unaffected.
    pub(crate) fn upsert(&self, resource: &str, entry: &Entry) {
        if panics::contain("authorizer", || self.index(resource, entry)).is_err() {
            self.remove(resource, &entry.namespace, &entry.name);
        }
    }

    fn index(&self, resource: &str, entry: &Entry) {
        if resource == "pods" && entry.node().is_none() {
            return self.remove(resource, &entry.namespace, &entry.name);
        }
        let object = entry.value();
        let mut graph = self.graph.write();
        match resource {
            "pods" => graph.upsert_pod(&object),
            "persistentvolumes" => graph.upsert_volume(&object),
            "volumeattachments" => graph.upsert_attachment(&object),
            "resourceslices" => graph.upsert_slice(&object),
            _ => self.rbac.write().upsert(resource, &object),
        }
    }

    pub(crate) fn remove(&self, resource: &str, namespace: &str, name: &str) {
        let mut graph = self.graph.write();
        match resource {
            "pods" => graph.remove_pod(namespace, name),
            "persistentvolumes" => graph.remove_volume(name),
            "volumeattachments" => graph.remove_attachment(name),
            "resourceslices" => graph.remove_slice(name),
            _ => self.rbac.write().remove(resource, namespace, name),
        }
    }
}
