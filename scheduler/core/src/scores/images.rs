//! ImageLocality: prefers nodes that already have the pod's images.
//!
//! Follows upstream's `imagelocality/image_locality.go`, thresholds included.

use super::MAX_SCORE;
use crate::cluster::{Cluster, NodeSlot};
use crate::pod_info::PodInfo;

const MIN_BYTES: i64 = 23 << 20;
const MAX_PER_CONTAINER: i64 = 1000 << 20;

/// Scores `nodes`, or returns `None` if no node has an image of the pod.
pub(super) fn locality(cluster: &Cluster, pod: &PodInfo, nodes: &[NodeSlot]) -> Option<Vec<i64>> {
    let all = cluster.node_count().max(1) as i128;
    let mut present: Vec<i64> = Vec::new();
    for image in &pod.images {
        let holders = cluster.nodes_with_image(image);
        // Scale the size by the fraction of nodes that have the image. Otherwise, all pods would
        // go to the few nodes that have a rare image. Nodes mostly agree on the size, so it is
        // scaled only when it differs.
        let mut size = 0;
        let mut scaled = 0;
        for &(slot, size_here) in holders {
            if size_here != size {
                size = size_here;
                scaled = i64::try_from(i128::from(size) * holders.len() as i128 / all).unwrap_or(0);
            }
            present.resize(cluster.nodes.len(), 0);
            present[slot] = present[slot].saturating_add(scaled);
        }
    }
    let most = MAX_PER_CONTAINER.saturating_mul(pod.containers.max(1));
    let score = |&slot: &NodeSlot| {
        MAX_SCORE * (present[slot].clamp(MIN_BYTES, most) - MIN_BYTES) / (most - MIN_BYTES)
    };
    (!present.is_empty()).then(|| nodes.iter().map(score).collect())
}
