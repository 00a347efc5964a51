//! Runs the writers of the node's network rules, and keeps their state for the node's Ready condition.

use crate::context::Context;
use crate::network_policy::Gate;
use crate::service_proxy::{Interference, RulesetSink, ServiceProxy};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::Resource;
use kubeclient::{EventKind, Store};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use support::panics;
use tokio::sync::watch;
use tokio::time::Instant;

/// How often the writers check that `nft` works and their tables still exist.
pub(crate) const RECHECK: Duration = Duration::from_secs(10);
/// How long the node's first status update waits for the rules to be written.
const FIRST_WRITE: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rules {
    NetworkPolicies,
    Services,
    /// The sysctls and the firewall rules that let the machine forward pod traffic.
    Forwarding,
    PodRoutes,
}

/// What a writer knows about its table in the kernel. The variants are ordered from least to most certain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TableState {
    /// The table must be rewritten in full.
    Lost,
    Doubtful,
    /// The table was confirmed to exist at this time.
    Present(Instant),
}

impl TableState {
    /// If a check is due, applies `probe`, a transaction that fails only if the table is gone.
    pub async fn check(&mut self, sink: &dyn RulesetSink, probe: &str) {
        let is_due = match self {
            Self::Lost => false,
            Self::Doubtful => true,
            Self::Present(at) => at.elapsed() >= RECHECK,
        };
        if is_due {
            let probed = sink.apply(probe).await;
            *self = probed.map_or(Self::Lost, |()| Self::Present(Instant::now()));
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum State {
    Pending,
    Written,
    Failed(String),
}

/// The state of each group of network rules. It stays empty in an agent that writes no rules, as in simulations.
#[derive(Default)]
pub(crate) struct NetworkRules {
    states: watch::Sender<BTreeMap<Rules, State>>,
    pub gate: OnceLock<Gate>,
}

impl NetworkRules {
    /// Returns why the network rules keep the node from being ready, if they do.
    pub fn problem(&self) -> Option<String> {
        self.states
            .borrow()
            .iter()
            .find_map(|(rules, state)| match state {
                State::Pending => Some(format!("the rules for {rules:?} are not written yet")),
                State::Failed(message) => Some(message.clone()),
                State::Written => None,
            })
    }

    /// Waits for the first attempt of each writer, so that a restart of the agent doesn't make its node not ready.
    pub async fn attempted(&self) {
        let mut states = self.states.subscribe();
        let attempted = states.wait_for(|states| states.values().all(|state| *state != State::Pending));
        let _still_pending = tokio::time::timeout(FIRST_WRITE, attempted).await;
    }
}

impl Rules {
    pub fn set_pending(self, context: &Context) {
        self.set(context, &State::Pending);
    }

    /// Records the result of an attempt to write these rules.
    pub fn report(self, context: &Context, result: &Result<(), String>) {
        let Err(error) = result else {
            self.set(context, &State::Written);
            return;
        };
        let message = format!("failed to write the rules for {self:?}: {error}");
        if self.set(context, &State::Failed(message.clone())) {
            tracing::warn!("{message}");
        }
        context.node_event(EventKind::Warning, "NetworkRulesRefused", message);
    }

    /// Returns the table's state after another program may have changed it. A certain change is logged and reported
    /// as an event.
    pub fn after(self, context: &Context, interference: Interference) -> TableState {
        if interference == Interference::Possible {
            return TableState::Doubtful;
        }
        let message = format!("another program has changed the rules for {self:?}; writing them again");
        tracing::warn!("{message}");
        context.node_event(EventKind::Warning, "NetworkRulesChanged", message);
        TableState::Lost
    }

    /// Records the state of these rules. Returns whether it has changed.
    fn set(self, context: &Context, state: &State) -> bool {
        let states = &context.network_rules.states;
        let changed =
            states.send_if_modified(|states| states.insert(self, state.clone()).as_ref() != Some(state));
        if changed {
            context.status_due.notify_one();
        }
        changed
    }
}

/// Sends one event for each version of an object that gets no rules.
#[derive(Default)]
pub(crate) struct RejectionEvents(BTreeSet<(String, Option<String>)>);

impl RejectionEvents {
    /// Emits an event for each newly rejected object. `rejected` lists all of them by `namespace/name`, each with the
    /// reason.
    pub fn report<K: Resource<DynamicType = ()>>(
        &mut self,
        context: &Context,
        store: &Store<K>,
        rejected: impl IntoIterator<Item = (impl AsRef<str>, impl Display)>,
    ) {
        let reported = std::mem::take(&mut self.0);
        for (key, reason) in rejected {
            let Some(object) = store.get(key.as_ref()) else {
                continue;
            };
            let version = (key.as_ref().to_owned(), object.meta().resource_version.clone());
            if !reported.contains(&version) {
                let (kind, node) = (K::kind(&()), &context.config.node_name);
                let message = format!("This {kind} passes no traffic on node {node}: {reason}");
                context.recorder.event(
                    object.object_ref(&()),
                    EventKind::Warning,
                    "NetworkRulesRefused",
                    message,
                );
            }
            self.0.insert(version);
        }
    }
}

/// Keeps the rules of Services in the kernel until dropped.
pub(crate) fn proxy_services(
    context: Arc<Context>,
    slices: Store<EndpointSlice>,
    sink: Arc<dyn RulesetSink>,
) -> impl Future<Output = ()> {
    Rules::Services.set_pending(&context);
    panics::supervise("service proxy", move || {
        Rules::Services.set_pending(&context);
        ServiceProxy::new(Arc::clone(&context), slices.clone(), Arc::clone(&sink)).run()
    })
}
