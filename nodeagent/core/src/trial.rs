//! Decides from the agent's own attempts whether a node can start pods.
//!
//! The pods of a node that isn't Ready leave their Services and are evicted.
//! So one failure proves nothing, and a pod's failure is never an input: it only prompts a trial.

use k8s_openapi::api::core::v1::Node;
use std::net::IpAddr;

/// Begins the message of a node whose trials fail.
pub const NO_POD_STARTS: &str = "no pod can start";
/// How many attempts must fail in a row.
const FAILURES: u8 = 3;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TrialOutcome {
    Passed,
    Failed(String),
    /// The attempt is still under way, and nothing has started for a long time.
    Stalled(String),
}

/// The state of one kind of trial.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Trial {
    has_passed: bool,
    failures: u8,
    cause: Option<String>,
}

impl Trial {
    pub fn record(&mut self, outcome: TrialOutcome) {
        match outcome {
            TrialOutcome::Passed => {
                *self = Self {
                    has_passed: true,
                    ..Self::default()
                }
            }
            TrialOutcome::Stalled(cause) => self.cause = Some(cause),
            TrialOutcome::Failed(cause) => {
                self.failures = self.failures.saturating_add(1);
                if self.failures >= FAILURES {
                    self.cause = Some(cause);
                }
            }
        }
    }

    /// Whether an attempt has ever passed.
    pub fn has_passed(&self) -> bool {
        self.has_passed
    }

    /// Whether no further attempt is needed.
    pub fn is_settled(&self) -> bool {
        self.has_passed && self.failures == 0 && self.cause.is_none()
    }

    pub fn problem(&self) -> Option<String> {
        self.cause
            .as_ref()
            .map(|cause| format!("{NO_POD_STARTS}: {cause}"))
    }
}

/// Returns how many more pods are sure to get an address of each of the node's ranges, or `None` if it has no
/// range. A lease may outlast its sandbox, and the sandboxes of a simulated node have none.
pub fn free_addresses(node: &Node, leases: &[IpAddr], sandboxes: usize) -> Option<usize> {
    let spec = node.spec.as_ref()?;
    let ranges = spec.pod_cidr.iter().chain(spec.pod_cidrs.iter().flatten());
    let free = ranges
        .filter_map(|text| kuberules::address::sloppy_cidr(text))
        .map(|range| {
            let size = 2_usize.saturating_pow(u32::from(range.max_prefix_len() - range.prefix_len()));
            let leased = leases.iter().filter(|lease| range.contains(*lease)).count();
            // The network, the gateway and the broadcast have one each.
            size.saturating_sub(leased.max(sandboxes) + 3)
        });
    free.min()
}

#[cfg(test)]
mod tests {
    use super::Trial;
    use super::TrialOutcome::{Failed, Passed, Stalled};

    #[test]
    fn the_fullest_range_tells_how_many_addresses_are_free() {
        let node = serde_json::json!({"spec": {"podCIDRs": ["10.0.0.0/29", "fd00::/64"]}});
        let node: super::Node = serde_json::from_value(node).unwrap();
        let leases = ["10.0.0.2", "10.0.0.3", "fd00::2"].map(|text| text.parse().unwrap());
        for (sandboxes, free) in [(0, 3), (4, 1), (9, 0)] {
            assert_eq!(super::free_addresses(&node, &leases, sandboxes), Some(free));
        }
    }

    #[test]
    fn only_a_stall_or_three_failures_in_a_row_are_a_problem() {
        let failed = || Failed("a".to_owned());
        let mut trial = Trial::default();
        for (outcome, is_problem) in [
            (failed(), false),
            (failed(), false),
            (Passed, false),
            (failed(), false),
            (failed(), false),
            (failed(), true),
            (Passed, false),
            (Stalled("b".to_owned()), true),
            (failed(), true),
            (Passed, false),
        ] {
            trial.record(outcome.clone());
            assert_eq!(
                (trial.problem().is_some(), trial.is_settled()),
                (is_problem, outcome == Passed)
            );
        }
    }
}
