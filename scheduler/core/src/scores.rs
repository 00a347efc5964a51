//! Scores: which of the nodes that may take a pod is best. The pod's profile has the weights.

mod images;
mod inter_pod_affinity;
mod resources;
mod topology_spread;

use crate::cluster::{Cluster, NodeSlot};
use crate::devices::DeviceNeeds;
use crate::pod_info::{PodInfo, SpreadConstraint};
use crate::profile::Score;

/// The highest score of a plugin before its weight is applied.
pub(crate) const MAX_SCORE: i64 = 100;

/// Returns the total weighted score of each of `nodes`.
/// `defaults` are the spread constraints for a pod without any.
pub(crate) fn score(
    cluster: &Cluster,
    pod: &PodInfo,
    defaults: &[SpreadConstraint],
    nodes: &[NodeSlot],
) -> Vec<i64> {
    let profile = cluster.profiles().named(&pod.scheduler_name);
    let [fit, balanced] =
        [Score::NodeResourcesFit, Score::BalancedAllocation].map(|score| profile.weight(score));
    let mut totals: Vec<i64> = nodes
        .iter()
        .map(|&slot| {
            fit * resources::fit(cluster, slot, pod, profile)
                + balanced * resources::balanced(cluster, slot, pod)
        })
        .collect();
    let mut add = |plugin: Score, scores: &dyn Fn() -> Option<Vec<i64>>| {
        let weight = profile.weight(plugin);
        if weight > 0
            && let Some(scores) = scores()
        {
            for (total, score) in totals.iter_mut().zip(scores) {
                *total += weight * score;
            }
        }
    };
    add(Score::ImageLocality, &|| images::locality(cluster, pod, nodes));
    add(Score::TaintToleration, &|| Some(taints(cluster, pod, nodes)));
    add(Score::NodeAffinity, &|| {
        (!pod.preferred_nodes.is_empty()).then(|| preferred_nodes(cluster, pod, nodes))
    });
    add(Score::PodTopologySpread, &|| {
        topology_spread::score(cluster, pod, defaults, nodes)
    });
    add(Score::InterPodAffinity, &|| {
        inter_pod_affinity::score(cluster, pod, nodes)
    });
    add(Score::DynamicResources, &|| devices(cluster, pod, nodes));
    totals
}

/// Scores nodes by the claims' `firstAvailable` preferences. Returns `None` if the claims have none.
fn devices(cluster: &Cluster, pod: &PodInfo, nodes: &[NodeSlot]) -> Option<Vec<i64>> {
    if pod.device_claims.is_empty() {
        return None;
    }
    let needs = cluster.devices.needs(pod).ok();
    let needs = needs.filter(DeviceNeeds::has_preferences)?;
    let score = |slot: &NodeSlot| {
        let info = cluster.nodes[*slot].info.as_ref();
        info.map_or(0, |info| needs.score(cluster.node_name(*slot), info))
    };
    let mut scores: Vec<i64> = nodes.iter().map(score).collect();
    normalize(&mut scores, false);
    Some(scores)
}

/// Scores nodes higher the fewer untolerated `PreferNoSchedule` taints they have.
fn taints(cluster: &Cluster, pod: &PodInfo, nodes: &[NodeSlot]) -> Vec<i64> {
    let mut scores: Vec<i64> = nodes
        .iter()
        .map(|&slot| {
            let taints = cluster.nodes[slot]
                .info
                .as_ref()
                .map_or(&[][..], |info| &info.taints);
            i64::try_from(pod.tolerations.disliked(taints)).unwrap_or(i64::MAX)
        })
        .collect();
    normalize(&mut scores, true);
    scores
}

fn preferred_nodes(cluster: &Cluster, pod: &PodInfo, nodes: &[NodeSlot]) -> Vec<i64> {
    let mut scores: Vec<i64> = nodes
        .iter()
        .map(|&slot| {
            let Some(info) = &cluster.nodes[slot].info else {
                return 0;
            };
            pod.preferred_nodes
                .iter()
                .filter(|(_, term)| term.matches(cluster.node_name(slot), &info.labels))
                .map(|(weight, _)| i64::from(*weight))
                .sum()
        })
        .collect();
    normalize(&mut scores, false);
    scores
}

/// Scales scores to 0..=100, relative to the highest (upstream: `helper.DefaultNormalizeScore`).
fn normalize(scores: &mut [i64], reverse: bool) {
    let most = scores.iter().copied().max().unwrap_or(0);
    for score in scores {
        let scaled = if most == 0 { 0 } else { MAX_SCORE * *score / most };
        *score = if reverse { MAX_SCORE - scaled } else { scaled };
    }
}
