//! Node lifecycle: detects nodes that have stopped reporting, and sets their conditions and taints.

mod heartbeats;
mod plan;
mod taints;
#[cfg(test)]
mod tests;
mod zones;

pub use plan::{Eviction, Observed, RESTORED, is_ready, plan};
pub use zones::takes_pods;

use crate::action::{Action, Event, Plan, reference};
use crate::config::NodeConfig;
use crate::object::{Key, MetaView};
use crate::runner::{Cache, Context, Controller, Informers, Watches};
use heartbeats::{Heartbeat, Heartbeats};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Node, ObjectReference, Pod};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const LEASE_NAMESPACE: &str = "kube-node-lease";

pub struct NodeLifecycleController {
    nodes: Cache<Node>,
    leases: Cache<Lease>,
    pods: Cache<Pod>,
    config: NodeConfig,
    started: Instant,
    /// Each node's last heartbeat. Non-leaders track this too, so a new leader knows how long a node has been silent.
    heartbeats: Arc<Mutex<Heartbeats>>,
    state: Mutex<State>,
}

/// The state that is carried over from one plan to the next.
#[derive(Default)]
struct State {
    /// For each zone, the node that was last tainted for eviction, and when.
    evicted: BTreeMap<String, Eviction>,
    was_fully_disrupted: bool,
    /// The nodes for which a `RegisteredNode` event has been recorded.
    known: BTreeMap<String, ObjectReference>,
}

impl State {
    /// Events for nodes that were added or removed. Source: `monitorNodeHealth` (1.36).
    fn registration_events(&mut self, nodes: &[Arc<Node>]) -> Vec<Action> {
        let mut events = Vec::new();
        let mut record_event = |node: &ObjectReference, reason: &'static str, event: &str| {
            let name = node.name.clone().unwrap_or_default();
            events.push(Action::Record(Event {
                regarding: node.clone(),
                warning: false,
                reason: reason.into(),
                message: format!("Node {name} event: {event}"),
            }));
        };
        let there: BTreeMap<String, ObjectReference> = nodes
            .iter()
            .map(|node| (node.metadata.name().to_owned(), reference(node.as_ref())))
            .collect();
        for (name, node) in &there {
            if !self.known.contains_key(name) {
                let event = format!("Registered Node {name} in Controller");
                record_event(node, "RegisteredNode", &event);
            }
        }
        for (name, node) in &self.known {
            if !there.contains_key(name) {
                let event = format!("Removing Node {name} from Controller");
                record_event(node, "RemovingNode", &event);
            }
        }
        self.known = there;
        events
    }
}

impl NodeLifecycleController {
    pub fn new(informers: &Informers, config: NodeConfig) -> Self {
        let grace = Duration::try_from(config.monitor_grace_period).unwrap_or_default();
        // The longest normal pause between heartbeats. With the default settings, it spans two lease renewals.
        let gap = grace / 2;
        Self {
            nodes: informers.of(),
            leases: informers.of(),
            pods: informers.of(),
            config,
            started: Instant::now(),
            heartbeats: Arc::new(Mutex::new(Heartbeats::new(gap))),
            state: Mutex::default(),
        }
    }
}

impl Controller for NodeLifecycleController {
    fn name(&self) -> &'static str {
        "node-lifecycle-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.once(Key::cluster("all"));
        let (heartbeats, started) = (Arc::clone(&self.heartbeats), self.started);
        watches.on(&self.leases, move |change| {
            let Some(lease) = &change.new else {
                return Vec::new();
            };
            let spec = lease.spec.as_ref();
            let renewed = spec.and_then(|spec| spec.renew_time.as_ref()).map(|time| time.0);
            let (mut heartbeats, at) = (heartbeats.lock(), started.elapsed());
            if lease.metadata.namespace() == LEASE_NAMESPACE {
                heartbeats.set_lease_duration(lease.metadata.name(), duration(lease));
                heartbeats.observe(lease.metadata.name(), Heartbeat::Lease(renewed), at);
            } else if change.old.is_some() {
                heartbeats.observe_other_lease(at);
            }
            Vec::new()
        });
        let heartbeats = Arc::clone(&self.heartbeats);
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
            vec![Key::cluster("all")]
        });
    }

    fn plan(&self, _key: &Key, context: &Context) -> Plan {
        let mut state = self.state.lock();
        let at = self.started.elapsed();
        let nodes = self.nodes.list();
        let decision = plan(&Observed {
            nodes: nodes.clone(),
            pods: context.rotated_after_failure(self.pods.list()),
            last_seen: self.heartbeats.lock().check(at),
            leased: (self.leases.list_namespace(LEASE_NAMESPACE).iter())
                .map(|lease| (lease.metadata.name().to_owned(), duration(lease)))
                .collect(),
            evicted: state.evicted.clone(),
            was_fully_disrupted: state.was_fully_disrupted,
            config: self.config,
            at,
            now: context.now,
        });
        if state.was_fully_disrupted && !decision.is_fully_disrupted {
            self.heartbeats.lock().reset_grace_periods(at);
        }
        state.was_fully_disrupted = decision.is_fully_disrupted;
        for eviction in decision.evicting.values() {
            tracing::warn!(
                node = eviction.node,
                "a node isn't ready or is unreachable; tainting the node to evict its pods"
            );
        }
        state.evicted.extend(decision.evicting);
        let mut plan = decision.plan;
        // Put the node registration events first. They are generated only once, and a failed action ends the plan.
        let registration_events = state.registration_events(&nodes);
        plan.actions.prepend(registration_events);
        plan
    }
}

/// The lease's `leaseDurationSeconds`, or zero if it has none.
fn duration(lease: &Lease) -> Duration {
    let seconds = lease.spec.as_ref().and_then(|spec| spec.lease_duration_seconds);
    Duration::from_secs(seconds.and_then(|seconds| seconds.try_into().ok()).unwrap_or(0))
}
