//! The plan for the nodes that need attention.
//! Source: `pkg/controller/nodelifecycle/node_lifecycle_controller.go` (1.36).
//!
//! Invariants:
//! - A node counts as silent only after its grace period, measured by this process's own clock. It is tainted
//!   for eviction only by a process that has itself seen no heartbeat for that long. A process that has just
//!   started, or was partitioned, gives all nodes a new grace period (see
//!   [`Heartbeats`](super::heartbeats::Heartbeats)).
//! - No node is tainted for eviction while all zones are down, because then this process is probably the one
//!   that is partitioned.
//! - When the first worker returns after all were lost, the others get a new grace period.
//! - Pods are marked as not ready only while their node is silent. While all workers are lost, or the node
//!   answers its peers, that happens no sooner than upstream. As upstream, a node's own report that it isn't
//!   ready marks no pod: containers outlive their runtime, and a working agent would overwrite the mark.
//! - Nodes in a zone are tainted no faster than its eviction rate. The first one is tainted at once.

use super::taints;
use super::zones::{Census, Disruption, ZoneState, disruption, zone_of};
use crate::config::{NodeConfig, UPSTREAM_GRACE_PERIOD, UPSTREAM_MONITOR_PERIOD};
use controllers_runtime::action::{Action, Plan};
use controllers_runtime::node_state::{self, ready};
use controllers_runtime::object::MetaView;
use controllers_runtime::pod_state::{self, Silence};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Node, NodeCondition, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The conditions that a node agent reports. They are set to `Unknown` when its heartbeats stop.
const REPORTED: [&str; 4] = ["Ready", "MemoryPressure", "DiskPressure", "PIDPressure"];

/// The condition reason that a cluster restore sets, with status `Unknown`, because the node may have
/// disappeared since the backup. The node's pods are left alone until it has had time to report.
pub const RESTORED: &str = "ClusterRestored";

/// The condition reason for a node whose agent has never reported its status.
const NEVER_UPDATED: &str = "NodeStatusNeverUpdated";

/// Labels of nodes, each with the deprecated label that repeats it.
const LABEL_COPIES: [(&str, &str); 2] = [
    ("kubernetes.io/os", "beta.kubernetes.io/os"),
    ("kubernetes.io/arch", "beta.kubernetes.io/arch"),
];

#[derive(Clone)]
pub struct Observed {
    /// At least the nodes that are overdue or aren't [settled](is_settled), in the order of their names.
    pub nodes: Vec<Arc<Node>>,
    /// The numbers of all nodes.
    pub census: Census,
    /// Pods that may have to be marked as not ready.
    pub pods: Vec<Arc<Pod>>,
    /// The time of each node's last heartbeat, measured from the start of the process.
    pub last_seen: BTreeMap<String, Duration>,
    /// The duration of each node's lease. A node's grace period is at least this long.
    pub leased: BTreeMap<String, Duration>,
    /// The nodes that answer the probes of their peers.
    pub answering: BTreeSet<String>,
    /// For each zone, the node that was last tainted for eviction, and when.
    pub evicted: BTreeMap<String, Eviction>,
    /// Whether all workers were lost at the last plan.
    pub was_fully_disrupted: bool,
    pub config: NodeConfig,
    pub at: Duration,
    pub now: Timestamp,
}

/// The last node of a zone that was tainted for eviction, and when.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Eviction {
    pub node: String,
    pub at: Duration,
}

pub struct Decision {
    pub plan: Plan,
    /// By zone, the node that this plan taints for eviction.
    pub evicting: BTreeMap<String, Eviction>,
    /// Whether all workers are lost. When that ends, all nodes get a new grace period.
    pub is_fully_disrupted: bool,
}

pub fn plan(observed: &Observed) -> Decision {
    let mut actions = Vec::new();
    let mut evicting = BTreeMap::new();
    let Disruption {
        zones,
        are_all_lost,
        are_workers_lost,
    } = disruption(&observed.census, &observed.nodes, &observed.config, |node| {
        is_overdue(observed, node)
    });
    let fresh = observed.was_fully_disrupted && !are_workers_lost;
    let mut relabelings = Vec::new();
    for node in &observed.nodes {
        let silent = !fresh && is_silent(observed, node);
        if silent && let Some(silenced) = silenced(observed, node) {
            let mut steps = vec![silenced];
            if ready(node).is_some_and(|ready| ready.status == "True" || is_restored(ready)) {
                let name = node.metadata.name();
                let message = format!("Node {name} status is now: NodeNotReady");
                steps.push(Action::record(node.as_ref(), false, "NodeNotReady", message));
            }
            actions.push(Action::Batch(steps));
            // Skip the node's taints for now. The next plan sets them, once the cache shows the
            // node's new conditions.
            continue;
        }
        let zone = zone_of(node);
        let state = zones.get(&zone).copied().unwrap_or(ZoneState::Normal);
        let unreachable = ready(node).is_some_and(|ready| ready.status == "Unknown");
        let eviction = eviction(observed, node, &zone, state)
            .filter(|_| !are_all_lost && (silent || !unreachable) && !evicting.contains_key(&zone));
        let may_evict = eviction.is_some();
        let wanted = taints::wanted(node, may_evict, are_all_lost, observed.now);
        let have = node_state::taints(node);
        if wanted != have {
            if taints::evicts(&wanted) && !taints::evicts(have) {
                evicting.extend(eviction.map(|eviction| (zone, eviction)));
            }
            actions.push(Action::patch_seen(
                node.as_ref(),
                json!({"spec": {"taints": wanted}}),
            ));
        } else {
            let labels = outdated_labels(node);
            if !labels.is_empty() {
                relabelings.push(Action::patch_seen(
                    node.as_ref(),
                    json!({"metadata": {"labels": labels}}),
                ));
            }
        }
    }
    let unready = unready_pods(observed, are_workers_lost).filter(|_| !fresh);
    let mut plan = Plan::nothing();
    plan.actions
        .sweep(actions.into_iter().chain(unready).chain(relabelings));
    plan.schedule_requeue(observed.config.monitor_period);
    // A high eviction rate allows the next taint before the monitor period ends.
    let pause = pause_at(observed.config.eviction_rate);
    for last in observed.evicted.values().chain(evicting.values()) {
        let left = pause.saturating_sub(observed.at.saturating_sub(last.at));
        if !left.is_zero() {
            plan.schedule_requeue(left);
        }
    }
    Decision {
        plan,
        evicting,
        is_fully_disrupted: are_workers_lost,
    }
}

/// The latest `lastHeartbeatTime` that the node's agent wrote. It changes with every status report.
pub fn heartbeat(node: &Node) -> Option<Timestamp> {
    node_state::conditions(node)
        .iter()
        .filter(|condition| {
            REPORTED.contains(&condition.type_.as_str()) && condition.reason.as_deref() != Some(NEVER_UPDATED)
        })
        .filter_map(|condition| Some(condition.last_heartbeat_time.as_ref()?.0))
        .max()
}

pub fn is_ready(node: &Node) -> bool {
    ready(node).is_some_and(|ready| ready.status == "True")
}

/// Whether the node reports that it isn't ready, and is still in its start-up grace period.
pub fn is_starting(node: &Node, config: &NodeConfig, now: Timestamp) -> bool {
    let created = node.metadata.creation_timestamp.as_ref();
    ready(node).is_some_and(|ready| ready.status == "False")
        && created.is_some_and(|created| now.duration_since(created.0) <= config.startup_grace_period)
}

/// The deprecated labels that the node lacks or that differ from their successors, with their right values.
/// Source: `reconcileNodeLabels` (1.36).
fn outdated_labels(node: &Node) -> BTreeMap<&str, &str> {
    let mut outdated = BTreeMap::new();
    for (stable, deprecated) in LABEL_COPIES {
        if let Some(value) = node.metadata.label(stable)
            && node.metadata.label(deprecated) != Some(value)
        {
            outdated.insert(deprecated, value);
        }
    }
    outdated
}

/// Whether the node is ready and has the right taints and labels.
/// It then needs no plan for as long as it sends heartbeats.
pub fn is_settled(node: &Node) -> bool {
    is_ready(node)
        && taints::wanted(node, false, false, Timestamp::UNIX_EPOCH) == node_state::taints(node)
        && outdated_labels(node).is_empty()
}

/// Whether the node was marked as silent, so that its pods must not count as ready.
pub fn is_unreachable(node: &Node) -> bool {
    ready(node).is_some_and(|ready| ready.status == "Unknown" && !is_restored(ready))
}

fn is_restored(condition: &NodeCondition) -> bool {
    condition.reason.as_deref() == Some(RESTORED)
}

/// Whether the node has sent no heartbeat for longer than its grace period.
fn is_silent(observed: &Observed, node: &Node) -> bool {
    silence(observed, node) > grace(observed, node)
}

/// Whether half of a node's grace period has passed without a heartbeat. Nodes that are
/// partitioned together time out one by one. Counting overdue nodes as lost reveals a zone outage
/// before the first node is tainted.
fn is_overdue(observed: &Observed, node: &Node) -> bool {
    silence(observed, node) > grace(observed, node) / 2
}

fn grace(observed: &Observed, node: &Node) -> SignedDuration {
    let configured = if ready(node).is_some() {
        observed.config.monitor_grace_period
    } else {
        observed.config.startup_grace_period
    };
    let leased = observed.leased.get(node.metadata.name()).copied();
    configured.max(SignedDuration::try_from(leased.unwrap_or_default()).unwrap_or(SignedDuration::MAX))
}

fn silence(observed: &Observed, node: &Node) -> SignedDuration {
    let last_seen = observed.last_seen.get(node.metadata.name()).copied();
    let silence = observed.at.saturating_sub(last_seen.unwrap_or(observed.at));
    SignedDuration::try_from(silence).unwrap_or(SignedDuration::MAX)
}

/// The patch that sets a silent node's conditions to `Unknown`, or `None` if they already are.
fn silenced(observed: &Observed, node: &Arc<Node>) -> Option<Action> {
    let before = node_state::conditions(node);
    let mut conditions = before.to_vec();
    for kind in REPORTED {
        match conditions.iter_mut().find(|condition| condition.type_ == kind) {
            Some(condition) if condition.status == "Unknown" && !is_restored(condition) => {}
            Some(condition) => {
                // The diagnosis reads a restore's message.
                if !is_restored(condition) {
                    condition.message = Some("Kubelet stopped posting node status.".into());
                }
                condition.status = "Unknown".into();
                condition.reason = Some("NodeStatusUnknown".into());
                condition.last_transition_time = Some(Time(observed.now));
            }
            None => conditions.push(NodeCondition {
                type_: kind.into(),
                status: "Unknown".into(),
                reason: Some(NEVER_UPDATED.into()),
                message: Some("Kubelet never posted node status.".into()),
                last_heartbeat_time: node.metadata.creation_timestamp.clone(),
                last_transition_time: Some(Time(observed.now)),
            }),
        }
    }
    (conditions != before)
        .then(|| Action::patch_status_seen(node.as_ref(), json!({"status": {"conditions": conditions}})))
}

/// The time between two evictions at `rate` nodes a second.
fn pause_at(rate: f64) -> Duration {
    Duration::try_from_secs_f64(1.0 / rate).unwrap_or(Duration::MAX)
}

/// Returns an eviction if the zone's rate limit allows tainting this node now. The node that was tainted last
/// in the zone is exempt from the limit, because writing its taint may have failed, or the node may have
/// recovered and failed again.
fn eviction(observed: &Observed, node: &Node, zone: &str, state: ZoneState) -> Option<Eviction> {
    let rate = match state {
        ZoneState::Normal | ZoneState::FullDisruption => observed.config.eviction_rate,
        ZoneState::PartialDisruption { large: true } => observed.config.secondary_eviction_rate,
        ZoneState::PartialDisruption { large: false } => 0.0,
    };
    if rate <= 0.0 {
        return None;
    }
    let last = observed.evicted.get(zone);
    match last.filter(|last| observed.at.saturating_sub(last.at) < pause_at(rate)) {
        None => Some(Eviction {
            node: node.metadata.name().to_owned(),
            at: observed.at,
        }),
        Some(last) => (last.node == node.metadata.name()).then(|| last.clone()),
    }
}

/// The mark that is due for the pods of each unreachable node, by the node's name.
pub fn due_marks(observed: &Observed, is_fully_disrupted: bool) -> BTreeMap<&str, Silence> {
    let nodes = observed.nodes.iter();
    nodes
        .filter(|node| is_unreachable(node) && is_silent(observed, node))
        .filter_map(|node| {
            let is_long = silence(observed, node) > UPSTREAM_GRACE_PERIOD + UPSTREAM_MONITOR_PERIOD;
            let mark = if is_long { Silence::Long } else { Silence::Short };
            let name = node.metadata.name();
            let may_be_well = is_fully_disrupted || observed.answering.contains(name);
            (is_long || !may_be_well).then_some((name, mark))
        })
        .collect()
}

/// Whether the pod was ready at its node's last report, and doesn't have this mark yet.
pub fn lacks_mark(pod: &Pod, mark: Silence) -> bool {
    let has_earlier = Silence::for_pod(pod).is_some_and(|has| has < mark);
    pod_state::is_ready(pod) || (has_earlier && pod_state::is_active(pod))
}

/// Marks the pods on unreachable nodes as not ready, so that Services prefer other pods.
fn unready_pods(observed: &Observed, is_fully_disrupted: bool) -> impl Iterator<Item = Action> {
    let marks = due_marks(observed, is_fully_disrupted);
    observed.pods.iter().filter_map(move |pod| {
        let mark = marks
            .get(pod_state::node(pod))
            .filter(|mark| lacks_mark(pod, **mark))?;
        let was_ready = pod_state::is_ready(pod);
        let mut conditions = pod_state::conditions(pod).to_vec();
        let ready = conditions
            .iter_mut()
            .find(|condition| condition.type_ == "Ready")?;
        ready.status = "False".into();
        ready.reason = Some(mark.reason().into());
        if was_ready {
            ready.last_transition_time = Some(Time(observed.now));
        }
        let patch = json!({"status": {"conditions": conditions}});
        let mut steps = vec![Action::patch_status_seen(pod.as_ref(), patch)];
        if was_ready {
            steps.push(Action::record(
                pod.as_ref(),
                true,
                "NodeNotReady",
                "Node is not ready".to_owned(),
            ));
        }
        Some(Action::Batch(steps))
    })
}
