//! Taint eviction: deletes pods on nodes with `NoExecute` taints that they don't tolerate, or whose
//! toleration has expired. Source: `pkg/controller/tainteviction/taint_eviction.go` (1.36).
//!
//! No default toleration ends before upstream's would. A pod that leaves sooner is deleted by its ReplicaSet,
//! once its replacement is available. A pod that has nowhere to go outstays its toleration of a lost node,
//! unless its eviction would create a pod. A terminating pod is only marked, and keeps its grace period.

mod outages;
mod stranding;
#[cfg(test)]
mod tests;

use crate::config::{NodeConfig, UPSTREAM_GRACE_PERIOD};
use crate::node_lifecycle::LEASE_NAMESPACE;
use controllers_runtime::action::{Action, Plan, time_left};
use controllers_runtime::default_tolerations::{self, UNREACHABLE, UPSTREAM_SECONDS};
use controllers_runtime::object::{Key, MetaView};
use controllers_runtime::runner::{Cache, Context, Controller, Informers, Watches};
use controllers_runtime::{node_state, pod_state};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Node, Pod, Taint, Toleration};
use kubeclient::{Index, LeaderElectionConfig, LeaseRecord};
use kuberules::toleration::tolerates;
use outages::Outages;
use parking_lot::Mutex;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use stranding::Stranding;
use tokio::time::Instant;

pub type TaintTimes = BTreeMap<String, Timestamp>;

pub struct Observed {
    pub pod: Arc<Pod>,
    /// The `NoExecute` taints of the pod's node.
    pub taints: Vec<Taint>,
    /// When the pod was first seen under each taint, by its key. This is used if a taint has no `timeAdded`.
    pub tainted_since: TaintTimes,
    /// The short default tolerations, which count as upstream's 300 s.
    pub extended: Vec<Toleration>,
    /// How many seconds sooner than upstream the node is marked as unreachable.
    pub head_start: i64,
    /// Whether all workers are lost, or were until just now, and no other node admits the pod.
    pub is_stranded: bool,
    /// Whether the pod's ReplicaSet or Job would create no pod after the eviction.
    pub owner_waits: bool,
    pub now: Timestamp,
}

pub fn plan(observed: &Observed) -> Plan {
    let pod = observed.pod.as_ref();
    if observed.taints.is_empty() || is_evicted(pod) {
        return Plan::nothing();
    }
    let mut plan = match deadline(observed).map(|due| time_left(due.duration_since(observed.now))) {
        Some(Some(left)) => Plan::wait(left),
        Some(None) => {
            let message = format!("Marking for deletion Pod {}", Key::from_meta(&pod.metadata));
            let mut actions = vec![Action::record(pod, false, "TaintManagerEviction", message)];
            actions.extend(evict(pod, observed.now, &EVICTION));
            return actions.into();
        }
        None => Plan::nothing(),
    };
    if observed.is_stranded {
        plan.schedule_requeue(stranding::RECHECK_INTERVAL);
    }
    plan
}

/// Whether the pod is terminating and marked. Another reason stays, so that no two controllers take turns.
fn is_evicted(pod: &Pod) -> bool {
    pod.metadata.is_terminating()
        && pod_state::condition(pod, "DisruptionTarget").is_some_and(|mark| mark.status == "True")
}

/// When the pod must be deleted. `None` if it may stay.
fn deadline(observed: &Observed) -> Option<Timestamp> {
    let spec = observed.pod.spec.as_ref();
    let tolerations = spec
        .and_then(|spec| spec.tolerations.as_deref())
        .unwrap_or_default();
    let may_outstay =
        observed.is_stranded && (observed.owner_waits || !stranding::gets_successor(&observed.pod));
    let mut earliest = None;
    for taint in &observed.taints {
        if may_outstay && default_tolerations::is_of_lost_node(&taint.key) {
            continue;
        }
        // As upstream, only the first matching toleration counts.
        let Some(toleration) = tolerations.iter().find(|toleration| tolerates(toleration, taint)) else {
            return Some(observed.now);
        };
        let seconds = if observed.extended.contains(toleration) {
            Some(UPSTREAM_SECONDS)
        } else {
            toleration.toleration_seconds
        };
        let Some(mut seconds) = seconds else { continue };
        if taint.key == UNREACHABLE && (observed.is_stranded || seconds >= UPSTREAM_SECONDS) {
            seconds = seconds.saturating_add(observed.head_start);
        }
        let seen = observed
            .tainted_since
            .get(&taint.key)
            .copied()
            .unwrap_or(observed.now);
        let since = taint.time_added.as_ref().map_or(seen, |time| time.0);
        // For a pod that was bound after the taint was added, the toleration period starts at the binding.
        let since = since.max(scheduled_at(&observed.pod).unwrap_or(since));
        let until = since
            .saturating_add(SignedDuration::from_secs(seconds.max(0)))
            .ok()?;
        earliest = Some(earliest.map_or(until, |earlier: Timestamp| earlier.min(until)));
    }
    earliest
}

/// When the pod got its node. One that was created with its node has no condition until that reports.
fn scheduled_at(pod: &Pod) -> Option<Timestamp> {
    let scheduled = pod_state::condition(pod, "PodScheduled");
    let time = scheduled.and_then(|scheduled| scheduled.last_transition_time.as_ref());
    time.or(pod.metadata.creation_timestamp.as_ref())
        .map(|time| time.0)
}

/// Starts the time of each new taint, and forgets those of the taints that are gone.
fn note_taints(times: &mut TaintTimes, taints: &[Taint], now: Timestamp) {
    let since = |taint: &Taint| (taint.key.clone(), times.get(&taint.key).copied().unwrap_or(now));
    *times = taints.iter().map(since).collect();
}

/// The texts of the `DisruptionTarget` condition of an evicted pod.
pub(crate) struct Eviction {
    pub reason: &'static str,
    pub message: &'static str,
}

const EVICTION: Eviction = Eviction {
    reason: "DeletionByTaintManager",
    message: "Taint manager: deleting due to NoExecute taint",
};

/// Marks a pod as disrupted, and deletes it unless it is terminating.
pub(crate) fn evict(pod: &Pod, now: Timestamp, eviction: &Eviction) -> Vec<Action> {
    let marked = pod_state::condition(pod, "DisruptionTarget")
        .is_some_and(|mark| mark.status == "True" && mark.reason.as_deref() == Some(eviction.reason));
    let mut actions = Vec::new();
    if !marked {
        let conditions = pod_state::disrupted(pod, eviction.reason, eviction.message, now);
        actions.push(Action::patch_status_seen(
            pod,
            json!({"status": {"conditions": conditions}}),
        ));
    }
    if !pod.metadata.is_terminating() {
        actions.push(Action::delete(pod));
    }
    actions
}

pub struct TaintEvictionController {
    pods: Cache<Pod>,
    pods_by_node: Index<Pod>,
    nodes: Cache<Node>,
    replica_sets: Cache<ReplicaSet>,
    jobs: Cache<Job>,
    grace_period: SignedDuration,
    /// When each pod was first seen under its node's taints, by pod uid.
    tainted_since: Arc<Mutex<BTreeMap<String, TaintTimes>>>,
    leases: Cache<Lease>,
    /// The key of the controllers' own Lease.
    election: Option<String>,
    started: Instant,
    outages: Arc<Mutex<Outages>>,
    stranding: Stranding,
}

impl TaintEvictionController {
    pub fn new(informers: &Informers, config: NodeConfig, election: Option<&LeaderElectionConfig>) -> Self {
        Self {
            pods: informers.cache(),
            pods_by_node: node_state::pods_by_node(&informers.cache()),
            nodes: informers.cache(),
            replica_sets: informers.cache(),
            jobs: informers.cache(),
            grace_period: config.monitor_grace_period,
            tainted_since: Arc::default(),
            leases: informers.cache(),
            election: election.map(|lease| format!("{}/{}", lease.namespace, lease.name)),
            started: Instant::now(),
            outages: Arc::default(),
            stranding: Stranding::new(&informers.cache()),
        }
    }

    /// Makes the taint of a lost node younger by the time in which the node couldn't have reported back.
    fn without_outages(&self, mut taint: Taint, now: Timestamp) -> Taint {
        if default_tolerations::is_of_lost_node(&taint.key)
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

    fn job(&self, pod: &Pod) -> Option<Arc<Job>> {
        let key = Key::new(pod.metadata.namespace(), &pod.metadata.controller()?.name);
        let job = self.jobs.get(&key);
        job.filter(|job| pod.metadata.is_controlled_by(job.metadata.uid()))
    }

    fn head_start(&self, node: &str) -> i64 {
        let lease = self.leases.get(&Key::new(LEASE_NAMESPACE, node));
        let leased = lease.and_then(|lease| lease.spec.as_ref()?.lease_duration_seconds);
        let grace = self.grace_period.as_secs().max(leased.unwrap_or(0).into());
        (UPSTREAM_GRACE_PERIOD.as_secs() - grace).max(0)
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
        Some("evicted a pod because its node has a NoExecute taint")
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
                node.is_some_and(|node| !no_execute_taints(&node).is_empty())
            };
            new.filter(is_exposed)
                .map(|pod| Key::from_meta(&pod.metadata))
                .into_iter()
                .collect::<Vec<_>>()
        });
        let pods = self.pods_by_node.clone();
        watches.on(&self.nodes, move |change| {
            let taints =
                |node: &Option<Arc<Node>>| node.as_deref().map(no_execute_taints).unwrap_or_default();
            if taints(&change.old) == taints(&change.new) {
                return Vec::new();
            }
            pods.get(&change.key)
                .iter()
                .map(|pod| Key::from_meta(&pod.metadata))
                .collect()
        });
    }

    fn plan(&self, key: &Key, context: &Context) -> Plan {
        let Some(pod) = self.pods.get(key) else {
            return Plan::nothing();
        };
        let node = self.nodes.get(&Key::cluster(pod_state::node(&pod)));
        let taints = node.as_deref().map(no_execute_taints).unwrap_or_default();
        let mut since = self.tainted_since.lock();
        let uid = pod.metadata.uid();
        if taints.is_empty() || is_evicted(&pod) {
            since.remove(uid);
            return Plan::nothing();
        }
        let times = since.entry(uid.to_owned()).or_default();
        note_taints(times, &taints, context.now);
        let tainted_since = times.clone();
        drop(since);
        let owner = self.owner(&pod);
        plan(&Observed {
            extended: default_tolerations::short(&pod, owner.as_deref()),
            owner_waits: owner.as_deref().is_some_and(stranding::has_replacements)
                || self
                    .job(&pod)
                    .as_deref()
                    .is_some_and(stranding::waits_for_failure),
            head_start: self.head_start(pod_state::node(&pod)),
            is_stranded: self.stranding.holds(&pod, self.started.elapsed()),
            pod,
            taints: taints
                .into_iter()
                .map(|taint| self.without_outages(taint, context.now))
                .collect(),
            tainted_since,
            now: context.now,
        })
    }
}
