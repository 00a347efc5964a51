//! The delay before a failed daemon pod is deleted, which keeps the controller from fighting a node that
//! rejects the pod. Source: `failedPodsBackoff` in `pkg/controller/daemon/daemon_controller.go` (1.36).

use controllers_runtime::action::time_left;
use controllers_runtime::object::MetaView;
use controllers_runtime::pod_state;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::Pod;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const INITIAL_BACKOFF: SignedDuration = SignedDuration::from_secs(1);
const MAX_BACKOFF: SignedDuration = SignedDuration::from_mins(15);

/// The recent failures of one generation of a DaemonSet, by node.
#[derive(Clone, Debug, Default)]
pub struct Backoff {
    generation: (String, Option<i64>),
    nodes: BTreeMap<String, Failure>,
}

#[derive(Clone, Debug)]
struct Failure {
    pod_uid: String,
    /// When the pod may be deleted.
    due: Timestamp,
    /// How long after `due` the next failed pod may be deleted.
    delay: SignedDuration,
}

impl Backoff {
    /// Adds the set's failed pods. A pod counts once, however often it is seen.
    pub fn observe(&mut self, set: &DaemonSet, pods: &[Arc<Pod>], now: Timestamp) {
        let generation = (set.metadata.uid().to_owned(), set.metadata.generation);
        if self.generation != generation {
            self.generation = generation;
            self.nodes.clear();
        }
        self.nodes
            .retain(|_, failure| now.duration_since(failure.due) < MAX_BACKOFF * 2);
        let failed = pods.iter().filter(|pod| {
            pod.metadata.is_controlled_by(set.metadata.uid())
                && pod_state::phase(pod) == "Failed"
                && !pod.metadata.is_terminating()
        });
        let by_node: BTreeMap<&str, &str> = failed
            .map(|pod| (pod_state::node(pod), pod.metadata.uid()))
            .collect();
        for (node, uid) in by_node {
            let (due, delay) = match self.nodes.get(node) {
                Some(last) if last.pod_uid == uid => continue,
                Some(last) => (
                    last.due.checked_add(last.delay).unwrap_or(now).max(now),
                    (last.delay * 2).min(MAX_BACKOFF),
                ),
                None => (now, INITIAL_BACKOFF),
            };
            let pod_uid = uid.to_owned();
            self.nodes
                .insert(node.to_owned(), Failure { pod_uid, due, delay });
        }
    }

    /// The time until a failed pod on this node may be deleted, or `None` if that is allowed now.
    pub fn remaining(&self, node: &str, now: Timestamp) -> Option<Duration> {
        time_left(self.nodes.get(node)?.due.duration_since(now))
    }
}
