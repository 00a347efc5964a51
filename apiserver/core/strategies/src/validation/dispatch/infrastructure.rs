//! Selects the validation of the kinds that are neither workloads nor API extensions.

use apiserver_objects_core::field_error::ErrorList;
use jsontree::Value;
use kubeview::View;
use kubeview::discovery_v1::EndpointSlice;
use kubeview::networking_v1::{IPAddressSpec, IngressClassSpec};
use kubeview::node_v1::RuntimeClass;
use kubeview::resource_v1::{ResourceClaim, ResourceClaimTemplate};
use kubeview::storage_v1::{CSIStorageCapacity, VolumeAttachment};

use super::super::{
    certificates, check, cluster, config, csi, devices, endpoints, event, flow_control, limit_range,
    networking, node, quota, rbac, scheduling, service, storage,
};
use super::{finalizers, immutable, immutable_in_spec, with_current_defaults};

const CERTIFICATES: &str = "certificates.k8s.io";
const EVENTS: &str = "events.k8s.io";
const DEVICES: &str = "resource.k8s.io";
const NETWORKING: &str = "networking.k8s.io";
const RBAC: &str = "rbac.authorization.k8s.io";
const STORAGE: &str = "storage.k8s.io";

pub(in super::super) fn create(group: &str, plural: &str, object: &Value) -> ErrorList {
    let mut errors = common(group, plural, object);
    errors.extend(match (group, plural) {
        ("", "namespaces") => cluster::namespace(object),
        (CERTIFICATES, _) => certificates::request(object),
        (DEVICES, "resourceclaims") => devices::claim(object),
        (EVENTS, _) => event::create(object),
        (NETWORKING, "ingresses") => networking::ingress_create(object).into_iter().collect::<Vec<_>>(),
        (NETWORKING, "servicecidrs") => networking::service_cidr(object),
        _ => ErrorList::new(),
    });
    errors
}

/// Runs the validation that applies to both creates and updates.
fn common(group: &str, plural: &str, object: &Value) -> ErrorList {
    let mut errors = finalizer_names(group, plural, object);
    errors.extend(match (group, plural) {
        ("", "namespaces") => cluster::disabled_parts(object).into_iter().collect::<Vec<_>>(),
        ("", "configmaps") => config::config_map(object),
        ("", "secrets") => config::secret(object),
        ("", "persistentvolumes") => storage::volume(object),
        ("", "persistentvolumeclaims") => storage::claim(object),
        ("", "services") => service::service(object),
        ("", "endpoints") => endpoints::endpoints(object),
        ("", "nodes") => node::node(object),
        ("" | EVENTS, "events") => event::event(group, object),
        ("", "resourcequotas") => quota::quota(object),
        ("", "limitranges") => limit_range::limit_range(object),
        (DEVICES, "deviceclasses") => devices::class(object),
        (DEVICES, "resourceclaimtemplates") => devices::template(object),
        (DEVICES, "resourceslices") => devices::slice(object),
        (STORAGE, "storageclasses") => storage::class(object),
        (STORAGE, "csidrivers") => csi::driver(object),
        (STORAGE, "csinodes") => csi::node(object),
        (STORAGE, "csistoragecapacities") => csi::capacity(object),
        (STORAGE, "volumeattachments") => csi::attachment(object),
        (STORAGE, "volumeattributesclasses") => csi::attributes_class(object),
        ("coordination.k8s.io", "leases") => cluster::lease(object),
        ("discovery.k8s.io", "endpointslices") => endpoints::slice(object),
        ("scheduling.k8s.io", "priorityclasses") => scheduling::priority_class(object),
        (NETWORKING, "ingresses") => networking::ingress(object),
        (NETWORKING, "ingressclasses") => networking::ingress_class(object),
        (NETWORKING, "ipaddresses") => networking::ip_address(object),
        (NETWORKING, "networkpolicies") => networking::network_policy(object),
        (RBAC, "roles") => rbac::role(object, true),
        (RBAC, "clusterroles") => rbac::role(object, false),
        (RBAC, "rolebindings") => rbac::binding(object, true),
        (RBAC, "clusterrolebindings") => rbac::binding(object, false),
        (flow_control::GROUP, "flowschemas") => flow_control::schema(object),
        (flow_control::GROUP, "prioritylevelconfigurations") => flow_control::level(object),
        ("node.k8s.io", "runtimeclasses") => scheduling::runtime_class(object),
        _ => ErrorList::new(),
    });
    errors
}

pub(in super::super) fn update(group: &str, plural: &str, new: &Value, old: &Value) -> ErrorList {
    with_current_defaults(group, plural, old, |old| {
        let mut errors = changes(group, plural, new, old);
        errors.extend(check::ratchet(new, old, |object| common(group, plural, object)));
        // Upstream doesn't check unchanged endpoints, even against a changed address type.
        if plural == "endpointslices"
            && !errors.is_empty()
            && !check::changed(
                EndpointSlice::new(new),
                EndpointSlice::new(old),
                EndpointSlice::ENDPOINTS,
            )
        {
            errors.retain(|error| !error.field.as_str().starts_with("endpoints"));
        }
        errors
    })
}

/// Checks that an update only changes what it may.
fn changes(group: &str, plural: &str, new: &Value, old: &Value) -> ErrorList {
    match (group, plural) {
        ("", "configmaps") => config::config_map_update(new, old),
        ("", "secrets") => config::secret_update(new, old),
        ("", "persistentvolumes") => storage::volume_update(new, old),
        ("", "persistentvolumeclaims") => storage::claim_update(new, old),
        ("", "services") => service::update(new, old),
        ("", "nodes") => node::update(new, old),
        ("", "resourcequotas") => quota::quota_update(new, old).into_iter().collect::<Vec<_>>(),
        ("discovery.k8s.io", "endpointslices") => immutable(new, old, &[EndpointSlice::ADDRESS_TYPE]),
        ("scheduling.k8s.io", "priorityclasses") => scheduling::priority_class_update(new, old),
        ("node.k8s.io", "runtimeclasses") => immutable(new, old, &[RuntimeClass::HANDLER]),
        (EVENTS, _) => event::update(new, old),
        (RBAC, "rolebindings" | "clusterrolebindings") => {
            rbac::binding_update(new, old).into_iter().collect::<Vec<_>>()
        }
        (DEVICES, "resourceclaims") => immutable(new, old, &[ResourceClaim::SPEC]),
        (DEVICES, "resourceclaimtemplates") => immutable(new, old, &[ResourceClaimTemplate::SPEC]),
        (DEVICES, "resourceslices") => devices::slice_update(new, old),
        (NETWORKING, "ingressclasses") => immutable_in_spec(new, old, &[IngressClassSpec::CONTROLLER]),
        (NETWORKING, "ipaddresses") => immutable_in_spec(new, old, &[IPAddressSpec::PARENT_REF]),
        (NETWORKING, "servicecidrs") => networking::service_cidr_update(new, old),
        (STORAGE, "csidrivers") => csi::driver_update(new, old),
        (STORAGE, "csinodes") => csi::node_update(new, old),
        (STORAGE, "csistoragecapacities") => immutable(
            new,
            old,
            &[
                CSIStorageCapacity::NODE_TOPOLOGY,
                CSIStorageCapacity::STORAGE_CLASS_NAME,
            ],
        ),
        (STORAGE, "storageclasses") => storage::class_update(new, old),
        (STORAGE, "volumeattachments") => immutable(new, old, &[VolumeAttachment::SPEC]),
        (STORAGE, "volumeattributesclasses") => csi::attributes_class_update(new, old),
        _ => ErrorList::new(),
    }
}

pub(in super::super) fn subresource(
    group: &str,
    plural: &str,
    subresource: &str,
    new: &Value,
    old: &Value,
) -> ErrorList {
    with_current_defaults(group, plural, old, |old| {
        let mut errors = match (group, plural) {
            (CERTIFICATES, _) => certificates::update(new, old, subresource),
            (DEVICES, "resourceclaims") => devices::claim_status_update(new, old),
            _ => ErrorList::new(),
        };
        errors.extend(check::ratchet(new, old, |object| {
            let mut errors = finalizer_names(group, plural, object);
            errors.extend(subresource_fields(group, plural, subresource, object));
            errors
        }));
        errors
    })
}

/// Validates the fields that a subresource writes.
fn subresource_fields(group: &str, plural: &str, subresource: &str, object: &Value) -> ErrorList {
    match (group, plural) {
        ("", "namespaces") if subresource == "finalize" => cluster::namespace_finalize(object),
        ("", "namespaces") => cluster::namespace_status(object).into_iter().collect::<Vec<_>>(),
        ("", "nodes") => node::status(object),
        ("", "persistentvolumeclaims") => storage::claim_status(object),
        ("", "resourcequotas") => quota::quota_status(object),
        ("", "services") => service::status(object),
        (CERTIFICATES, _) => certificates::status(object),
        (DEVICES, "resourceclaims") => devices::claim_status(object),
        (NETWORKING, "ingresses") => networking::ingress_status(object),
        (STORAGE, "volumeattachments") => csi::attachment_status(object),
        (flow_control::GROUP, _) => flow_control::status(object),
        _ => ErrorList::new(),
    }
}

fn finalizer_names(group: &str, plural: &str, object: &Value) -> ErrorList {
    match (group, plural) {
        // Upstream doesn't check the finalizer names of these kinds.
        (_, "leases" | "runtimeclasses") | ("", "events") => ErrorList::new(),
        _ => finalizers(object),
    }
}
