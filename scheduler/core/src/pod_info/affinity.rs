//! Compiled inter-pod affinity and anti-affinity.

use k8s_openapi::api::core::v1::{Affinity, PodAffinityTerm};
use kuberules::selector::{Labels, Operator, Selector};
use std::collections::{BTreeMap, BTreeSet};

/// A pod's inter-pod affinity terms. Preferred terms have a weight, which is negative for anti-affinity.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct PodAffinity {
    pub required: Vec<AffinityTerm>,
    pub required_anti: Vec<AffinityTerm>,
    pub preferred: Vec<(i64, AffinityTerm)>,
}

/// An inter-pod affinity term: the pods that it selects, and its topology key.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct AffinityTerm {
    namespaces: BTreeSet<String>,
    namespace_selector: Option<Selector>,
    /// The term's label selector; `None` selects no pod.
    selector: Option<Selector>,
    pub topology_key: String,
}

impl PodAffinity {
    /// Compiles the terms of a pod that has this `namespace` and these `labels`.
    pub fn compile(affinity: &Affinity, namespace: &str, labels: &Labels) -> Self {
        let compile = |term: &PodAffinityTerm| AffinityTerm::compile(term, namespace, labels);
        let mut compiled = Self::default();
        if let Some(towards) = &affinity.pod_affinity {
            let required = towards.required_during_scheduling_ignored_during_execution.iter();
            compiled.required = required.flatten().map(compile).collect();
            for preferred in towards
                .preferred_during_scheduling_ignored_during_execution
                .iter()
                .flatten()
            {
                let term = compile(&preferred.pod_affinity_term);
                compiled.preferred.push((weight(preferred.weight), term));
            }
        }
        if let Some(away) = &affinity.pod_anti_affinity {
            let required = away.required_during_scheduling_ignored_during_execution.iter();
            compiled.required_anti = required.flatten().map(compile).collect();
            for preferred in away
                .preferred_during_scheduling_ignored_during_execution
                .iter()
                .flatten()
            {
                let term = compile(&preferred.pod_affinity_term);
                compiled.preferred.push((-weight(preferred.weight), term));
            }
        }
        compiled
    }

    pub fn is_empty(&self) -> bool {
        self.required.is_empty() && self.required_anti.is_empty() && self.preferred.is_empty()
    }

    pub(crate) fn terms(&self) -> impl Iterator<Item = &AffinityTerm> {
        self.required
            .iter()
            .chain(&self.required_anti)
            .chain(self.preferred.iter().map(|(_, term)| term))
    }

    /// The topology keys of all terms.
    pub fn topology_keys(&self) -> impl Iterator<Item = &str> {
        self.terms().map(|term| term.topology_key.as_str())
    }
}

impl AffinityTerm {
    fn compile(term: &PodAffinityTerm, namespace: &str, labels: &Labels) -> Self {
        let mut selector = term.label_selector.as_ref().map(Selector::from_label_selector);
        if let Some(selector) = &mut selector {
            for key in term.match_label_keys.iter().flatten() {
                if let Some(value) = labels.get(key) {
                    selector.add(key, Some(Operator::Equals), [value]);
                }
            }
            for key in term.mismatch_label_keys.iter().flatten() {
                if let Some(value) = labels.get(key) {
                    selector.add(key, Some(Operator::NotIn), [value]);
                }
            }
        }
        let mut namespaces: BTreeSet<String> = term.namespaces.iter().flatten().cloned().collect();
        // A term without `namespaces` and `namespaceSelector` applies to the pod's own namespace.
        if namespaces.is_empty() && term.namespace_selector.is_none() {
            namespaces.insert(namespace.to_owned());
        }
        Self {
            namespaces,
            namespace_selector: term
                .namespace_selector
                .as_ref()
                .map(Selector::from_label_selector),
            selector,
            topology_key: term.topology_key.clone(),
        }
    }

    /// The maximum number of comparisons needed to match one pod against this term.
    pub(crate) fn size(&self) -> usize {
        let selectors = self.selector.iter().chain(&self.namespace_selector);
        1 + selectors.map(Selector::size).sum::<usize>()
    }

    /// The selector for the labels of pods. `None` selects no pod.
    pub(crate) fn selector(&self) -> Option<&Selector> {
        self.selector.as_ref()
    }

    pub fn matches(&self, namespace: &str, labels: &Labels, namespaces: &BTreeMap<String, Labels>) -> bool {
        self.selects_namespace(namespace, namespaces)
            && self
                .selector
                .as_ref()
                .is_some_and(|selector| selector.matches(labels))
    }

    pub fn selects_namespace(&self, namespace: &str, namespaces: &BTreeMap<String, Labels>) -> bool {
        if self.namespaces.contains(namespace) {
            return true;
        }
        match &self.namespace_selector {
            None => false,
            Some(selector) if selector.is_empty() => true,
            Some(selector) => namespaces
                .get(namespace)
                .is_some_and(|labels| selector.matches(labels)),
        }
    }
}

/// Keeps a weight within the range of the API, so that sums over all pods can't overflow.
fn weight(given: i32) -> i64 {
    given.clamp(0, 100).into()
}
