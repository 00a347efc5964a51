//! Node lifecycle: detects nodes that have stopped reporting, and sets their conditions and taints.
//!
//! All nodes share one key, because zones and eviction rates tie them together.
//! But a plan reads only the nodes that are late or unsettled. Indexes count the others.

mod heartbeats;
mod peer_reports;
mod plan;
mod registrations;
mod taints;
#[cfg(test)]
mod tests;
mod zones;

pub use plan::{Eviction, Observed, RESTORED, plan};
pub use zones::takes_pods;

use crate::config::NodeConfig;
use controllers_runtime::action::Plan;
use controllers_runtime::node_state;
use controllers_runtime::object::{Key, MetaView};
use controllers_runtime::pod_state::{self, Silence};
use controllers_runtime::runner::{Cache, Context, Controller, Informers, Watches};
use heartbeats::{Heartbeat, Heartbeats};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Node, Pod};
use kubeclient::Index;
use parking_lot::Mutex;
use peer_reports::PeerReports;
use plan::{due_marks, is_settled, is_starting, is_unreachable, lacks_mark};
use registrations::Registrations;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

pub(crate) const LEASE_NAMESPACE: &str = "kube-node-lease";
/// The name and the only value of the index of the nodes that aren't [settled](is_settled).
const UNSETTLED: &str = "unsettled";
/// How many pods, and how many added or removed nodes, one plan takes on.
const BATCH: usize = 500;

pub struct NodeLifecycleController {
    nodes: Cache<Node>,
    leases: Cache<Lease>,
    pods: Cache<Pod>,
    pods_by_node: Index<Pod>,
    unsettled: Index<Node>,
    groups: Index<Node>,
    peer_reports: PeerReports,
    backlog: Arc<Mutex<Backlog>>,
    config: NodeConfig,
    started: Instant,
    /// Each node's last heartbeat. Non-leaders track this too, so a new leader knows how long a
    /// node has been silent.
    heartbeats: Arc<Mutex<Heartbeats>>,
    state: Mutex<State>,
}

/// The state that is carried over from one plan to the next.
#[derive(Default)]
struct State {
    /// For each zone, the node that was last tainted for eviction, and when.
    evicted: BTreeMap<String, Eviction>,
    was_fully_disrupted: bool,
}

/// The names of the nodes that the watches have left for the next plans.
#[derive(Default)]
struct Backlog {
    added_or_removed: BTreeSet<String>,
    /// Unreachable nodes whose pods may lack a mark, each with the mark that all of them are known to have.
    unmarked: BTreeMap<String, Option<Silence>>,
    registrations: Registrations,
}

impl Backlog {
    /// Notes a node's change. A standby never plans, so a deleted node stays only if it is due an event.
    fn note(&mut self, name: &str, old: Option<&Node>, new: Option<&Node>) {
        if new.is_some_and(is_unreachable) {
            self.unmarked.insert(name.to_owned(), None);
        } else {
            self.unmarked.remove(name);
        }
        if new.is_none() && !self.registrations.contains(name) {
            self.added_or_removed.remove(name);
        } else if old.is_none() || new.is_none() {
            self.added_or_removed.insert(name.to_owned());
        }
    }
}

impl NodeLifecycleController {
    pub fn new(informers: &Informers, config: NodeConfig) -> Self {
        let grace = Duration::try_from(config.monitor_grace_period).unwrap_or_default();
        // The longest normal pause between heartbeats.
        // With the default settings, it spans two lease renewals.
        let gap = grace / 2;
        let nodes = informers.cache::<Node>();
        let pods = informers.cache();
        Self {
            pods_by_node: node_state::pods_by_node(&pods),
            unsettled: nodes.index(UNSETTLED, |node| {
                (!is_settled(node))
                    .then(|| UNSETTLED.to_owned())
                    .into_iter()
                    .collect::<Vec<_>>()
            }),
            groups: nodes.index("disruption-group", |node| {
                zones::group(node).into_iter().collect::<Vec<_>>()
            }),
            peer_reports: PeerReports::new(&nodes),
            backlog: Arc::default(),
            nodes,
            leases: informers.cache(),
            pods,
            config,
            started: Instant::now(),
            heartbeats: Arc::new(Mutex::new(Heartbeats::new(gap))),
            state: Mutex::default(),
        }
    }

    /// The nodes that are unsettled or may be overdue, by name.
    fn nodes_to_check(&self, at: Duration) -> BTreeMap<String, Arc<Node>> {
        let late = self.heartbeats.lock().check(at);
        let late = late.iter().filter_map(|name| self.nodes.get(&Key::cluster(name)));
        let nodes = late.chain(self.unsettled.get(UNSETTLED));
        nodes
            .map(|node| (node.metadata.name().to_owned(), node))
            .collect()
    }

    /// A batch of the pods that lack the mark that is due for their node.
    fn pods_to_mark(&self, observed: &Observed, context: &Context) -> Vec<Arc<Pod>> {
        let mut backlog = self.backlog.lock();
        let mut pods = Vec::new();
        let marks = due_marks(observed, observed.was_fully_disrupted);
        for (name, mark) in context.rotated_after_failure(marks.into_iter().collect::<Vec<_>>()) {
            let Some(known) = backlog
                .unmarked
                .get_mut(name)
                .filter(|known| **known < Some(mark))
            else {
                continue;
            };
            let before = pods.len();
            let here = self.pods_by_node.get(name).into_iter();
            pods.extend(here.filter(|pod| lacks_mark(pod, mark)));
            if pods.len() == before {
                *known = Some(mark);
            } else if pods.len() > BATCH {
                break;
            }
        }
        context.rotated_after_failure(pods)
    }

    fn observe(&self, state: &State, context: &Context, at: Duration) -> Observed {
        let nodes = self.nodes_to_check(at);
        let mut last_seen = BTreeMap::new();
        let mut leased = BTreeMap::new();
        for name in nodes.keys() {
            let cached = self.leases.get(&Key::new(LEASE_NAMESPACE, name));
            let cached = cached.map_or(Duration::ZERO, |lease| duration(&lease));
            let heartbeats = self.heartbeats.lock();
            last_seen.extend(heartbeats.last_seen(name).map(|seen| (name.clone(), seen)));
            // The cache may be ahead of the heartbeats.
            // A shorter duration applies only from the renewal that set it.
            leased.insert(name.clone(), cached.max(heartbeats.lease_duration(name)));
        }
        let counted = |group: String| {
            let count = self.groups.count(&group);
            (count > 0).then_some((group, count))
        };
        let answering = nodes.iter().filter(|(_, node)| self.peer_reports.answers(node));
        let answering = answering.map(|(name, _)| name.clone()).collect();
        let mut observed = Observed {
            answering,
            nodes: nodes.into_values().collect(),
            census: self.groups.values().into_iter().filter_map(counted).collect(),
            pods: Vec::new(),
            last_seen,
            leased,
            evicted: state.evicted.clone(),
            was_fully_disrupted: state.was_fully_disrupted,
            config: self.config,
            at,
            now: context.now,
        };
        observed.pods = self.pods_to_mark(&observed, context);
        observed
    }
}

impl Controller for NodeLifecycleController {
    fn name(&self) -> &'static str {
        "node-lifecycle-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.once(Key::cluster("all"));
        let heartbeats = Arc::clone(&self.heartbeats);
        let started = self.started;
        let nodes = self.nodes.clone();
        watches.on(&self.leases, move |change| {
            let Some(lease) = &change.new else {
                // An agent may have renewed its lease after its node was deleted.
                if let Some((LEASE_NAMESPACE, name)) = change.key.split_once('/')
                    && nodes.get(&Key::cluster(name)).is_none()
                {
                    heartbeats.lock().forget(name);
                }
                return Vec::new();
            };
            let spec = lease.spec.as_ref();
            let renewed = spec.and_then(|spec| spec.renew_time.as_ref()).map(|time| time.0);
            let mut heartbeats = heartbeats.lock();
            let at = started.elapsed();
            if lease.metadata.namespace() == LEASE_NAMESPACE {
                heartbeats.set_lease_duration(lease.metadata.name(), duration(lease));
                heartbeats.observe(lease.metadata.name(), Heartbeat::Lease(renewed), at);
            } else if change.old.is_some() {
                heartbeats.observe_other_lease(at);
            }
            Vec::new()
        });
        let nodes = self.nodes.clone();
        let backlog = Arc::clone(&self.backlog);
        watches.on(&self.pods, move |change| {
            let pod = change.new.as_deref().filter(|pod| pod_state::is_ready(pod));
            let node = pod.and_then(|pod| nodes.get(&Key::cluster(pod_state::node(pod))));
            if let Some(node) = node.filter(|node| is_unreachable(node)) {
                backlog
                    .lock()
                    .unmarked
                    .insert(node.metadata.name().to_owned(), None);
            }
            Vec::new()
        });
        let heartbeats = Arc::clone(&self.heartbeats);
        let backlog = Arc::clone(&self.backlog);
        watches.on(&self.nodes, move |change| {
            match (&change.old, &change.new) {
                (Some(old), None) => heartbeats.lock().forget(old.metadata.name()),
                // This controller's own status writes don't change the heartbeat time, so they don't count as
                // heartbeats.
                (_, Some(new)) => {
                    let heartbeat = Heartbeat::Status(plan::heartbeat(new));
                    heartbeats
                        .lock()
                        .observe(new.metadata.name(), heartbeat, started.elapsed());
                }
                (None, None) => {}
            }
            let old = change.old.as_deref();
            let new = change.new.as_deref();
            backlog.lock().note(&change.key, old, new);
            if old.is_some_and(is_settled) && new.is_some_and(is_settled) {
                return Vec::new();
            }
            vec![Key::cluster("all")]
        });
    }

    fn plan(&self, _key: &Key, context: &Context) -> Plan {
        let mut state = self.state.lock();
        let at = self.started.elapsed();
        let observed = self.observe(&state, context, at);
        let decision = plan(&observed);
        if state.was_fully_disrupted && !decision.is_fully_disrupted {
            self.heartbeats.lock().reset_grace_periods(at);
        }
        state.was_fully_disrupted = decision.is_fully_disrupted;
        for eviction in decision.evicting.values() {
            let mut nodes = observed.nodes.iter();
            if nodes.any(|node| {
                node.metadata.name() == eviction.node && is_starting(node, &self.config, context.now)
            }) {
                tracing::info!(node = eviction.node, "a new node isn't ready yet; tainting it");
            } else {
                tracing::warn!(
                    node = eviction.node,
                    "a node isn't ready or is unreachable; tainting the node to evict its pods"
                );
            }
        }
        state.evicted.extend(decision.evicting);
        let mut plan = decision.plan;
        // Put the node registration events first. They are generated only once, and a failed
        // action ends the plan.
        let names = std::iter::from_fn(|| self.backlog.lock().added_or_removed.pop_first());
        let registration_events = names.take(BATCH).filter_map(|name| {
            // Lock first, so that the handler of a deletion can't run between the read and the registration.
            let mut backlog = self.backlog.lock();
            let node = self.nodes.get(&Key::cluster(&name));
            backlog.registrations.observe(&name, node.as_deref(), context.now)
        });
        plan.actions.prepend(registration_events);
        plan
    }
}

/// The lease's `leaseDurationSeconds`, or zero if it has none.
fn duration(lease: &Lease) -> Duration {
    let seconds = lease.spec.as_ref().and_then(|spec| spec.lease_duration_seconds);
    Duration::from_secs(seconds.and_then(|seconds| seconds.try_into().ok()).unwrap_or(0))
}
