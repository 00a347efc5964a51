//! Drops the fields of features that upstream has removed, or whose feature gate is off by
//! default. An object that already has such a field keeps it. Follows `dropDisabledFields` in
//! `pkg/registry/*/*/strategy.go` (1.36).

use jsontree::Value;
use kubeview::coordination_v1::{Lease, LeaseSpec};
use kubeview::core_v1::{Node, NodeSpec, NodeStatus};
use kubeview::discovery_v1::{Endpoint, EndpointSlice};
use kubeview::resource_v1::{Device, DeviceAttribute, ResourceSlice};
use kubeview::storage_v1::{CSIDriver, CSIDriverSpec};
use kubeview::{Edit, Field, View};

use super::hooks::Resource;

/// `old` is `None` for a new object.
pub(super) fn drop_fields(resource: Resource<'_>, new: &mut Value, old: Option<&Value>) {
    match resource {
        ("", "nodes") => {
            let mut node = Node::edit(new);
            drop_unused(node.spec(), old.and_then(spec), &[NodeSpec::CONFIG_SOURCE]);
            if old.is_none() {
                node.status().remove(NodeStatus::CONFIG);
            }
        }
        ("coordination.k8s.io", "leases") => {
            let fields = [LeaseSpec::STRATEGY, LeaseSpec::PREFERRED_HOLDER];
            drop_unused(Lease::edit(new).spec(), old.and_then(spec), &fields);
        }
        ("storage.k8s.io", "csidrivers") => {
            let fields = [CSIDriverSpec::PREVENT_POD_SCHEDULING_IF_MISSING];
            drop_unused(CSIDriver::edit(new).spec(), old.and_then(spec), &fields);
        }
        ("discovery.k8s.io", "endpointslices") => {
            let before = old.map(EndpointSlice::new).unwrap_or_default().endpoints();
            if EndpointSlice::new(new).endpoints().as_slice() != before.as_slice() {
                for mut endpoint in EndpointSlice::edit(new).endpoints() {
                    endpoint.remove(Endpoint::DEPRECATED_TOPOLOGY);
                }
            }
        }
        ("resource.k8s.io", "resourceslices") => {
            devices(new, old.map(ResourceSlice::new).unwrap_or_default())
        }
        _ => {}
    }
}

fn spec(object: &Value) -> Option<&Value> {
    object.get("spec")
}

/// Removes each of `fields` that the struct `old` doesn't have.
fn drop_unused<V: View<'static>>(mut new: Edit<'_, V>, old: Option<&Value>, fields: &[Field<V>]) {
    for &field in fields {
        if old.is_none_or(|old| old[field.name()].is_null()) {
            new.remove(field);
        }
    }
}

/// Drops the fields of the gates `DRAListTypeAttributes` and `DRANodeAllocatableResources`.
fn devices(new: &mut Value, old: ResourceSlice<'_>) {
    let lists = [
        DeviceAttribute::BOOLS,
        DeviceAttribute::INTS,
        DeviceAttribute::STRINGS,
        DeviceAttribute::VERSIONS,
    ];
    let before = old.spec().devices();
    let had_mappings = before
        .iter()
        .any(|device| !device.node_allocatable_resource_mappings().is_empty());
    let mut attributes = before.iter().flat_map(|device| device.attributes().iter());
    let had_lists = attributes.any(|(_, attribute)| lists.iter().any(|&list| attribute.has(list)));
    for mut device in ResourceSlice::edit(new).spec().devices() {
        if !had_mappings {
            device.remove(Device::NODE_ALLOCATABLE_RESOURCE_MAPPINGS);
        }
        if !had_lists && let Some(Value::Object(attributes)) = device.raw_mut(Device::ATTRIBUTES) {
            for attribute in attributes.values_mut().filter_map(Value::as_object_mut) {
                attribute.retain(|name, _| lists.iter().all(|list| list.name() != name));
            }
        }
    }
}
