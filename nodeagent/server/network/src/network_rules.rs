//! Reports the outcome of writing network rules, in events and in the node's Ready condition.

use crate::nftables::{Interference, TableState};
use kube::Resource;
use kubeclient::{EventKind, Store};
use nodeagent_core::{PodModel, SandboxConfig};
use nodeagent_server_runtime::context::Context;
use nodeagent_server_runtime::rule_states::{RuleState, Rules};
use std::collections::BTreeSet;
use std::fmt::Display;

pub fn set_pending(context: &Context, rules: Rules) {
    set(context, rules, &RuleState::Pending);
}

/// Records the result of an attempt to write `rules`.
pub fn report(context: &Context, rules: Rules, result: &Result<(), impl Display>) {
    let Err(error) = result else {
        set(context, rules, &RuleState::Written);
        return;
    };
    let message = match rules {
        Rules::Dns => format!("failed to serve cluster DNS: {error}"),
        _ => format!("failed to write the rules for {rules:?}: {error}"),
    };
    if set(context, rules, &RuleState::Failed(message.clone())) {
        tracing::warn!("{message}");
    }
    context.node_event(EventKind::Warning, "NetworkRulesRefused", message);
}

/// Returns the state of the nftables table after another program may have changed it.
/// If the change is confirmed, this also logs it and emits an event.
pub(crate) fn state_after(context: &Context, rules: Rules, interference: Interference) -> TableState {
    if interference == Interference::Possible {
        return TableState::Doubtful;
    }
    let message = format!("another program has changed the rules for {rules:?}; writing them again");
    tracing::warn!("{message}");
    context.node_event(EventKind::Warning, "NetworkRulesChanged", message);
    TableState::Lost
}

/// Records the state of `rules`. Returns whether it has changed.
fn set(context: &Context, rules: Rules, state: &RuleState) -> bool {
    let changed = context.rule_states.set(rules, state);
    if changed {
        context.status_due.notify_one();
    }
    changed
}

/// Removes the host ports that the cluster itself needs from a new sandbox.
/// The pod runs without them, because its controller would replace a rejected pod again and again.
pub fn drop_reserved_host_ports(context: &Context, model: &PodModel, sandbox: &mut SandboxConfig) {
    sandbox.port_mappings.retain(|mapping| {
        if mapping.host_port == 0 || model.host_network() {
            return true;
        }
        let Some(owner) = context.reserved.borrow().host_port_owner(mapping) else {
            return true;
        };
        let port = mapping.host_port;
        let protocol = &mapping.protocol;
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
    /// Emits an event for each newly rejected object.
    /// `rejected` lists all of them by `namespace/name`, each with the reason.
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
                let kind = K::kind(&());
                let node = &context.config.node_name;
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
