//! Limits the work of scheduling one pod, because all other pods wait meanwhile.
//!
//! The API accepts tens of thousands of rules in a pod, and each may be compared with every node, pod or
//! volume. The work is estimated in advance as a number of comparisons, not as time, so that decisions stay
//! deterministic. The search for DRA devices has its own limits.

use crate::cluster::Cluster;
use crate::pod_info::{AffinityTerm, PodInfo};
use crate::volumes::Volumes;
use kuberules::node_affinity::NodeTerms;

/// A pod with at most this many scheduling rules is exempt from the work limit, however large the cluster is.
const ORDINARY_RULES: usize = 256;
/// The limit on comparisons for one scheduling attempt, and separately for one preemption.
pub(crate) const MAX_COMPARISONS: usize = 50_000_000;
/// In the work estimate, a scheduling rule that allocates memory for each node counts as this
/// many ordinary rules.
const ALLOCATING: usize = 8;

/// Returns how many times the filters may run for `pod` within `MAX_COMPARISONS`.
/// Zero means that the pod is too expensive to schedule.
pub(crate) fn allowed_passes(cluster: &Cluster, volumes: &Volumes, pod: &PodInfo) -> usize {
    let spread = pod.spread.len();
    let required = pod.node_selector.size()
        + pod.required_nodes.as_ref().map_or(0, NodeTerms::size)
        + pod.tolerations.size();
    let preferred: usize = pod.preferred_nodes.iter().map(|(_, term)| term.size()).sum();
    let allocating = spread + pod.affinity.terms().count() + pod.scalars.len();
    // For each spread constraint, the pod's required rules and the other constraints are checked
    // on every node again.
    let for_nodes = (required + spread) * (1 + spread)
        + ALLOCATING * allocating
        + preferred
        + pod.images.len()
        + pod.claims.len();
    let from_spread = pod
        .spread
        .iter()
        .map(|constraint| 1 + constraint.selector.size() + required);
    let for_pods: usize = pod
        .affinity
        .terms()
        .map(AffinityTerm::size)
        .chain(from_spread)
        .sum();
    let for_volumes = volumes.needs(pod).map_or(0, |needs| needs.size());
    if for_nodes + for_pods + for_volumes <= ORDINARY_RULES {
        return usize::MAX;
    }
    let comparisons = for_volumes
        .saturating_mul(volumes.volumes.len())
        .saturating_add(for_nodes)
        .saturating_mul(cluster.node_count())
        .saturating_add(for_pods.saturating_mul(cluster.pod_count()));
    MAX_COMPARISONS / comparisons.max(1)
}
