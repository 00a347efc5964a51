//! Reports the outcome of writing network rules, in events and in the node's Ready condition.

use crate::context::Context;
use crate::nftables::{Interference, TableState};
use crate::rule_states::{RuleState, Rules};
use kube::Resource;
use kubeclient::{EventKind, Store};
use nodeagent_core::{PodModel, SandboxConfig};
use std::collections::BTreeSet;
use std::fmt::Display;

impl Rules {
    pub fn set_pending(self, context: &Context) {
        self.set(context, &RuleState::Pending);
    }

    /// Records the result of an attempt to write these rules.
    pub fn report(self, context: &Context, result: &Result<(), impl Display>) {
        let Err(error) = result else {
            self.set(context, &RuleState::Written);
            return;
        };
        let message = format!("failed to write the rules for {self:?}: {error}");
        if self.set(context, &RuleState::Failed(message.clone())) {
            tracing::warn!("{message}");
        }
        context.node_event(EventKind::Warning, "NetworkRulesRefused", message);
    }

    /// Returns the state of the nftables table after another program may have changed it. If the change is confirmed,
    /// this also logs it and emits an event.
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
    fn set(self, context: &Context, state: &RuleState) -> bool {
        let changed = context.rule_states.set(self, state);
        if changed {
            context.status_due.notify_one();
        }
        changed
    }
}

/// Removes the host ports that the cluster itself needs from a new sandbox. The pod runs without them, because its
/// controller would replace a rejected pod again and again.
pub(crate) fn drop_reserved_host_ports(context: &Context, model: &PodModel, sandbox: &mut SandboxConfig) {
    sandbox.port_mappings.retain(|mapping| {
        let Some(owner) = context.reserved.borrow().host_port_owner(mapping) else {
            return true;
        };
        let (port, protocol) = (mapping.host_port, &mapping.protocol);
        tracing::warn!(port, protocol, %owner, "failed to forward a reserved host port");
        let message = format!("Host port {port}/{protocol} isn't forwarded: it belongs to {owner}");
        context.warn(model, None, "NetworkRulesRefused", &message);
        false
    });
}

/// Emits one event for each version of a Service or NetworkPolicy whose rules are refused.
#[derive(Default)]
pub(crate) struct RejectionEvents(BTreeSet<(String, Option<String>)>);

impl RejectionEvents {
    /// Emits an event for each newly rejected object. `rejected` lists all of them by `namespace/name`, each with the
    /// reason.
    pub fn report<K: Resource<DynamicType = ()> + Send + Sync + 'static>(
        &mut self,
        context: &Context,
        store: &Store<K>,
        rejected: impl IntoIterator<Item = (impl AsRef<str>, impl Display)>,
    ) {
        self.report_as("passes no traffic", context, store, rejected);
    }

    /// Like [`Self::report`], with `effect` as the description of what happens to the object.
    pub fn report_as<K: Resource<DynamicType = ()> + Send + Sync + 'static>(
        &mut self,
        effect: &str,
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
                tracing::warn!(object = version.0, %reason, "failed to write all rules of a {kind}");
                let message = format!("This {kind} {effect} on node {node}: {reason}");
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
