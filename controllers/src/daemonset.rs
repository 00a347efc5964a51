//! DaemonSet: runs one pod on every suitable node.

mod backoff;
mod placement;
mod plan;
#[cfg(test)]
mod tests;
mod update;
mod version;

pub(crate) use placement::place;

pub use backoff::Backoff;
pub use plan::{Observed, plan};

use crate::action::Plan;
use crate::adoption;
use crate::object::Key;
use crate::runner::{Cache, Context, Controller, Informers, Watches};
use k8s_openapi::api::apps::v1::{ControllerRevision, DaemonSet};
use k8s_openapi::api::core::v1::{Node, Pod};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

pub struct DaemonSetController {
    sets: Cache<DaemonSet>,
    pods: Cache<Pod>,
    nodes: Cache<Node>,
    revisions: Cache<ControllerRevision>,
    backoffs: Mutex<BTreeMap<Key, Backoff>>,
}

impl DaemonSetController {
    pub fn new(informers: &Informers) -> Self {
        Self {
            sets: informers.of(),
            pods: informers.of(),
            nodes: informers.of(),
            revisions: informers.of(),
            backoffs: Mutex::default(),
        }
    }
}

impl Controller for DaemonSetController {
    fn name(&self) -> &'static str {
        "daemonset-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.objects(&self.sets);
        watches.children(&self.pods, &self.sets, |set, pod| {
            let spec = set.spec.as_ref();
            spec.is_some_and(|spec| adoption::selects(&spec.selector, &pod.metadata))
        });
        watches.children(&self.revisions, &self.sets, |set, revision| {
            let spec = set.spec.as_ref();
            spec.is_some_and(|spec| adoption::selects(&spec.selector, &revision.metadata))
        });
        let sets = self.sets.clone();
        watches.on(&self.nodes, move |change| {
            // Compare only the node fields that affect pod placement, so that heartbeats cause no reconciliation.
            let shape = |node: &Option<Arc<Node>>| {
                let node = node.as_ref()?;
                Some((node.metadata.labels.clone(), node.spec.clone()))
            };
            if shape(&change.old) == shape(&change.new) {
                return Vec::new();
            }
            sets.keys_where(|_| true)
        });
    }

    fn plan(&self, key: &Key, context: &Context) -> Plan {
        let mut backoff = self.backoffs.lock().remove(key).unwrap_or_default();
        let Some(set) = self.sets.get(key) else {
            return Plan::nothing();
        };
        let pods = self.pods.list_namespace(&key.namespace);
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
