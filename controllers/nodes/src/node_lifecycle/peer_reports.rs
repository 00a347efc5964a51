//! Tells a node whose heartbeats are only late from one that is gone, by the probes of the other nodes.
//!
//! Kernels answer these probes, so an overloaded or stopped agent doesn't fail them. Agents report only the
//! peers that they miss, after 12 s. So a node answers if ready nodes report, and none of them names it.
//! A wrong verdict only delays the mark of its pods until upstream's time.

use controllers_runtime::node_state;
use controllers_runtime::object::MetaView;
use controllers_runtime::runner::Cache;
use k8s_openapi::api::core::v1::{Node, NodeCondition};
use kubeclient::Index;
use kuberules::network_conditions::{POD_NETWORK_FAILS, PathFaults};
use std::collections::BTreeSet;

/// The group of the ready nodes that report the results of their probes.
const REPORTERS: &str = "reporters";
/// An agent probes 32 peers, each for three kinds of faults. Further names are ignored.
const MAX_NAMES: usize = 96;

pub(super) struct PeerReports(Index<Node>);

impl PeerReports {
    pub(super) fn new(nodes: &Cache<Node>) -> Self {
        Self(nodes.index("peer-reports", groups))
    }

    /// Whether the node's peers reach it. One that sends no probes may be outside of the probed network.
    pub(super) fn answers(&self, node: &Node) -> bool {
        report(node).is_some()
            && self.0.count(REPORTERS) > 0
            && self.0.count(&missing(node.metadata.name())) == 0
    }
}

/// The group of the reporters that have a fault on their path to this node.
fn missing(node: &str) -> String {
    format!("missing/{node}")
}

fn groups(node: &Node) -> Vec<String> {
    let Some(report) = report(node).filter(|_| node_state::is_ready(node)) else {
        return Vec::new();
    };
    let faults = PathFaults::parse(report.message.as_deref().unwrap_or_default());
    let names: BTreeSet<_> = faults.nodes().take(MAX_NAMES).collect();
    let groups = names.into_iter().map(|name| missing(name));
    groups.chain([REPORTERS.to_owned()]).collect()
}

/// The result of the node's probes, if it came with its last status. After a roll-back, nobody updates it.
fn report(node: &Node) -> Option<&NodeCondition> {
    let ready = node_state::ready(node)?;
    node_state::conditions(node).iter().find(|condition| {
        condition.type_ == POD_NETWORK_FAILS
            && condition.status != "Unknown"
            && condition.last_heartbeat_time == ready.last_heartbeat_time
    })
}

#[cfg(test)]
mod tests {
    use super::{Node, groups};
    use controllers_runtime::testing::{ago, object};
    use serde_json::json;

    #[test]
    fn only_the_current_result_of_a_ready_node_counts() {
        let faults = "no answer from a, b; many packets don't reach b, c";
        let all = ["missing/a", "missing/b", "missing/c", "reporters"];
        for (ready, fails, message, age, expected) in [
            ("True", "False", "the probed nodes answer", 9, &all[3..]),
            ("True", "True", faults, 9, &all[..]),
            ("True", "True", faults, 90, &[]),
            ("True", "Unknown", "the probes have no result yet", 9, &[]),
            ("Unknown", "True", faults, 9, &[]),
        ] {
            let node = object::<Node>(json!({"metadata": {}, "status": {"conditions": [
                {"type": "Ready", "status": ready, "lastHeartbeatTime": ago(9)},
                {"type": "PodNetworkFails", "status": fails, "message": message, "lastHeartbeatTime": ago(age)}]}}));
            assert_eq!(groups(&node), expected, "{ready}, {fails}, {age} s");
        }
    }
}
