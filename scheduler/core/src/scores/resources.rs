//! NodeResourcesFit (LeastAllocated) and NodeResourcesBalancedAllocation, both over cpu and memory.

use super::MAX_SCORE;
use crate::balance::balance;
use crate::cluster::{Cluster, NodeSlot};
use crate::pod_info::PodInfo;

/// The more resources are left, the higher the score.
pub(super) fn least_allocated(cluster: &Cluster, slot: NodeSlot, pod: &PodInfo) -> i64 {
    let (has, used, asks) = (
        &cluster.allocatable[slot],
        &cluster.score_requested[slot],
        &pod.score_requests,
    );
    let free = |has: i64, used: i64| {
        if has == 0 || used > has {
            return 0;
        }
        match (has - used).checked_mul(MAX_SCORE) {
            // Floating-point division is much faster, and exact below 2^52.
            Some(scaled) if scaled < 1 << 52 => (scaled as f64 / has as f64) as i64,
            Some(scaled) => scaled / has,
            // The product overflows above about 80 PiB, so divide first.
            None => (has - used) / (has / MAX_SCORE),
        }
    };
    let cpu = free(has.milli_cpu, used.milli_cpu.saturating_add(asks.milli_cpu));
    let memory = free(has.memory, used.memory.saturating_add(asks.memory));
    i64::midpoint(cpu, memory)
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
