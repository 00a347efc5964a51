//! Determines which pods to delete if there are too many. Source: `controller.ActivePodsWithRanks.Less`,
//! `getPodsRankedByRelatedPodsOnSameNode` (1.36).

use controllers_runtime::object::MetaView;
use controllers_runtime::pod_state::{self, Silence};
use controllers_runtime::trimming::with_containers;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ContainerStatus, Pod};
use kuberules::well_known::EARLY_REPLACEMENT;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

const DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";

/// Selects `count` pods of `active` to delete. Pods on nodes with more `siblings` (pods of
/// related owners) go first.
pub fn victims<'a>(
    active: &[&'a Arc<Pod>],
    siblings: &[Arc<Pod>],
    count: usize,
    now: Timestamp,
) -> Vec<&'a Arc<Pod>> {
    let mut on_node: BTreeMap<&str, usize> = BTreeMap::new();
    for pod in siblings.iter().filter(|pod| pod_state::is_active(pod)) {
        *on_node.entry(pod_state::node(pod)).or_default() += 1;
    }
    let mut ranked = active.to_vec();
    ranked.sort_by_cached_key(|pod| rank(pod, &on_node, now));
    ranked.truncate(count);
    ranked
}

/// Returns the pod's sort key; lower keys are deleted first. Ages are compared on a logarithmic scale, so
/// pods of similar age tie. The uid breaks the tie, which makes the choice among them effectively random.
fn rank(pod: &Pod, on_node: &BTreeMap<&str, usize>, now: Timestamp) -> impl Ord + use<> {
    let node = pod_state::node(pod);
    let phase = match pod_state::phase(pod) {
        "Pending" => 0,
        "Unknown" => 1,
        _ => 2,
    };
    let ready = pod_state::ready_since(pod);
    (
        (!node.is_empty(), phase, ready.is_some()),
        // A pod that was ready when its node fell silent may still work.
        (Silence::for_pod(pod).is_some(), cost(pod)),
        // An early replacement that isn't ready goes before the pod that it was to replace.
        ready.is_some() || pod.metadata.annotation(EARLY_REPLACEMENT).is_none(),
        Reverse(on_node.get(node).copied().unwrap_or(0)),
        // Pods that have been ready for a shorter time go first.
        ready.and_then(|since| age_class(since, now)),
        Reverse(most_restarts(pod)),
        // Younger pods go first.
        age_class(pod.metadata.created_at(), now),
        pod.metadata.uid().to_owned(),
        pod.metadata.name().to_owned(),
    )
}

fn cost(pod: &Pod) -> i32 {
    pod.metadata
        .annotation(DELETION_COST)
        .and_then(|text| text.parse().ok())
        .unwrap_or(0)
}

/// The highest restart count among the regular containers, and that among the sidecars.
fn most_restarts(pod: &Pod) -> (i32, i32) {
    let Some(status) = pod_state::status(pod) else {
        return (0, 0);
    };
    let is_sidecar = |status: &ContainerStatus| {
        let whole = with_containers(pod);
        let init = whole
            .spec
            .as_ref()
            .and_then(|spec| spec.init_containers.as_deref());
        init.unwrap_or_default().iter().any(|container| {
            container.name == status.name && container.restart_policy.as_deref() == Some("Always")
        })
    };
    let regular = status.container_statuses.iter().flatten();
    let init = status.init_container_statuses.iter().flatten();
    let sidecars = init.filter(|status| status.restart_count > 0 && is_sidecar(status));
    (
        regular.map(|status| status.restart_count).max().unwrap_or(0),
        sidecars.map(|status| status.restart_count).max().unwrap_or(0),
    )
}

fn age_class(since: Timestamp, now: Timestamp) -> Option<u32> {
    now.duration_since(since).as_nanos().checked_ilog2()
}
