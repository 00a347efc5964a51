//! The InterPodAffinity filter: checks the required terms of the pod and of existing pods.
//!
//! Follows upstream's `interpodaffinity/filtering.go`.

use crate::cluster::{Cluster, NO_VALUE, NodeSlot};
use crate::diagnosis::Reason;
use crate::pod_info::{AffinityTerm, PodInfo};
use kuberules::selector::Labels;
use std::collections::BTreeMap;

pub(crate) struct AffinityState {
    /// For each topology key, the domains from which an existing pod's anti-affinity excludes the new pod.
    rejected: BTreeMap<String, Vec<bool>>,
    /// For each required affinity term, its topology key and, per domain, the number of pods that
    /// match all terms.
    required: Vec<(String, Vec<i64>)>,
    /// For each required anti-affinity term, its topology key and, per domain, whether a matching
    /// pod is there.
    anti: Vec<(String, Vec<bool>)>,
    /// Whether this is the first pod of a group with affinity to each other.
    /// Such a pod may run in any domain.
    starts_group: bool,
}

impl AffinityState {
    pub(crate) fn new(cluster: &Cluster, pod: &PodInfo) -> Self {
        let required = required(cluster, pod);
        let matched = required
            .iter()
            .any(|(_, counts)| counts.iter().any(|&count| count > 0));
        Self {
            rejected: rejected(cluster, pod),
            starts_group: !required.is_empty()
                && !matched
                && matches_all(cluster, &pod.affinity.required, &pod.namespace, &pod.labels),
            required,
            anti: anti(cluster, pod),
        }
    }

    pub(crate) fn check(&self, cluster: &Cluster, slot: NodeSlot) -> Result<(), Reason> {
        let value = |key: &str| cluster.domain(key, slot);
        for (key, counts) in &self.required {
            let value = value(key);
            let here = counts.get(value as usize).is_some_and(|&count| count > 0);
            if value == NO_VALUE || !(here || self.starts_group) {
                return Err(Reason::Affinity);
            }
        }
        for (key, taken) in &self.anti {
            if taken.get(value(key) as usize) == Some(&true) {
                return Err(Reason::AntiAffinity);
            }
        }
        for (key, rejected) in &self.rejected {
            if rejected.get(value(key) as usize) == Some(&true) {
                return Err(Reason::ExistingAntiAffinity);
            }
        }
        Ok(())
    }
}

fn rejected(cluster: &Cluster, pod: &PodInfo) -> BTreeMap<String, Vec<bool>> {
    let mut rejected: BTreeMap<String, Vec<bool>> = BTreeMap::new();
    for class in cluster.classes().with_affinity() {
        for term in &class.key.affinity.required_anti {
            let Some(topology) = cluster.topology(&term.topology_key) else {
                continue;
            };
            if !term.matches(&pod.namespace, &pod.labels, &cluster.namespaces) {
                continue;
            }
            let values = rejected
                .entry(term.topology_key.clone())
                .or_insert_with(|| vec![false; topology.len()]);
            for on in class.nodes() {
                if let Some(rejected) = values.get_mut(topology.domain(on.node) as usize) {
                    *rejected = true;
                }
            }
        }
    }
    rejected
}

fn required(cluster: &Cluster, pod: &PodInfo) -> Vec<(String, Vec<i64>)> {
    let terms = &pod.affinity.required;
    let mut counts: Vec<(String, Vec<i64>)> = terms
        .iter()
        .map(|term| {
            let length = cluster.topology(&term.topology_key).map_or(0, |t| t.len());
            (term.topology_key.clone(), vec![0; length])
        })
        .collect();
    let Some(first) = terms.first() else {
        return counts;
    };
    for class in cluster.classes().candidates_for(first) {
        // An existing pod is counted only if it matches all terms.
        // It is then counted in each term's topology.
        let shared = &class.key;
        if !matches_all(cluster, terms, &shared.namespace, &shared.labels) {
            continue;
        }
        for (term, (_, counts)) in terms.iter().zip(&mut counts) {
            let Some(topology) = cluster.topology(&term.topology_key) else {
                continue;
            };
            for on in class.nodes() {
                if let Some(count) = counts.get_mut(topology.domain(on.node) as usize) {
                    *count += i64::from(on.pods);
                }
            }
        }
    }
    counts
}

fn anti(cluster: &Cluster, pod: &PodInfo) -> Vec<(String, Vec<bool>)> {
    pod.affinity
        .required_anti
        .iter()
        .map(|term| {
            let topology = cluster.topology(&term.topology_key);
            let mut taken = vec![false; topology.map_or(0, |t| t.len())];
            for class in cluster.classes().candidates_for(term) {
                let shared = &class.key;
                if !term.matches(&shared.namespace, &shared.labels, &cluster.namespaces) {
                    continue;
                }
                for on in class.nodes() {
                    let value = topology.map_or(NO_VALUE, |topology| topology.domain(on.node));
                    if let Some(taken) = taken.get_mut(value as usize) {
                        *taken = true;
                    }
                }
            }
            (term.topology_key.clone(), taken)
        })
        .collect()
}

fn matches_all(cluster: &Cluster, terms: &[AffinityTerm], namespace: &str, labels: &Labels) -> bool {
    terms
        .iter()
        .all(|term| term.matches(namespace, labels, &cluster.namespaces))
}
