//! Equivalence classes of pods: pods with the same namespace, labels and inter-pod affinity terms.
//!
//! The pods of a controller are alike, so selectors are matched once per class instead of once per pod. What
//! remains is to add up the class's counts per node.

use super::NodeSlot;
use crate::pod_info::{PodAffinity, PodInfo};
use crate::selector::Labels;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(crate) type KindId = usize;

#[derive(Debug, Default)]
pub(crate) struct Kinds {
    kinds: Vec<Kind>,
    ids: BTreeMap<Arc<Likeness>, KindId>,
    free: Vec<KindId>,
    by_namespace: BTreeMap<String, BTreeSet<KindId>>,
    /// The classes that have inter-pod affinity terms. Only these affect a new pod without terms of its own.
    with_affinity: BTreeSet<KindId>,
}

/// The properties that all pods of an equivalence class share.
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Likeness {
    pub(crate) namespace: String,
    pub(crate) labels: Labels,
    pub(crate) affinity: PodAffinity,
}

#[derive(Debug, Default)]
pub(crate) struct Kind {
    pub(crate) like: Arc<Likeness>,
    /// The class's pod counts per node, sorted by slot. An entry stays at zero while its pods are temporarily removed.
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

impl Kind {
    /// The nodes that have pods of this class.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = &OnNode> {
        self.nodes.iter().filter(|on| on.pods > 0)
    }
}

impl Kinds {
    /// Returns the pod's equivalence class, creating an empty one if needed.
    pub(super) fn of(&mut self, pod: &PodInfo) -> KindId {
        let like = Likeness {
            namespace: pod.namespace.clone(),
            labels: pod.labels.clone(),
            affinity: pod.affinity.clone(),
        };
        match self.ids.get(&like) {
            Some(&id) => id,
            None => self.insert(like),
        }
    }

    pub(super) fn add(&mut self, id: KindId, node: NodeSlot, terminating: bool) {
        let nodes = &mut self.kinds[id].nodes;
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

    pub(super) fn subtract(&mut self, id: KindId, node: NodeSlot, terminating: bool) {
        let nodes = &mut self.kinds[id].nodes;
        if let Ok(index) = nodes.binary_search_by_key(&node, |on| on.node) {
            nodes[index].pods -= 1;
            nodes[index].terminating -= u32::from(terminating);
        }
    }

    /// Removes the class's entry for `node` if it has no pods left, and the class itself if that was its last entry.
    pub(super) fn clean_up(&mut self, id: KindId, node: NodeSlot) {
        let nodes = &mut self.kinds[id].nodes;
        if let Ok(index) = nodes.binary_search_by_key(&node, |on| on.node)
            && nodes[index].pods == 0
        {
            nodes.remove(index);
        }
        if nodes.is_empty() {
            let kind = std::mem::take(&mut self.kinds[id]);
            self.ids.remove(&kind.like);
            if let Some(ids) = self.by_namespace.get_mut(&kind.like.namespace) {
                ids.remove(&id);
                if ids.is_empty() {
                    self.by_namespace.remove(&kind.like.namespace);
                }
            }
            self.with_affinity.remove(&id);
            self.free.push(id);
        }
    }

    pub(crate) fn in_namespace(&self, namespace: &str) -> impl Iterator<Item = &Kind> {
        let ids = self.by_namespace.get(namespace);
        ids.into_iter().flatten().map(|&id| &self.kinds[id])
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Kind> {
        self.ids.values().map(|&id| &self.kinds[id])
    }

    pub(crate) fn with_affinity(&self) -> impl Iterator<Item = &Kind> {
        self.with_affinity.iter().map(|&id| &self.kinds[id])
    }

    fn insert(&mut self, like: Likeness) -> KindId {
        let id = self.free.pop().unwrap_or(self.kinds.len());
        if id == self.kinds.len() {
            self.kinds.push(Kind::default());
        }
        self.by_namespace
            .entry(like.namespace.clone())
            .or_default()
            .insert(id);
        if !like.affinity.is_empty() {
            self.with_affinity.insert(id);
        }
        let like = Arc::new(like);
        self.kinds[id].like = Arc::clone(&like);
        self.ids.insert(like, id);
        id
    }
}
