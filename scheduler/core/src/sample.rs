//! Which nodes of a large cluster are examined for a pod.
//! Source: `pkg/scheduler/schedule_one.go` `numFeasibleNodesToFind`, `findNodesThatPassFilters` (1.36).

use crate::cluster::NodeSlot;

/// The search never ends with fewer feasible nodes than this, unless it has examined all nodes.
const MIN_NODES: usize = 100;
/// The lowest percentage that the cluster's size leads to.
const MIN_PERCENTAGE: usize = 5;

/// The number of feasible nodes that ends the search. A `percentage` of 0 adapts to the number of `nodes`.
pub(crate) fn size(nodes: usize, percentage: u8) -> usize {
    let percentage = match percentage {
        0 => 50_usize.saturating_sub(nodes / 125).max(MIN_PERCENTAGE),
        given => usize::from(given),
    };
    (nodes * percentage / 100).max(MIN_NODES)
}

/// Visits each of the `slots` once. `cursor` is where the last search ended, so that all nodes
/// get their turn.
///
/// Nodes of one zone often have adjacent slots. So the walk takes long steps, where upstream
/// interleaves the zones.
pub(crate) fn walk(slots: usize, cursor: &mut NodeSlot) -> impl Iterator<Item = NodeSlot> {
    // Steps of the golden ratio spread evenly. They reach every slot if they share no divisor with `slots`.
    let step = (slots * 618 / 1000..slots)
        .find(|&step| gcd(step, slots) == 1)
        .unwrap_or(1);
    (0..slots).map(move |_| {
        *cursor = (*cursor + step) % slots;
        *cursor
    })
}

fn gcd(a: usize, b: usize) -> usize {
    if b == 0 { a } else { gcd(b, a % b) }
}

#[cfg(test)]
mod tests {
    use super::{size, walk};

    #[test]
    fn the_share_shrinks_as_the_cluster_grows() {
        assert_eq!(
            [3, 200, 1000, 5000, 10_000].map(|nodes| size(nodes, 0)),
            [100, 100, 420, 500, 500]
        );
        assert_eq!(
            [1, 40, 100].map(|percentage| size(5000, percentage)),
            [100, 2000, 5000]
        );
    }

    #[test]
    fn a_walk_visits_every_slot_once() {
        let mut cursor = 7000;
        for slots in (0..300).chain([5000]) {
            let mut visited: Vec<usize> = walk(slots, &mut cursor).collect();
            visited.sort_unstable();
            assert!(visited.into_iter().eq(0..slots), "{slots}");
        }
    }

    #[test]
    fn each_sample_has_other_nodes_from_all_zones() {
        let mut cursor = 0;
        let mut seen = vec![false; 5000];
        for _ in 0..10 {
            let mut zones = [0; 5];
            for slot in walk(5000, &mut cursor).take(500) {
                zones[slot / 1000] += 1;
                seen[slot] = true;
            }
            assert!(zones.iter().all(|count| (90..=110).contains(count)), "{zones:?}");
        }
        assert!(!seen.contains(&false));
    }
}
