//! The scheduler's cache of the cluster: nodes in flat arrays, the pods on them, and topologies.
//!
//! Invariants:
//! - A node's `requested` is the sum over its pods, including assumed and nominated ones.
//! - A pod is on at most one node. An older version of a pod never replaces a newer one.
//! - Nodes and pods are addressed by array indexes, called slots.
//!   Slots are reused, so a slot is only valid until the next change.

mod accounting;
mod classes;
mod topology;

pub(crate) use classes::{PodClass, PodClasses};
pub use topology::{NO_VALUE, Topology};

use crate::counts::count_down;
use crate::devices::Devices;
use crate::node_info::NodeInfo;
use crate::pod_info::PodInfo;
use crate::profile::Profiles;
use crate::resources::{Amounts, Total};
use classes::ClassId;
use kuberules::selector::Labels;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub type NodeSlot = usize;
pub type PodSlot = usize;

#[derive(Debug, Default)]
pub struct Cluster {
    /// The nodes by slot. `info` is `None` for a node that pods refer to but that isn't known.
    pub(crate) nodes: Vec<Node>,
    pub(crate) allocatable: Vec<Amounts>,
    pub(crate) requested: Vec<Amounts>,
    /// Like `requested`, with defaults for containers without requests. Used for scoring.
    pub(crate) score_requested: Vec<Amounts>,
    /// The sums behind `requested` and `score_requested`, in wider integers that don't saturate.
    totals: Vec<(Total, Total)>,
    /// Each node's current balance between CPU and memory usage, cached for scoring.
    pub(crate) balances: Vec<i64>,
    node_slots: BTreeMap<String, NodeSlot>,
    free_nodes: Vec<NodeSlot>,
    known_nodes: usize,
    /// The slot at which the last search for a sample of nodes ended.
    pub(crate) cursor: NodeSlot,

    pods: Vec<Option<PlacedPod>>,
    pod_slots: BTreeMap<String, PodSlot>,
    free_pods: Vec<PodSlot>,
    /// The slots that reserve resources for nominated pods, by pod key.
    /// A pod that is placed on a node has none.
    nominations: BTreeMap<String, PodSlot>,
    /// The slots of nominated pods, ordered by priority.
    nomination_ranks: BTreeSet<(i32, PodSlot)>,
    classes: PodClasses,

    /// The topology indexes by label key. Pods can name any number of keys, so only keys that a
    /// node has are indexed.
    topologies: BTreeMap<String, Topology>,
    /// How many nodes have each label.
    label_nodes: BTreeMap<String, usize>,
    /// For each image, the nodes that have it and its size there, sorted by node.
    image_nodes: BTreeMap<String, Vec<(NodeSlot, i64)>>,
    /// How many pods use each claim, by `namespace/name`.
    claim_users: BTreeMap<String, usize>,
    pub namespaces: BTreeMap<String, Labels>,
    pub devices: Devices,
    profiles: Profiles,
}

#[derive(Debug, Default)]
pub(crate) struct Node {
    pub(crate) name: String,
    pub(crate) info: Option<NodeInfo>,
    pub(crate) pods: BTreeSet<PodSlot>,
    pub(crate) scalars_requested: BTreeMap<String, i128>,
}

#[derive(Debug, Clone)]
pub(crate) struct PlacedPod {
    pub(crate) info: Arc<PodInfo>,
    node: NodeSlot,
    class: ClassId,
    /// Whether this scheduler chose the node for the pod but hasn't yet seen the binding in the API.
    pub(crate) assumed: bool,
}

impl Cluster {
    /// Creates an empty cluster whose nodes are scored by these profiles.
    pub fn with_profiles(profiles: Profiles) -> Self {
        Self {
            profiles,
            ..Self::default()
        }
    }

    pub fn profiles(&self) -> &Profiles {
        &self.profiles
    }

    /// The number of known nodes.
    pub fn node_count(&self) -> usize {
        self.known_nodes
    }

    /// The number of pods that use resources on a node, including assumed pods.
    pub fn pod_count(&self) -> usize {
        self.pod_slots.len()
    }

    pub fn node_name(&self, slot: NodeSlot) -> &str {
        &self.nodes[slot].name
    }

    pub fn node(&self, name: &str) -> Option<&NodeInfo> {
        self.nodes[*self.node_slots.get(name)?].info.as_ref()
    }

    /// The sum of the requests of a node's pods, and the node's allocatable resources. Used by tests.
    pub fn usage(&self, name: &str) -> Option<(Amounts, Amounts)> {
        let slot = *self.node_slots.get(name)?;
        Some((self.requested[slot], self.allocatable[slot]))
    }

    pub fn node_names(&self) -> impl Iterator<Item = &str> {
        self.nodes
            .iter()
            .filter(|node| node.info.is_some())
            .map(|node| node.name.as_str())
    }

    /// Returns the pod with this key, the name of its node, and whether the pod is only assumed on that node.
    pub fn placement(&self, key: &str) -> Option<(&Arc<PodInfo>, &str, bool)> {
        let placed = self.pods[*self.pod_slots.get(key)?].as_ref()?;
        Some((&placed.info, self.node_name(placed.node), placed.assumed))
    }

    /// Adds or updates a node.
    pub fn set_node(&mut self, name: &str, info: NodeInfo) {
        let slot = self.slot_of(name);
        self.forget_images(slot);
        for (image, &size) in info.images.iter() {
            let nodes = self.image_nodes.entry(image.clone()).or_default();
            nodes.insert(nodes.partition_point(|(other, _)| *other < slot), (slot, size));
        }
        self.allocatable[slot] = info.allocatable;
        self.balances[slot] = accounting::evenness(&info.allocatable, &self.requested[slot]);
        for (key, topology) in &mut self.topologies {
            topology.set(slot, info.labels.get(key).map(String::as_str));
        }
        let known_labels = self.label_nodes.len();
        for key in info.labels.keys() {
            *self.label_nodes.entry(key.clone()).or_insert(0) += 1;
        }
        let has_new_label = self.label_nodes.len() > known_labels;
        match self.nodes[slot].info.replace(info) {
            Some(old) => self.forget_labels(&old),
            None => self.known_nodes += 1,
        }
        if has_new_label {
            let placed: Vec<_> = self
                .classes
                .with_affinity()
                .map(|class| Arc::clone(&class.key))
                .collect();
            for key in placed.iter().flat_map(|class| class.affinity.topology_keys()) {
                self.index_topology(key);
            }
        }
    }

    /// Removes a node. Its pods are still counted under the node's name until they are removed too.
    pub fn remove_node(&mut self, name: &str) {
        let Some(&slot) = self.node_slots.get(name) else {
            return;
        };
        self.forget_images(slot);
        for topology in self.topologies.values_mut() {
            topology.set(slot, None);
        }
        if let Some(old) = self.nodes[slot].info.take() {
            self.forget_labels(&old);
            self.known_nodes -= 1;
        }
        self.release_if_unused(slot);
    }

    /// Applies a pod update from the API server. Returns whether this freed resources on a node.
    pub fn observe_pod(&mut self, info: Arc<PodInfo>) -> bool {
        if let Some((placed, _, assumed)) = self.placement(&info.key) {
            let same = placed.uid == info.uid;
            // Ignore an event that predates the scheduling decision, or comes from a lagging API server.
            if same
                && (placed.resource_version > info.resource_version
                    || (assumed && info.node_name.is_empty() && !info.finished))
            {
                return false;
            }
        }
        let freed = self.remove_pod(&info.key).is_some();
        if info.uses_node() {
            let node = info.node_name.clone();
            self.place(info, &node, false);
            return false;
        }
        freed
    }

    /// Counts a pod on the node that was chosen for it, before the API shows the binding.
    pub fn assume(&mut self, pod: &Arc<PodInfo>, node: &str) {
        self.remove_pod(&pod.key);
        self.place(Arc::clone(pod), node, true);
    }

    /// Removes an assumed pod from its node. Does nothing if the pod has been seen bound in the meantime.
    pub fn forget(&mut self, key: &str) {
        if self.placement(key).is_some_and(|(_, _, assumed)| assumed) {
            self.remove_pod(key);
        }
    }

    /// Removes a deleted pod. Returns it if it was counted on a node.
    pub fn remove_pod(&mut self, key: &str) -> Option<Arc<PodInfo>> {
        let slot = self.pod_slots.remove(key)?;
        self.vacate(slot)
    }

    /// Builds an index for each node label in the pod's affinity terms, spread constraints and node selector.
    pub fn index_topologies_of(&mut self, pod: &PodInfo) {
        let keys = pod.affinity.topology_keys().chain(
            pod.spread
                .iter()
                .map(|constraint| constraint.topology_key.as_str()),
        );
        let selected = pod.node_selector.requirements.iter();
        for key in keys.chain(selected.map(|requirement| requirement.key.as_str())) {
            self.index_topology(key);
        }
    }

    pub fn index_topology(&mut self, key: &str) {
        if self.topologies.contains_key(key) || !self.label_nodes.contains_key(key) {
            return;
        }
        let mut topology = Topology::default();
        for (slot, node) in self.nodes.iter().enumerate() {
            let value = node.info.as_ref().and_then(|info| info.labels.get(key));
            topology.set(slot, value.map(String::as_str));
        }
        self.topologies.insert(key.to_owned(), topology);
    }

    /// The index for a topology key, or `None` if no node has that label or it isn't indexed.
    pub(crate) fn topology(&self, key: &str) -> Option<&Topology> {
        self.topologies.get(key)
    }

    /// The id of the node's value for a topology key, or [`NO_VALUE`].
    pub(crate) fn domain(&self, key: &str, node: NodeSlot) -> u32 {
        self.topology(key)
            .map_or(NO_VALUE, |topology| topology.domain(node))
    }

    pub(crate) fn pod(&self, slot: PodSlot) -> Option<&PlacedPod> {
        self.pods.get(slot)?.as_ref()
    }

    pub(crate) fn classes(&self) -> &PodClasses {
        &self.classes
    }

    pub(crate) fn pods_on(&self, node: NodeSlot) -> impl Iterator<Item = &PlacedPod> {
        self.nodes[node].pods.iter().filter_map(|&slot| self.pod(slot))
    }

    pub(crate) fn slot(&self, name: &str) -> Option<NodeSlot> {
        self.node_slots.get(name).copied()
    }

    /// Whether a pod on any node uses the claim `namespace/name`.
    pub(crate) fn uses_claim(&self, key: &str) -> bool {
        self.claim_users.contains_key(key)
    }

    pub(crate) fn nodes_with_image(&self, image: &str) -> &[(NodeSlot, i64)] {
        self.image_nodes.get(image).map_or(&[], Vec::as_slice)
    }

    fn place(&mut self, info: Arc<PodInfo>, node: &str, assumed: bool) {
        self.clear_nomination(&info.key);
        let key = info.key.clone();
        let slot = self.occupy(info, node, assumed);
        self.pod_slots.insert(key, slot);
    }

    fn slot_of(&mut self, name: &str) -> NodeSlot {
        if let Some(&slot) = self.node_slots.get(name) {
            return slot;
        }
        let slot = self.free_nodes.pop().unwrap_or(self.nodes.len());
        if slot == self.nodes.len() {
            self.nodes.push(Node::default());
            self.allocatable.push(Amounts::default());
            self.requested.push(Amounts::default());
            self.score_requested.push(Amounts::default());
            self.balances.push(0);
            self.totals.push(Default::default());
        }
        name.clone_into(&mut self.nodes[slot].name);
        self.node_slots.insert(name.to_owned(), slot);
        slot
    }

    fn release_if_unused(&mut self, slot: NodeSlot) {
        if self.nodes[slot].info.is_some() || !self.nodes[slot].pods.is_empty() {
            return;
        }
        let node = std::mem::take(&mut self.nodes[slot]);
        self.allocatable[slot] = Amounts::default();
        self.requested[slot] = Amounts::default();
        self.score_requested[slot] = Amounts::default();
        self.node_slots.remove(&node.name);
        self.free_nodes.push(slot);
    }

    fn forget_labels(&mut self, node: &NodeInfo) {
        for key in node.labels.keys() {
            if count_down(&mut self.label_nodes, key) {
                self.topologies.remove(key);
            }
        }
    }

    fn forget_images(&mut self, slot: NodeSlot) {
        let Some(info) = &self.nodes[slot].info else {
            return;
        };
        for image in info.images.keys() {
            if let Some(nodes) = self.image_nodes.get_mut(image)
                && let Ok(index) = nodes.binary_search_by_key(&slot, |(other, _)| *other)
            {
                nodes.remove(index);
                if nodes.is_empty() {
                    self.image_nodes.remove(image);
                }
            }
        }
    }
}
