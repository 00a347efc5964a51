//! Equivalence classes of pods: pods with the same namespace, labels and inter-pod affinity terms.
//!
//! The pods of a controller are alike, so selectors are matched once per class instead of once per pod.
//! A plugin then only adds up the matching classes' pod counts for each node.

use super::NodeSlot;
use crate::pod_info::{AffinityTerm, PodAffinity, PodInfo};
use kuberules::selector::{Labels, Operator, Selector};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

pub(crate) type ClassId = usize;

static NO_CLASSES: BTreeSet<ClassId> = BTreeSet::new();

#[derive(Debug, Default)]
pub(crate) struct PodClasses {
    classes: Vec<PodClass>,
    ids: BTreeMap<Arc<ClassKey>, ClassId>,
    free: Vec<ClassId>,
    by_namespace: BTreeMap<String, BTreeSet<ClassId>>,
    /// The classes by a hash of each of their labels. A collision only adds candidates.
    by_label: BTreeMap<u64, BTreeSet<ClassId>>,
    /// The classes that have inter-pod affinity terms. Only these affect a new pod without terms of its own.
    with_affinity: BTreeSet<ClassId>,
}

/// The properties that all pods of an equivalence class share.
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ClassKey {
    pub(crate) namespace: String,
    pub(crate) labels: Labels,
    pub(crate) affinity: PodAffinity,
}

#[derive(Debug, Default)]
pub(crate) struct PodClass {
    pub(crate) key: Arc<ClassKey>,
    /// The class's pod count on each node, sorted by node slot.
    /// An entry is kept, even with a count of zero, while its pods are temporarily removed.
    nodes: Vec<OnNode>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct OnNode {
    pub(crate) node: NodeSlot,
    pub(crate) pods: u32,
    /// The number of these pods that are being deleted.
    terminating: u32,
}

impl OnNode {
    pub(crate) fn staying(&self) -> i64 {
        i64::from(self.pods) - i64::from(self.terminating)
    }
}

impl PodClass {
    /// The nodes that have pods of this class.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = &OnNode> {
        self.nodes.iter().filter(|on| on.pods > 0)
    }
}

impl PodClasses {
    /// Returns the pod's equivalence class, creating an empty one if needed.
    pub(super) fn classify(&mut self, pod: &PodInfo) -> ClassId {
        let key = ClassKey {
            namespace: pod.namespace.clone(),
            labels: pod.labels.clone(),
            affinity: pod.affinity.clone(),
        };
        match self.ids.get(&key) {
            Some(&id) => id,
            None => self.insert(key),
        }
    }

    pub(super) fn add(&mut self, id: ClassId, node: NodeSlot, terminating: bool) {
        let nodes = &mut self.classes[id].nodes;
        let terminating = u32::from(terminating);
        match nodes.binary_search_by_key(&node, |on| on.node) {
            Ok(index) => {
                nodes[index].pods += 1;
                nodes[index].terminating += terminating;
            }
            Err(index) => nodes.insert(
                index,
                OnNode {
                    node,
                    pods: 1,
                    terminating,
                },
            ),
        }
    }

    pub(super) fn subtract(&mut self, id: ClassId, node: NodeSlot, terminating: bool) {
        let nodes = &mut self.classes[id].nodes;
        if let Ok(index) = nodes.binary_search_by_key(&node, |on| on.node) {
            nodes[index].pods -= 1;
            nodes[index].terminating -= u32::from(terminating);
        }
    }

    /// Removes the class's entry for `node` if it has no pods left, and the class itself if that
    /// was its last entry.
    pub(super) fn clean_up(&mut self, id: ClassId, node: NodeSlot) {
        let nodes = &mut self.classes[id].nodes;
        if let Ok(index) = nodes.binary_search_by_key(&node, |on| on.node)
            && nodes[index].pods == 0
        {
            nodes.remove(index);
        }
        if nodes.is_empty() {
            let class = std::mem::take(&mut self.classes[id]);
            self.ids.remove(&class.key);
            if let Some(ids) = self.by_namespace.get_mut(&class.key.namespace) {
                ids.remove(&id);
                if ids.is_empty() {
                    self.by_namespace.remove(&class.key.namespace);
                }
            }
            for (key, value) in &class.key.labels {
                let label = label_hash(key, value);
                if let Some(ids) = self.by_label.get_mut(&label) {
                    ids.remove(&id);
                    if ids.is_empty() {
                        self.by_label.remove(&label);
                    }
                }
            }
            self.with_affinity.remove(&id);
            self.free.push(id);
        }
    }

    /// The classes of a namespace that `selector` may match. The caller matches them.
    pub(crate) fn candidates(&self, namespace: &str, selector: &Selector) -> impl Iterator<Item = &PodClass> {
        let in_namespace = self.by_namespace.get(namespace).unwrap_or(&NO_CLASSES);
        let ids = self
            .with_rarest_label(selector)
            .filter(|ids| ids.len() < in_namespace.len());
        let classes = ids.unwrap_or(in_namespace).iter().map(|&id| &self.classes[id]);
        classes.filter(move |class| class.key.namespace == namespace)
    }

    /// The classes that `term` may match. The caller matches them.
    pub(crate) fn candidates_for(&self, term: &AffinityTerm) -> impl Iterator<Item = &PodClass> {
        let some = term
            .selector()
            .map_or(Some(&NO_CLASSES), |selector| self.with_rarest_label(selector));
        let all = some.is_none().then(|| self.ids.values());
        let ids = some.into_iter().flatten().chain(all.into_iter().flatten());
        ids.map(|&id| &self.classes[id])
    }

    /// The classes that have the rarest of the labels that `selector` requires.
    /// `None` if it requires no single value.
    fn with_rarest_label(&self, selector: &Selector) -> Option<&BTreeSet<ClassId>> {
        let sets = selector.requirements.iter().filter_map(|required| {
            let (Operator::Equals | Operator::DoubleEquals | Operator::In, [value]) =
                (required.operator, required.values.as_slice())
            else {
                return None;
            };
            Some(
                self.by_label
                    .get(&label_hash(&required.key, value))
                    .unwrap_or(&NO_CLASSES),
            )
        });
        sets.min_by_key(|ids| ids.len())
    }

    pub(crate) fn with_affinity(&self) -> impl Iterator<Item = &PodClass> {
        self.with_affinity.iter().map(|&id| &self.classes[id])
    }

    fn insert(&mut self, key: ClassKey) -> ClassId {
        let id = self.free.pop().unwrap_or(self.classes.len());
        if id == self.classes.len() {
            self.classes.push(PodClass::default());
        }
        self.by_namespace
            .entry(key.namespace.clone())
            .or_default()
            .insert(id);
        for (key, value) in &key.labels {
            self.by_label
                .entry(label_hash(key, value))
                .or_default()
                .insert(id);
        }
        if !key.affinity.is_empty() {
            self.with_affinity.insert(id);
        }
        let key = Arc::new(key);
        self.classes[id].key = Arc::clone(&key);
        self.ids.insert(key, id);
        id
    }
}

fn label_hash(key: &str, value: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one((key, value))
}

#[cfg(test)]
mod tests {
    use super::{PodClasses, PodInfo, Selector};
    use serde_json::json;

    #[test]
    fn a_selector_visits_only_the_classes_with_its_rarest_label() {
        let mut classes = PodClasses::default();
        let mut ids = Vec::new();
        for number in 0..100 {
            for namespace in ["a", "b"] {
                let labels = json!({"tier": "web", "app": number.to_string()});
                let pod = json!({"metadata": {"namespace": namespace, "labels": labels}});
                ids.push(classes.classify(&PodInfo::new(&serde_json::from_value(pod).unwrap())));
            }
        }
        let visited = |labels: &[(&str, &str)]| {
            let selector = Selector::from_labels(labels.iter().copied());
            classes.candidates("a", &selector).count()
        };
        assert_eq!(visited(&[("tier", "web"), ("app", "7")]), 1);
        assert_eq!(visited(&[("tier", "web")]), 100);
        assert_eq!(visited(&[("tier", "db")]), 0);
        assert_eq!(visited(&[]), 100);
        for id in ids {
            classes.clean_up(id, 0);
        }
        assert!(classes.by_label.is_empty());
    }
}
