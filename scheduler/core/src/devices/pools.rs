//! Pools of devices, as drivers publish them in ResourceSlices.
//!
//! A driver that changes a pool publishes all its slices with a higher generation, and says how many there
//! are. So a pool is usable only when all slices of its newest generation have been seen. Follows
//! `structured/internal/stable/pools_stable.go` (1.36).

use k8s_openapi::api::core::v1::NodeSelector;
use k8s_openapi::api::resource::v1::{Device, ResourceSlice};
use kuberules::node_affinity::NodeTerms;
use kuberules::selector::Labels;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PoolId {
    pub(super) driver: String,
    pub(super) pool: String,
}

impl PoolId {
    pub(super) fn new(driver: &str, pool: &str) -> Self {
        Self {
            driver: driver.to_owned(),
            pool: pool.to_owned(),
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Pools {
    /// The slices of each pool by name, of all generations.
    pools: BTreeMap<PoolId, BTreeMap<String, Slice>>,
    pool_of: BTreeMap<String, PoolId>,
    /// For each node, how many node-local slices each pool has on it.
    by_node: BTreeMap<String, BTreeMap<PoolId, usize>>,
    /// For each pool, the number of its slices that aren't local to a single node.
    elsewhere: BTreeMap<PoolId, usize>,
}

#[derive(Debug)]
pub(super) struct Slice {
    pub(super) object: Arc<ResourceSlice>,
    scope: NodeScope,
    /// The nodes that can access each device, if the slice uses `perDeviceNodeSelection`.
    device_scopes: Vec<NodeScope>,
}

#[derive(Debug)]
enum NodeScope {
    Node(String),
    Nodes(NodeTerms),
    Everywhere,
    Nowhere,
}

impl NodeScope {
    fn new(name: Option<&String>, selector: Option<&NodeSelector>, everywhere: Option<bool>) -> Self {
        match (name.filter(|name| !name.is_empty()), selector, everywhere) {
            (Some(name), ..) => Self::Node(name.clone()),
            (None, _, Some(true)) => Self::Everywhere,
            (None, Some(selector), _) => Self::Nodes(NodeTerms::compile(&selector.node_selector_terms)),
            (None, None, _) => Self::Nowhere,
        }
    }

    fn reaches(&self, node: &str, labels: &Labels) -> bool {
        match self {
            Self::Node(name) => name == node,
            Self::Nodes(terms) => terms.matches(node, labels),
            Self::Everywhere => true,
            Self::Nowhere => false,
        }
    }
}

impl Slice {
    fn new(object: Arc<ResourceSlice>) -> Self {
        let spec = &object.spec;
        let scope = NodeScope::new(
            spec.node_name.as_ref(),
            spec.node_selector.as_ref(),
            spec.all_nodes,
        );
        let by_device = spec.per_device_node_selection == Some(true);
        let devices = spec.devices.iter().flatten().filter(|_| by_device);
        let device_scopes = devices.map(|device| {
            NodeScope::new(
                device.node_name.as_ref(),
                device.node_selector.as_ref(),
                device.all_nodes,
            )
        });
        Self {
            device_scopes: device_scopes.collect(),
            scope,
            object,
        }
    }

    pub(super) fn devices(&self) -> &[Device] {
        self.object.spec.devices.as_deref().unwrap_or_default()
    }

    fn reaches(&self, index: usize, node: &str, labels: &Labels) -> bool {
        self.device_scopes
            .get(index)
            .unwrap_or(&self.scope)
            .reaches(node, labels)
    }
}

/// A device that is accessible from the node being searched.
#[derive(Debug, Clone, Copy)]
pub(super) struct Candidate<'a> {
    pub(super) pool: &'a PoolId,
    /// The name of the device's slice, and the device's index in it.
    pub(super) at: (&'a str, usize),
    pub(super) slice: &'a Slice,
    pub(super) device: &'a Device,
}

/// The devices of a pool that are accessible from one node.
#[derive(Debug)]
pub(super) struct NodePool<'a> {
    pub(super) id: &'a PoolId,
    pub(super) state: PoolState,
    pub(super) devices: Vec<Candidate<'a>>,
    /// All slices of the newest generation, including those for other nodes.
    pub(super) slices: Vec<&'a Slice>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PoolState {
    Complete,
    /// The driver hasn't published all slices of the newest generation yet.
    Incomplete,
    /// Two devices or two counter sets have the same name, or a device consumes a counter that isn't defined.
    Invalid,
}

impl Pools {
    pub(super) fn set(&mut self, name: &str, object: Option<Arc<ResourceSlice>>) {
        if let Some(id) = self.pool_of.remove(name) {
            let slices = self.pools.get_mut(&id);
            let old = slices.and_then(|slices| slices.remove(name));
            if self.pools.get(&id).is_some_and(BTreeMap::is_empty) {
                self.pools.remove(&id);
            }
            if let Some(old) = old {
                self.count(&id, &old.scope, false);
            }
        }
        let Some(object) = object else {
            return;
        };
        let id = PoolId::new(&object.spec.driver, &object.spec.pool.name);
        let slice = Slice::new(object);
        self.count(&id, &slice.scope, true);
        self.pool_of.insert(name.to_owned(), id.clone());
        self.pools.entry(id).or_default().insert(name.to_owned(), slice);
    }

    fn count(&mut self, id: &PoolId, scope: &NodeScope, more: bool) {
        let (counts, node) = match scope {
            NodeScope::Node(node) => (self.by_node.entry(node.clone()).or_default(), Some(node)),
            _ => (&mut self.elsewhere, None),
        };
        let count = counts.entry(id.clone()).or_default();
        *count = if more { *count + 1 } else { count.saturating_sub(1) };
        if *count == 0 {
            counts.remove(id);
            if let Some(node) = node.filter(|_| counts.is_empty()) {
                self.by_node.remove(node);
            }
        }
    }

    /// Every slice by name.
    pub(super) fn slices(&self) -> impl Iterator<Item = (&String, &Slice)> {
        self.pools.values().flatten()
    }

    /// The pools with devices for a node. Those with binding conditions come last: pods wait for them.
    pub(super) fn for_node(&self, node: &str, labels: &Labels) -> Vec<NodePool<'_>> {
        let own = self.by_node.get(node).into_iter().flat_map(BTreeMap::keys);
        let ids: BTreeSet<&PoolId> = own.chain(self.elsewhere.keys()).collect();
        let pools = ids.into_iter().filter_map(|id| self.pools.get_key_value(id));
        let mut pools: Vec<_> = pools
            .filter_map(|(id, slices)| pool_for(id, slices, node, labels))
            .collect();
        pools.sort_by_cached_key(|pool| {
            pool.devices
                .iter()
                .any(|candidate| candidate.device.binding_conditions.is_some())
        });
        pools
    }
}

/// The pool as seen from one node, or `None` if the node can access none of its devices.
fn pool_for<'a>(
    id: &'a PoolId,
    slices: &'a BTreeMap<String, Slice>,
    node: &str,
    labels: &Labels,
) -> Option<NodePool<'a>> {
    let generation = |slice: &Slice| slice.object.spec.pool.generation;
    let newest = slices.values().map(generation).max()?;
    let current = || {
        slices
            .iter()
            .filter(move |(_, slice)| generation(slice) == newest)
    };
    let devices: Vec<Candidate<'_>> = current()
        .flat_map(|(name, slice)| {
            let devices = slice.devices().iter().enumerate();
            devices.map(move |(index, device)| Candidate {
                pool: id,
                at: (name, index),
                slice,
                device,
            })
        })
        .filter(|candidate| candidate.slice.reaches(candidate.at.1, node, labels))
        .collect();
    if devices.is_empty() {
        return None;
    }
    let slices: Vec<&Slice> = current().map(|(_, slice)| slice).collect();
    let wanted = slices[0].object.spec.pool.resource_slice_count;
    let is_complete = i64::try_from(slices.len()).is_ok_and(|count| count == wanted);
    let names: BTreeSet<&str> = devices
        .iter()
        .map(|candidate| candidate.device.name.as_str())
        .collect();
    let state = if !is_complete {
        PoolState::Incomplete
    } else if names.len() < devices.len() || !has_all_counters(&slices) {
        PoolState::Invalid
    } else {
        PoolState::Complete
    };
    Some(NodePool {
        id,
        state,
        devices,
        slices,
    })
}

fn has_all_counters(slices: &[&Slice]) -> bool {
    let sets = slices
        .iter()
        .flat_map(|slice| slice.object.spec.shared_counters.iter().flatten());
    let mut known = BTreeMap::new();
    for set in sets {
        if known.insert(set.name.as_str(), &set.counters).is_some() {
            return false;
        }
    }
    let devices = slices.iter().flat_map(|slice| slice.devices());
    let mut used = devices.flat_map(|device| device.consumes_counters.iter().flatten());
    used.all(|used| {
        let counters = known.get(used.counter_set.as_str());
        counters.is_some_and(|counters| used.counters.keys().all(|name| counters.contains_key(name)))
    })
}
