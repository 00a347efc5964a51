//! Decides which in-place resizes a node grants, and in which order. Follows `pkg/kubelet/allocation` (1.36).

use super::fit::{request, shortages};
use crate::container::{QosClass, qos_class};
use crate::pod_model::priority;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) const RESIZABLE: [&str; 2] = ["cpu", "memory"];

/// Why an in-place resize of a pod can't be applied now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResizePending {
    /// The reason with which a new pod would be rejected, such as `OutOfcpu`.
    pub reason: String,
    pub message: String,
}

/// Checks whether the node has room for what `desired` requests beyond `allocated`; `None` if it has.
pub fn resize_pending(
    desired: &Pod,
    allocated: &Pod,
    others: &[Arc<Pod>],
    allocatable: &BTreeMap<String, Quantity>,
) -> Option<ResizePending> {
    let mut shortages = shortages(desired, others, allocatable);
    shortages.retain(|short| short.wanted > request(allocated, &short.name));
    shortages.first().map(|short| ResizePending {
        reason: format!("OutOf{}", short.name),
        message: short.to_string(),
    })
}

/// Whether two versions of a pod request the same CPU and memory.
pub fn has_same_requests(one: &Pod, other: &Pod) -> bool {
    RESIZABLE
        .iter()
        .all(|name| request(one, name) == request(other, name))
}

/// Returns a key that is smallest for the resize to try first: one that needs no room, then by priority, then
/// Guaranteed pods, then the one that has waited longest.
pub fn resize_order(desired: &Pod, allocated: &Pod) -> [i64; 4] {
    let grows = RESIZABLE
        .iter()
        .any(|name| request(desired, name) > request(allocated, name));
    let conditions = desired
        .status
        .as_ref()
        .and_then(|status| status.conditions.as_deref());
    let pending = conditions
        .unwrap_or_default()
        .iter()
        .find(|c| c.type_ == "PodResizePending");
    let since = pending.and_then(|pending| pending.last_transition_time.as_ref());
    [
        i64::from(grows),
        -i64::from(priority(desired)),
        i64::from(qos_class(desired) != QosClass::Guaranteed),
        since.map_or(i64::MAX, |since| since.0.as_second()),
    ]
}
