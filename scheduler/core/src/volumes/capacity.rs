//! Where a CSI driver has room for a new volume. Source: `hasEnoughCapacity` in
//! `volumebinding/binder.go` (1.36).

use super::{Claim, Class, Volumes};
use k8s_openapi::api::storage::v1::CSIStorageCapacity;
use kuberules::selector::{Labels, Selector};

/// The largest volume of a class that can be created for some nodes.
#[derive(Debug, Clone)]
pub struct Capacity {
    class: String,
    nodes: Selector,
    bytes: i64,
}

impl Capacity {
    /// Returns `None` if the object offers nothing to any node.
    pub fn new(object: &CSIStorageCapacity) -> Option<Self> {
        let size = object.maximum_volume_size.as_ref().or(object.capacity.as_ref())?;
        Some(Self {
            class: object.storage_class_name.clone(),
            nodes: Selector::from_label_selector(object.node_topology.as_ref()?),
            bytes: quantity::whole(&size.0),
        })
    }
}

impl Volumes {
    pub(super) fn has_room(&self, claim: &Claim, class: &Class, node: &Labels) -> bool {
        self.reports_capacity.get(&class.provisioner) != Some(&true)
            || self
                .capacities
                .values()
                .any(|room| room.bytes >= claim.size && room.class == claim.class && room.nodes.matches(node))
    }
}
