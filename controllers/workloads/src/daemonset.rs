//! DaemonSet: runs one pod on every suitable node.
//!
//! A plan visits all nodes and the set's own pods. So under load, one plan covers all nodes that have joined
//! and all pods that have started since the previous one.

mod backoff;
mod placement;
mod plan;
#[cfg(test)]
mod tests;
mod update;
mod version;

pub use backoff::Backoff;
pub use plan::{Observed, plan};

use crate::adoption;
use controllers_runtime::action::Plan;
use controllers_runtime::node_state;
use controllers_runtime::object::Key;
use controllers_runtime::runner::{Cache, Children, Context, Controller, Informers, Urgency, Watches};
use k8s_openapi::api::apps::v1::{ControllerRevision, DaemonSet};
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kubeclient::Change;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

pub struct DaemonSetController {
    sets: Cache<DaemonSet>,
    pods: Cache<Pod>,
    children: Children<Pod>,
    nodes: Cache<Node>,
    revisions: Cache<ControllerRevision>,
    backoffs: Mutex<BTreeMap<Key, Backoff>>,
}

impl DaemonSetController {
    pub fn new(informers: &Informers) -> Self {
        Self {
            sets: informers.cache(),
            pods: informers.cache(),
            children: Children::new(&informers.cache()),
            nodes: informers.cache(),
            revisions: informers.cache(),
            backoffs: Mutex::default(),
        }
    }
}

/// Only a node's existence, labels and taints affect where pods belong.
fn urgency_of_node(change: &Change<Node>) -> Urgency {
    match (&change.old, &change.new) {
        (Some(old), Some(new))
            if old.metadata.uid == new.metadata.uid
                && old.metadata.labels == new.metadata.labels
                && node_state::taints(old) == node_state::taints(new) =>
        {
            Urgency::Never
        }
        _ => Urgency::Soon,
    }
}

impl Controller for DaemonSetController {
    fn name(&self) -> &'static str {
        "daemonset-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.objects_paced(&self.sets, Urgency::for_object);
        watches.children_paced(&self.pods, &self.sets, Urgency::for_pod, |set, pod| {
            let spec = set.spec.as_ref();
            spec.is_some_and(|spec| adoption::selects(&spec.selector, &pod.metadata))
        });
        watches.children(&self.revisions, &self.sets, |set, revision| {
            let spec = set.spec.as_ref();
            spec.is_some_and(|spec| adoption::selects(&spec.selector, &revision.metadata))
        });
        let sets = self.sets.clone();
        watches.paced(&self.nodes, urgency_of_node, move |_| sets.keys_where(|_| true));
    }

    fn plan(&self, key: &Key, context: &Context) -> Plan {
        let mut backoff = self.backoffs.lock().remove(key).unwrap_or_default();
        let Some(mut set) = self.sets.get(key) else {
            return Plan::nothing();
        };
        if context.injected_bug.is(support::Bug::DaemonsReplacedAtOnce)
            && let Some(spec) = &mut Arc::make_mut(&mut set).spec
        {
            let strategy = spec.update_strategy.get_or_insert_default();
            strategy.rolling_update.insert(Default::default()).max_unavailable =
                Some(IntOrString::Int(i32::MAX));
        }
        let pods = self.children.claimable(set.as_ref());
        backoff.observe(&set, &pods, context.now);
        self.backoffs.lock().insert(key.clone(), backoff.clone());
        plan(&Observed {
            set,
            pods,
            backoff,
            nodes: self.nodes.list(),
            revisions: self.revisions.list_namespace(&key.namespace),
            now: context.now,
        })
    }
}
