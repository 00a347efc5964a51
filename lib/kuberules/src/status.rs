//! What the status of a pod or a node says. Source: `pkg/api/v1/pod/util.go`, `pkg/util/node/node.go` (1.36).

use k8s_openapi::api::core::v1::{Node, NodeCondition, NodeStatus, Pod, PodCondition, PodStatus};

/// The reason of the condition `Ready` of a node that keeps its pods, but whose network plugin
/// fails for new ones.
pub const NETWORK_PLUGIN_FAILS: &str = "NetworkPluginFails";
/// The message of a node's conditions from a restore until the node reports.
pub const SILENT_SINCE_RESTORE: &str = "The cluster was restored from a backup.";
/// The same in a copy, to which the original's nodes never report.
pub const NODE_OF_ORIGINAL: &str = "The cluster was restored as a copy of this node's cluster.";
/// The start of `status.message` if a node hasn't admitted a pod. `status.reason` varies with the cause.
pub const POD_REJECTED: &str = "Pod was rejected";

/// Whether a pod in this phase has ended for good (`IsPodPhaseTerminal`).
pub fn is_terminal_phase(phase: &str) -> bool {
    matches!(phase, "Succeeded" | "Failed")
}

/// Whether a pod with this status has ended for good.
pub fn is_terminal(status: &PodStatus) -> bool {
    status.phase.as_deref().is_some_and(is_terminal_phase)
}

pub fn is_pod_terminal(pod: &Pod) -> bool {
    pod.status.as_ref().is_some_and(is_terminal)
}

pub fn pod_condition<'a>(pod: &'a Pod, kind: &str) -> Option<&'a PodCondition> {
    condition(pod.status.as_ref()?, kind)
}

pub fn is_pod_ready(pod: &Pod) -> bool {
    pod.status.as_ref().is_some_and(is_ready)
}

/// Whether a pod with this status is ready.
pub fn is_ready(status: &PodStatus) -> bool {
    condition(status, "Ready").is_some_and(|ready| ready.status == "True")
}

fn condition<'a>(status: &'a PodStatus, kind: &str) -> Option<&'a PodCondition> {
    let conditions = status.conditions.as_ref()?;
    conditions.iter().find(|condition| condition.type_ == kind)
}

/// Returns the node's `Ready` condition, whatever it says.
pub fn node_readiness(node: &Node) -> Option<&NodeCondition> {
    readiness(node.status.as_ref()?)
}

pub fn is_node_ready(node: &Node) -> bool {
    node.status.as_ref().is_some_and(reports_ready)
}

/// Whether a node with this status is ready.
pub fn reports_ready(status: &NodeStatus) -> bool {
    readiness(status).is_some_and(|ready| ready.status == "True")
}

fn readiness(status: &NodeStatus) -> Option<&NodeCondition> {
    let conditions = status.conditions.as_ref()?;
    conditions.iter().find(|condition| condition.type_ == "Ready")
}

#[cfg(test)]
mod tests {
    use super::{is_node_ready, is_pod_ready, is_pod_terminal};
    use crate::decode;
    use serde_json::json;

    #[test]
    fn only_succeeded_and_failed_pods_have_ended() {
        let has_ended = |phase| is_pod_terminal(&decode(json!({"status": {"phase": phase}})));
        assert_eq!(["Succeeded", "Failed"].map(has_ended), [true; 2]);
        assert_eq!(["Pending", "Running", "Unknown"].map(has_ended), [false; 3]);
        assert!(!is_pod_terminal(&decode(json!({}))));
    }

    #[test]
    fn only_a_true_ready_condition_counts() {
        for (status, is_ready) in [("True", true), ("False", false), ("Unknown", false)] {
            let conditions =
                json!([{"type": "Other", "status": "True"}, {"type": "Ready", "status": status}]);
            let object = json!({"status": {"conditions": conditions}});
            assert_eq!(is_pod_ready(&decode(object.clone())), is_ready);
            assert_eq!(is_node_ready(&decode(object)), is_ready);
        }
        assert!(!is_pod_ready(&decode(json!({}))));
        assert!(!is_node_ready(&decode(json!({}))));
    }
}
