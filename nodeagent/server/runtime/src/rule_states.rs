//! Tracks whether the node's network rules are written, for the node's Ready condition.

use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::watch;

/// How long the node's first status update waits for the rules to be written.
const FIRST_WRITE_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rules {
    NetworkPolicies,
    Services,
    /// The sysctls and the firewall rules that let the machine forward pod traffic.
    Forwarding,
    PodRoutes,
    /// The address and the sockets of the DNS server.
    Dns,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RuleState {
    Pending,
    Written,
    Failed(String),
}

/// The state of each group of network rules. It stays empty in an agent that writes no rules, as
/// in simulations.
#[derive(Default)]
pub struct RuleStates {
    states: watch::Sender<BTreeMap<Rules, RuleState>>,
}

impl RuleStates {
    /// Records the state of `rules`. Returns whether it has changed.
    pub fn set(&self, rules: Rules, state: &RuleState) -> bool {
        self.states
            .send_if_modified(|states| states.insert(rules, state.clone()).as_ref() != Some(state))
    }

    /// Returns why the network rules keep the node from being ready, if they do.
    pub fn problem(&self) -> Option<String> {
        self.states
            .borrow()
            .iter()
            .find_map(|(rules, state)| match state {
                RuleState::Pending => Some(format!("the rules for {rules:?} are not written yet")),
                RuleState::Failed(message) => Some(message.clone()),
                RuleState::Written => None,
            })
    }

    /// Waits until each group of rules has had its first write attempt.
    /// Reporting the node's status earlier would mark the node as not ready at each restart of the agent.
    pub async fn attempted(&self) {
        let mut states = self.states.subscribe();
        let attempted = states.wait_for(|states| states.values().all(|state| *state != RuleState::Pending));
        let _still_pending = tokio::time::timeout(FIRST_WRITE_TIMEOUT, attempted).await;
    }
}
