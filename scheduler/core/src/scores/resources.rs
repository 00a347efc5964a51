//! NodeResourcesFit with its three strategies, and NodeResourcesBalancedAllocation over CPU and memory.
//! Follows `pkg/scheduler/framework/plugins/noderesources` (1.36).

use super::MAX_SCORE;
use crate::balance::balance;
use crate::cluster::{Cluster, NodeSlot};
use crate::pod_info::PodInfo;
use crate::profile::{Profile, Resource, Strategy};

/// Returns the weighted mean of the scores of the profile's resources. Those that the node lacks don't count.
pub(super) fn fit(cluster: &Cluster, slot: NodeSlot, pod: &PodInfo, profile: &Profile) -> i64 {
    let is_ratio = matches!(profile.strategy, Strategy::RequestedToCapacityRatio(_));
    let mut sum = 0;
    let mut weights = 0;
    for (resource, weight) in &profile.resources {
        let (has, used) = usage(cluster, slot, pod, resource);
        if has == 0 {
            continue;
        }
        let used = used.min(has);
        let score = match &profile.strategy {
            Strategy::LeastAllocated => percent(has - used, has),
            Strategy::MostAllocated => percent(used, has),
            Strategy::RequestedToCapacityRatio(shape) => on_line(shape, percent(used, has)),
        };
        if score > 0 || !is_ratio {
            sum += score * weight;
            weights += weight;
        }
    }
    match weights {
        0 => 0,
        _ if is_ratio => (2 * sum + weights) / (2 * weights),
        // This is the default, and a division by a constant is faster.
        2 => sum / 2,
        _ => sum / weights,
    }
}

/// Returns how much of a resource the node has, and how much would be requested with the pod.
fn usage(cluster: &Cluster, slot: NodeSlot, pod: &PodInfo, resource: &Resource) -> (i64, i64) {
    let has = &cluster.allocatable[slot];
    let used = &cluster.score_requested[slot];
    let asks = &pod.score_requests;
    let (has, used, asks) = match resource {
        Resource::Cpu => (has.milli_cpu, used.milli_cpu, asks.milli_cpu),
        Resource::Memory => (has.memory, used.memory, asks.memory),
        Resource::EphemeralStorage => (
            has.ephemeral_storage,
            used.ephemeral_storage,
            asks.ephemeral_storage,
        ),
        Resource::Scalar(name) => {
            // An extended resource counts only for the pods that request it.
            let Some(&asks) = pod.scalars.get(name).filter(|asks| **asks > 0) else {
                return (0, 0);
            };
            let node = &cluster.nodes[slot];
            let has = node
                .info
                .as_ref()
                .and_then(|info| info.scalars.get(name).copied());
            let used = node.scalars_requested.get(name).copied().unwrap_or(0);
            (has.unwrap_or(0), i64::try_from(used).unwrap_or(i64::MAX), asks)
        }
    };
    (has, used.saturating_add(asks))
}

/// Returns `part` in percent of `whole`, rounded down. `part` is at most `whole`.
fn percent(part: i64, whole: i64) -> i64 {
    match part.checked_mul(MAX_SCORE) {
        // Floating-point division is much faster, and exact below 2^52.
        Some(scaled) if scaled < 1 << 52 => (scaled as f64 / whole as f64) as i64,
        Some(scaled) => scaled / whole,
        // The product overflows above about 80 PiB, so divide first.
        None => part / (whole / MAX_SCORE),
    }
}

/// Returns the height at `x` of a broken line, which is level before its first point and after its last.
fn on_line(points: &[(i64, i64)], x: i64) -> i64 {
    match points.iter().position(|(at, _)| x <= *at) {
        None => points.last().map_or(0, |(_, y)| *y),
        Some(0) => points[0].1,
        Some(next) => {
            let (x0, y0) = points[next - 1];
            let (x1, y1) = points[next];
            y0 + (y1 - y0) * (x - x0) / (x1 - x0)
        }
    }
}

/// The closer the pod brings the used fractions of CPU and memory to each other, the higher the score. The
/// score is 0 for a pod without requests. Source: `balancedResourceScorer` (1.36).
pub(super) fn balanced(cluster: &Cluster, slot: NodeSlot, pod: &PodInfo) -> i64 {
    if pod.requests.milli_cpu == 0 && pod.requests.memory == 0 {
        return 0;
    }
    let used = &cluster.requested[slot];
    let after = balance(
        &cluster.allocatable[slot],
        used.milli_cpu.saturating_add(pod.requests.milli_cpu),
        used.memory.saturating_add(pod.requests.memory),
    );
    MAX_SCORE / 2 + (MAX_SCORE / 2 + after - cluster.balances[slot]) / 2
}
