//! Taint eviction: deletes pods on nodes with `NoExecute` taints that they don't tolerate, or whose
//! toleration has expired. Source: `pkg/controller/tainteviction/taint_eviction.go` (1.36).
//!
//! The default tolerations are shorter than upstream's, but apply only to pods that can be replaced on
//! another node. Other pods gain nothing from being deleted, and stay for upstream's 300 s.
//! A replaceable pod that waits for a stalled disk is deleted at once.

mod defaults;
mod outages;
mod replacement;
mod stalled_disk;
#[cfg(test)]
mod tests;

use controllers_runtime::action::{Action, Plan, time_left};
use controllers_runtime::object::{Key, MetaView};
use controllers_runtime::runner::{Cache, Context, Controller, Informers, Labeled, Watches};
use controllers_runtime::{node_state, pod_state};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod, Taint, Toleration};
use kubeclient::{Index, LeaderElectionConfig, LeaseRecord};
use kuberules::toleration::tolerates;
use outages::Outages;
use parking_lot::Mutex;
use replacement::{Loads, ReplacementContext};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How often to recheck a pod whose eviction is delayed because no other node could run its replacement.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

pub struct Observed {
    pub pod: Arc<Pod>,
    /// The `NoExecute` taints of the pod's node.
    pub taints: Vec<Taint>,
    /// When the pod was first seen on a tainted node. This time is used for taints that have no `timeAdded`.
    pub tainted_since: Timestamp,
    /// The short default tolerations to treat as lasting upstream's 300 s, because no other node
    /// can take the pod.
    pub extended: Vec<Toleration>,
    /// Whether the pod has both short default tolerations, and can't start because the node's
    /// disk is stalled.
    pub is_held_up: bool,
    pub now: Timestamp,
}

pub fn plan(observed: &Observed) -> Plan {
    if observed.is_held_up && observed.extended.is_empty() {
        return evict(&observed.pod, observed.now, &stalled_disk::EVICTION).into();
    }
    if observed.is_held_up && observed.taints.is_empty() {
        return Plan::wait(RECHECK_INTERVAL);
    }
    let pod = observed.pod.as_ref();
    if observed.taints.is_empty() || pod.metadata.is_terminating() || pod_state::is_finished(pod) {
        return Plan::nothing();
    }
    let Some(deadline) = deadline(observed) else {
        return Plan::nothing();
    };
    match time_left(deadline.duration_since(observed.now)) {
        Some(left) if observed.extended.is_empty() => Plan::wait(left),
        Some(left) => Plan::wait(left.min(RECHECK_INTERVAL)),
        None => evict(pod, observed.now, &EVICTION).into(),
    }
}

/// When the pod must be deleted. `None` if it may stay.
fn deadline(observed: &Observed) -> Option<Timestamp> {
    let spec = observed.pod.spec.as_ref();
    let tolerations = spec
        .and_then(|spec| spec.tolerations.as_deref())
        .unwrap_or_default();
    let mut earliest = None;
    for taint in &observed.taints {
        let matching: Vec<&Toleration> = tolerations
            .iter()
            .filter(|toleration| tolerates(toleration, taint))
            .collect();
        if matching.is_empty() {
            return Some(observed.now);
        }
        let since = taint
            .time_added
            .as_ref()
            .map_or(observed.tainted_since, |time| time.0);
        // For a pod that was bound after the taint was added, the toleration period starts at the binding.
        let since = since.max(scheduled_at(&observed.pod).unwrap_or(since));
        let seconds = |toleration: &&Toleration| match observed.extended.contains(toleration) {
            true => Some(defaults::UPSTREAM_SECONDS),
            false => toleration.toleration_seconds,
        };
        for seconds in matching.iter().filter_map(seconds) {
            let until = since
                .saturating_add(SignedDuration::from_secs(seconds.max(0)))
                .ok()?;
            earliest = Some(earliest.map_or(until, |earlier: Timestamp| earlier.min(until)));
        }
    }
    earliest
}

fn scheduled_at(pod: &Pod) -> Option<Timestamp> {
    pod_state::condition(pod, "PodScheduled")?
        .last_transition_time
        .as_ref()
        .map(|time| time.0)
}

/// The texts of the event and the `DisruptionTarget` condition that an eviction records.
pub(crate) struct Eviction {
    /// The reason of the event.
    pub event: &'static str,
    /// The reason of the pod's `DisruptionTarget` condition.
    pub reason: &'static str,
    pub message: &'static str,
}

const EVICTION: Eviction = Eviction {
    event: "TaintManagerEviction",
    reason: "DeletionByTaintManager",
    message: "Taint manager: deleting due to NoExecute taint",
};

/// Marks a pod as disrupted and deletes it.
pub(crate) fn evict(pod: &Pod, now: Timestamp, eviction: &Eviction) -> Vec<Action> {
    let marked = pod_state::conditions(pod)
        .iter()
        .any(|condition| condition.type_ == "DisruptionTarget" && condition.status == "True");
    let key = Key::of(&pod.metadata);
    let mut actions = vec![Action::record(
        pod,
        false,
        eviction.event,
        format!("Marking for deletion Pod {key}"),
    )];
    if !marked {
        let conditions = pod_state::disrupted(pod, eviction.reason, eviction.message, now);
        actions.push(Action::patch_status_seen(
            pod,
            json!({"status": {"conditions": conditions}}),
        ));
    }
    actions.push(Action::delete(pod));
    actions
}

pub struct TaintEvictionController {
    pods: Cache<Pod>,
    pods_by_node: Index<Pod>,
    labeled_pods: Labeled<Pod>,
    nodes: Cache<Node>,
    replica_sets: Cache<ReplicaSet>,
    claims: Cache<PersistentVolumeClaim>,
    volumes: Cache<PersistentVolume>,
    /// The cached resource usage of nodes. Computing it is expensive, so it is reused for all
    /// pods of a lost node.
    loads: Mutex<Option<(Instant, Arc<Loads>)>>,
    /// When each pod was first seen on a tainted node, by pod uid.
    tainted_since: Arc<Mutex<BTreeMap<String, Timestamp>>>,
    leases: Cache<Lease>,
    /// The key of the controllers' own Lease.
    election: Option<String>,
    started: Instant,
    outages: Arc<Mutex<Outages>>,
}

impl TaintEvictionController {
    pub fn new(informers: &Informers, election: Option<&LeaderElectionConfig>) -> Self {
        Self {
            pods: informers.of(),
            pods_by_node: node_state::pods_by_node(&informers.of()),
            labeled_pods: Labeled::new(&informers.of()),
            nodes: informers.of(),
            replica_sets: informers.of(),
            claims: informers.of(),
            volumes: informers.of(),
            loads: Mutex::default(),
            tainted_since: Arc::default(),
            leases: informers.of(),
            election: election.map(|lease| format!("{}/{}", lease.namespace, lease.name)),
            started: Instant::now(),
            outages: Arc::default(),
        }
    }

    /// Makes the taint of a lost node younger by the time in which the node couldn't have reported back.
    fn without_outages(&self, mut taint: Taint, now: Timestamp) -> Taint {
        if defaults::is_of_lost_node(&taint.key)
            && let Some(added) = &mut taint.time_added
            && let Ok(age) = Duration::try_from(now.duration_since(added.0))
        {
            let counted = self.outages.lock().working_time(age, self.started.elapsed());
            added.0 = now.checked_sub(counted).unwrap_or(added.0);
        }
        taint
    }

    fn owner(&self, pod: &Pod) -> Option<Arc<ReplicaSet>> {
        let key = Key::new(pod.metadata.namespace(), &pod.metadata.controller()?.name);
        let owner = self.replica_sets.get(&key);
        owner.filter(|owner| pod.metadata.is_controlled_by(owner.metadata.uid()))
    }

    /// Returns the pod's short default tolerations, or an empty list if another node can run the
    /// pod's replacement.
    fn extended(&self, pod: &Pod) -> Vec<Toleration> {
        let key = |name: &str| Key::new(pod.metadata.namespace(), name);
        let owner = self.owner(pod);
        let short = defaults::short(pod, owner.as_deref());
        let Some(owner) = owner.filter(|_| !short.is_empty()) else {
            return short;
        };
        let cluster = ReplacementContext {
            nodes: &self.nodes.list(),
            loads: &self.loads(),
            volume_of: &|claim| {
                let claim = self.claims.get(&key(claim))?;
                self.volumes
                    .get(&Key::cluster(claim.spec.as_ref()?.volume_name.as_ref()?))
            },
            pods_on: &|node| self.pods_by_node.peek(node),
            pods_in: &|namespace, selector| self.labeled_pods.matching(namespace, selector),
        };
        if replacement::is_possible(pod, &owner, &cluster) {
            return Vec::new();
        }
        short
    }

    fn loads(&self) -> Arc<Loads> {
        let mut kept = self.loads.lock();
        kept.take_if(|(since, _)| since.elapsed() >= RECHECK_INTERVAL);
        let (_, loads) = kept.get_or_insert_with(|| (Instant::now(), Arc::default()));
        Arc::clone(loads)
    }
}

fn no_execute_taints(node: &Node) -> Vec<Taint> {
    let taints = node_state::taints(node).iter().cloned();
    taints.filter(|taint| taint.effect == "NoExecute").collect()
}

/// The fields of a pod that decide whether and when it is evicted.
fn exposure(pod: &Pod) -> (&str, &str, Option<&Vec<Toleration>>) {
    let tolerations = pod.spec.as_ref().and_then(|spec| spec.tolerations.as_ref());
    (pod.metadata.uid(), pod_state::node(pod), tolerations)
}

impl Controller for TaintEvictionController {
    fn name(&self) -> &'static str {
        "taint-eviction-controller"
    }

    fn deletion_log_message(&self) -> Option<&'static str> {
        Some("evicted a pod because its node has a NoExecute taint or a stalled disk")
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        let election = self.election.clone();
        let outages = Arc::clone(&self.outages);
        let started = self.started;
        watches.on(&self.leases, move |change| {
            if election.as_ref() == Some(&change.key)
                && let Some(lease) = &change.new
            {
                outages
                    .lock()
                    .renewed(started.elapsed(), LeaseRecord::from_lease(lease).duration);
            }
            Vec::new()
        });
        let nodes = self.nodes.clone();
        let tainted_since = Arc::clone(&self.tainted_since);
        watches.on(&self.pods, move |change| {
            let old = change.old.as_deref();
            let new = change.new.as_deref();
            if old.map(exposure) == new.map(exposure) {
                return Vec::new();
            }
            if let Some(old) = old
                && new.is_none_or(|new| new.metadata.uid() != old.metadata.uid())
            {
                tainted_since.lock().remove(old.metadata.uid());
            }
            // If the node's taint reaches the cache later, the watch of nodes finds the pod.
            let is_exposed = |pod: &&Pod| {
                let node = nodes.get(&Key::cluster(pod_state::node(pod)));
                node.is_some_and(|node| {
                    !no_execute_taints(&node).is_empty() || stalled_disk::holds_up(&node, pod)
                })
            };
            Vec::from_iter(new.filter(is_exposed).map(|pod| Key::of(&pod.metadata)))
        });
        let pods = self.pods_by_node.clone();
        watches.on(&self.nodes, move |change| {
            let taints =
                |node: &Option<Arc<Node>>| node.as_deref().map(no_execute_taints).unwrap_or_default();
            let is_stalled =
                |node: &Option<Arc<Node>>| node.as_deref().and_then(stalled_disk::taint).is_some();
            if taints(&change.old) == taints(&change.new)
                && is_stalled(&change.old) == is_stalled(&change.new)
            {
                return Vec::new();
            }
            pods.get(&change.key)
                .iter()
                .map(|pod| Key::of(&pod.metadata))
                .collect()
        });
    }

    fn plan(&self, key: &Key, context: &Context) -> Plan {
        let Some(pod) = self.pods.get(key) else {
            return Plan::nothing();
        };
        let node = self.nodes.get(&Key::cluster(pod_state::node(&pod)));
        let taints = node.as_deref().map(no_execute_taints).unwrap_or_default();
        let is_held_up = node.is_some_and(|node| stalled_disk::holds_up(&node, &pod))
            && defaults::has_both(&pod, self.owner(&pod).as_deref());
        let mut since = self.tainted_since.lock();
        let uid = pod.metadata.uid();
        let tainted_since = if taints.is_empty() || pod.metadata.is_terminating() {
            since.remove(uid);
            if !is_held_up {
                return Plan::nothing();
            }
            context.now
        } else {
            *since.entry(uid.to_owned()).or_insert(context.now)
        };
        drop(since);
        plan(&Observed {
            extended: self.extended(&pod),
            pod,
            taints: taints
                .into_iter()
                .map(|taint| self.without_outages(taint, context.now))
                .collect(),
            tainted_since,
            is_held_up,
            now: context.now,
        })
    }
}
