//! Which agents this server fails to connect to.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// For how long all attempts must have failed. An agent restarts or gets its certificate in less.
const FAILURE_GRACE_PERIOD: Duration = Duration::from_secs(20);
/// Each failing node is probed in every round. Further ones are noted when these have recovered.
const MAX_FAILING: usize = 64;
/// How many connections that nodes have asked for may be under way. Further requests are refused.
const MAX_CALL_BACKS: usize = 32;

struct Failure {
    since: Instant,
    is_lasting: bool,
    evidence: String,
}

pub(crate) struct Reachability {
    /// By the names of the nodes.
    failures: Mutex<BTreeMap<String, Failure>>,
    pub call_backs: Semaphore,
}

impl Default for Reachability {
    fn default() -> Self {
        Self {
            failures: Mutex::default(),
            call_backs: Semaphore::new(MAX_CALL_BACKS),
        }
    }
}

impl Reachability {
    /// Returns the name and the last error of each Ready node that this server hasn't reached for a while.
    pub(crate) fn unreachable(&self) -> Vec<(String, String)> {
        let all = self.failures.lock();
        let lasting = all.iter().filter(|(_, failure)| failure.is_lasting);
        lasting
            .map(|(node, failure)| (node.clone(), failure.evidence.clone()))
            .collect()
    }

    pub(crate) fn failing(&self) -> Vec<String> {
        self.failures.lock().keys().cloned().collect()
    }

    pub(crate) fn failed(&self, node: &str, evidence: String) {
        let mut all = self.failures.lock();
        let since = all
            .remove(node)
            .map_or_else(Instant::now, |earlier| earlier.since);
        if all.len() < MAX_FAILING {
            let is_lasting = since.elapsed() >= FAILURE_GRACE_PERIOD;
            all.insert(
                node.to_owned(),
                Failure {
                    since,
                    is_lasting,
                    evidence,
                },
            );
        }
    }

    pub(crate) fn forget(&self, node: &str) {
        self.failures.lock().remove(node);
    }
}

#[cfg(test)]
mod tests {
    use super::{FAILURE_GRACE_PERIOD, Reachability};

    #[tokio::test(start_paused = true)]
    async fn only_attempts_that_keep_failing_make_a_node_unreachable() {
        let nodes = Reachability::default();
        for node in ["once", "always", "recovered"] {
            nodes.failed(node, "refused".to_owned());
        }
        nodes.forget("recovered");
        tokio::time::advance(FAILURE_GRACE_PERIOD).await;
        for node in ["always", "recovered"] {
            nodes.failed(node, "timed out".to_owned());
        }
        assert_eq!(
            nodes.unreachable(),
            [("always".to_owned(), "timed out".to_owned())]
        );
    }
}
