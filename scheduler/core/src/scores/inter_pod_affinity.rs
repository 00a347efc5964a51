//! The InterPodAffinity score: weighs the preferred terms of the pod, and the terms of existing pods.
//!
//! Follows upstream's `interpodaffinity/scoring.go`.

use super::MAX_SCORE;
use crate::cluster::{Cluster, NodeSlot, PodClass};
use crate::pod_info::{AffinityTerm, PodInfo};
use std::collections::BTreeMap;

/// The score weight of an existing pod's required affinity term, if the new pod matches that term.
const HARD_AFFINITY_WEIGHT: i64 = 1;

/// Scores `nodes`, or returns `None` if no term applies.
pub(super) fn score(cluster: &Cluster, pod: &PodInfo, nodes: &[NodeSlot]) -> Option<Vec<i64>> {
    let mut values: BTreeMap<&str, Vec<i64>> = BTreeMap::new();
    for (weight, term) in &pod.affinity.preferred {
        for class in cluster.classes().candidates_for(term) {
            let shared = &class.key;
            if term.matches(&shared.namespace, &shared.labels, &cluster.namespaces) {
                count(cluster, &mut values, term, class, *weight);
            }
        }
    }
    for class in cluster.classes().with_affinity() {
        let affinity = &class.key.affinity;
        let required = affinity.required.iter().map(|term| (HARD_AFFINITY_WEIGHT, term));
        let preferred = affinity.preferred.iter().map(|(weight, term)| (*weight, term));
        for (weight, term) in required.chain(preferred) {
            if term.matches(&pod.namespace, &pod.labels, &cluster.namespaces) {
                count(cluster, &mut values, term, class, weight);
            }
        }
    }
    if values.is_empty() {
        return None;
    }
    let mut scores = vec![0_i64; nodes.len()];
    for (key, counts) in &values {
        if let Some(topology) = cluster.topology(key) {
            for (score, &slot) in scores.iter_mut().zip(nodes) {
                *score += counts.get(topology.domain(slot) as usize).copied().unwrap_or(0);
            }
        }
    }
    let least = scores.iter().copied().min().unwrap_or(0);
    let range = scores.iter().copied().max().unwrap_or(0) - least;
    for score in &mut scores {
        *score = if range == 0 {
            0
        } else {
            MAX_SCORE * (*score - least) / range
        };
    }
    Some(scores)
}

fn count<'a>(
    cluster: &Cluster,
    values: &mut BTreeMap<&'a str, Vec<i64>>,
    term: &'a AffinityTerm,
    class: &PodClass,
    weight: i64,
) {
    let Some(topology) = cluster.topology(&term.topology_key) else {
        return;
    };
    let counts = values
        .entry(&term.topology_key)
        .or_insert_with(|| vec![0; topology.len()]);
    for on in class.nodes() {
        if let Some(count) = counts.get_mut(topology.domain(on.node) as usize) {
            *count += weight * i64::from(on.pods);
        }
    }
}
