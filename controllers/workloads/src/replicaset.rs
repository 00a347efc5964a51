//! ReplicaSet and ReplicationController: maintain a number of identical pods.

mod backoff;
mod losses;
mod plan;
mod ranking;
mod replication_controller;
mod stalled_disk;
mod status;
#[cfg(test)]
mod tests;

pub use losses::Losses;
pub use replication_controller::ReplicationControllerController;

use crate::adoption;
use crate::deployment::surges;
use controllers_runtime::action::{Action, Plan};
use controllers_runtime::object::{Key, MetaView, controller_reference};
use controllers_runtime::runner::{
    Cache, Children, Context, Controller, Informers, Urgency, Watches, distinct,
};
use controllers_runtime::{node_state, pod_state};
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use k8s_openapi::api::core::v1::{Node, Pod, PodTemplateSpec};
use kubeclient::Index;
use kuberules::selector;
use losses::{Circumstances, failures};
use plan::{Replicas, Status, decide};
use std::sync::Arc;

/// The cached objects that are needed to reconcile one ReplicaSet.
pub struct Observed {
    pub set: Arc<ReplicaSet>,
    /// The pods that the set may claim, and those of `sets`.
    pub pods: Vec<Arc<Pod>>,
    /// The ReplicaSets with the same controller.
    pub sets: Vec<Arc<ReplicaSet>>,
    pub losses: Losses,
    pub failed: Option<String>,
    pub now: Timestamp,
}

pub fn plan(observed: &Observed) -> Plan {
    let set = observed.set.as_ref();
    let Some(spec) = &set.spec else {
        return Plan::nothing();
    };
    if selector::is_empty(&spec.selector) {
        return Plan::nothing();
    }
    let reference = controller_reference::<ReplicaSet>(&set.metadata);
    let candidates = candidates(&observed.pods);
    let claimed = adoption::claim(set, &reference, candidates, |meta| {
        selector::selects(&spec.selector, meta.labels.as_ref())
    });
    if !claimed.actions.is_empty() {
        // Adopt or release pods before scaling. The resulting pod changes trigger the next plan,
        // with the right counts.
        return claimed.actions.into();
    }
    let empty = PodTemplateSpec::default();
    let replicas = Replicas {
        meta: &set.metadata,
        reference,
        count: spec.replicas.unwrap_or(1),
        min_ready_seconds: spec.min_ready_seconds.unwrap_or(0),
        template: spec.template.as_ref().unwrap_or(&empty),
        losses: &observed.losses,
        backoff: backoff::remaining(&set.metadata, &observed.pods, observed.now),
    };
    let siblings = siblings(observed);
    let decision = decide(
        &replicas,
        &claimed.owned,
        &siblings,
        observed.failed.as_deref(),
        observed.now,
    );
    let mut plan = decision.pods.with_event_owner(set);
    if let Some(update) = status_update(set, &decision.status, observed.now) {
        plan.actions.prepend([update]);
    }
    plan
}

/// The pods that may be counted, adopted or released.
/// A finished pod keeps the owner that it has, or stays without one.
fn candidates(pods: &[Arc<Pod>]) -> impl Iterator<Item = Arc<Pod>> {
    pods.iter().filter(|pod| !pod_state::is_finished(pod)).cloned()
}

/// The pods of all ReplicaSets with the same controller (the revisions of one Deployment).
fn siblings(observed: &Observed) -> Vec<Arc<Pod>> {
    let owner = observed.set.metadata.controller().map(|owner| owner.uid.as_str());
    let related: Vec<&str> = observed
        .sets
        .iter()
        .filter(|set| owner.is_some_and(|uid| set.metadata.is_controlled_by(uid)))
        .map(|set| set.metadata.uid())
        .chain([observed.set.metadata.uid()])
        .collect();
    observed
        .pods
        .iter()
        .filter(|pod| {
            pod.metadata
                .controller()
                .is_some_and(|owner| related.contains(&owner.uid.as_str()))
        })
        .cloned()
        .collect()
}

fn status_update(set: &ReplicaSet, observed: &Status, now: Timestamp) -> Option<Action> {
    let before = set.status.clone().unwrap_or_default();
    let after = status::next(&before, observed, now)?;
    Some(Action::change_status(set, set.status.as_ref(), &after))
}

pub struct ReplicaSetController {
    sets: Cache<ReplicaSet>,
    pods: Cache<Pod>,
    deployments: Cache<Deployment>,
    nodes: Cache<Node>,
    /// The nodes with [`failures`], by name.
    failing_nodes: Index<Node>,
    pods_by_node: Index<Pod>,
    owned_sets: Children<ReplicaSet>,
    owned_pods: Children<Pod>,
}

impl ReplicaSetController {
    pub fn new(informers: &Informers) -> Self {
        Self {
            sets: informers.cache(),
            pods: informers.cache(),
            deployments: informers.cache(),
            nodes: informers.cache(),
            failing_nodes: informers.cache::<Node>().index("failing", |node| {
                (!failures(node).is_empty())
                    .then(|| node.metadata.name().to_owned())
                    .into_iter()
                    .collect::<Vec<_>>()
            }),
            pods_by_node: node_state::pods_by_node(&informers.cache()),
            owned_sets: Children::new(&informers.cache()),
            owned_pods: Children::new(&informers.cache()),
        }
    }
}

impl Controller for ReplicaSetController {
    fn name(&self) -> &'static str {
        "replicaset-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.objects_paced(&self.sets, Urgency::for_replica_owner);
        watches.children_paced(&self.pods, &self.sets, Urgency::for_replica, |set, pod| {
            let spec = set.spec.as_ref();
            spec.is_some_and(|spec| adoption::selects(&spec.selector, &pod.metadata))
        });
        let pods = self.pods_by_node.clone();
        watches.on(&self.nodes, move |change| {
            let [old, new] =
                [&change.old, &change.new].map(|node| node.as_deref().map(failures).unwrap_or_default());
            if old == new {
                return Vec::new();
            }
            let pods = pods.peek(&change.key);
            pods.iter()
                .filter_map(|pod| pod.metadata.controller_key("ReplicaSet"))
                .collect()
        });
        let sets = self.owned_sets.clone();
        watches.on(&self.deployments, move |change| {
            match (&change.old, &change.new) {
                (Some(old), Some(new)) if surges(old) != surges(new) => {
                    let sets = sets.owned_by(new.metadata.namespace(), new.metadata.uid());
                    sets.iter().map(|set| Key::from_meta(&set.metadata)).collect()
                }
                _ => Vec::new(),
            }
        });
        // A pod's binding may reach the cache after the failure of its node.
        let failing = self.failing_nodes.clone();
        watches.related(&self.pods, move |pod| {
            let is_exposed = pod_state::phase(pod) == "Pending" && failing.count(pod_state::node(pod)) > 0;
            is_exposed
                .then(|| pod.metadata.controller_key("ReplicaSet"))
                .flatten()
        });
    }

    fn plan(&self, key: &Key, context: &Context) -> Plan {
        let Some(set) = self.sets.get(key) else {
            return Plan::nothing();
        };
        let owner = set.metadata.controller();
        let sets = owner.map_or_else(Vec::new, |owner| {
            self.owned_sets.owned_by(&key.namespace, &owner.uid)
        });
        let others = sets.iter().filter(|other| other.metadata.uid != set.metadata.uid);
        let related = others.flat_map(|other| self.owned_pods.owned_by(&key.namespace, other.metadata.uid()));
        let pods = distinct(self.owned_pods.claimable(set.as_ref()).into_iter().chain(related));
        let around = Circumstances {
            set: &set,
            deployment: &|| self.deployments.get(&set.metadata.controller_key("Deployment")?),
            failing_node: &|name| self.failing_nodes.get(name).pop(),
            now: context.now,
            injected_bug: context.injected_bug,
        };
        plan(&Observed {
            losses: Losses::find(&pods, &around),
            pods,
            sets,
            set,
            failed: context.failure.clone(),
            now: context.now,
        })
    }
}
