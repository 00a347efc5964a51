//! Finds the pods that were bound to a node after its disk had stalled, but before the node reported that.
//!
//! They can't start, and lose nothing when they are replaced. A pod with a sandbox stays: its own pull or
//! init container may be what keeps the disk busy, and would do the same on the next node.

use controllers_runtime::object::MetaView;
use controllers_runtime::{node_state, pod_state};
use k8s_openapi::api::core::v1::{Node, Pod, Taint};
use kuberules::toleration::tolerates;

/// Returns the taint that keeps new pods away from the node, if its cause is a stalled disk.
pub(super) fn taint(node: &Node) -> Option<&Taint> {
    let is_stalled = node_state::conditions(node).iter().any(|condition| {
        condition.status == "True" && condition.reason.as_deref() == Some("KubeletHasStalledDisk")
    });
    node_state::taints(node)
        .iter()
        .find(|taint| is_stalled && taint.key == "node.kubernetes.io/disk-pressure")
}

/// Whether the pod waits for the node's stalled disk, and a replacement wouldn't be bound to the same node.
pub(super) fn holds_up(node: &Node, pod: &Pod) -> bool {
    taint(node).is_some_and(|taint| {
        let mut tolerations = pod.spec.iter().flat_map(|spec| spec.tolerations.iter().flatten());
        let sandbox = pod_state::condition(pod, "PodReadyToStartContainers");
        pod_state::phase(pod) == "Pending"
            && !pod.metadata.is_terminating()
            && sandbox.is_none_or(|condition| condition.status != "True")
            && !tolerations.any(|toleration| tolerates(toleration, taint))
    })
}
