//! Selects the validation of the kinds that are neither workloads nor API extensions.

use kubeview::discovery_v1::EndpointSlice;
use kubeview::networking_v1::{IPAddressSpec, IngressClassSpec};
use kubeview::node_v1::RuntimeClass;
use kubeview::resource_v1::{ResourceClaim, ResourceSliceSpec};
use serde_json::Value;

use super::super::{
    certificates, cluster, config, csi, devices, endpoints, flow_control, limit_range, networking, quota,
    rbac, scheduling, service, storage,
};
use super::{finalizers, immutable, immutable_in_spec};
use crate::field_error::ErrorList;

const DEVICES: &str = "resource.k8s.io";
const NETWORKING: &str = "networking.k8s.io";
const RBAC: &str = "rbac.authorization.k8s.io";
const STORAGE: &str = "storage.k8s.io";

pub(in super::super) fn create(group: &str, plural: &str, object: &Value) -> ErrorList {
    let mut errors = finalizer_names(group, plural, object);
    errors.extend(match (group, plural) {
        (NETWORKING, "ingresses") => networking::ingress_create(object),
        ("certificates.k8s.io", "certificatesigningrequests") => certificates::request(object),
        (NETWORKING, "ipaddresses") => networking::ip_address(object),
        (NETWORKING, "servicecidrs") => networking::service_cidr(object),
        (STORAGE, "csidrivers") => csi::driver(object),
        (STORAGE, "csistoragecapacities") => csi::capacity(object),
        (STORAGE, "volumeattachments") => csi::attachment(object),
        (STORAGE, "volumeattributesclasses") => csi::attributes_class(object),
        _ => common(group, plural, object),
    });
    errors
}

/// Runs the validation that applies to both creates and updates.
fn common(group: &str, plural: &str, object: &Value) -> ErrorList {
    match (group, plural) {
        ("", "configmaps") => config::config_map(object),
        ("", "secrets") => config::secret(object),
        ("", "persistentvolumes") => storage::volume(object),
        ("", "persistentvolumeclaims") => storage::claim(object),
        ("", "services") => service::service(object),
        ("", "endpoints") => endpoints::endpoints(object),
        ("", "namespaces") => cluster::namespace(object),
        ("", "nodes") => cluster::node(object),
        ("" | "events.k8s.io", "events") => cluster::event(object),
        ("", "resourcequotas") => quota::quota(object),
        ("", "limitranges") => limit_range::limit_range(object),
        (DEVICES, "deviceclasses") => devices::class(object),
        (DEVICES, "resourceclaims") => devices::claim(object),
        (DEVICES, "resourceclaimtemplates") => devices::template(object),
        (DEVICES, "resourceslices") => devices::slice(object),
        (STORAGE, "storageclasses") => storage::class(object),
        (STORAGE, "csinodes") => csi::node(object),
        ("coordination.k8s.io", "leases") => cluster::lease(object),
        ("discovery.k8s.io", "endpointslices") => endpoints::slice(object),
        ("scheduling.k8s.io", "priorityclasses") => scheduling::priority_class(object),
        (NETWORKING, "ingresses") => networking::ingress(object),
        (NETWORKING, "ingressclasses") => networking::ingress_class(object),
        (NETWORKING, "networkpolicies") => networking::network_policy(object),
        (RBAC, "roles") => rbac::role(object, true),
        (RBAC, "clusterroles") => rbac::role(object, false),
        (RBAC, "rolebindings") => rbac::binding(object, true),
        (RBAC, "clusterrolebindings") => rbac::binding(object, false),
        (flow_control::GROUP, "flowschemas") => flow_control::schema(object),
        (flow_control::GROUP, "prioritylevelconfigurations") => flow_control::level(object),
        ("node.k8s.io", "runtimeclasses") => scheduling::runtime_class(object),
        _ => ErrorList::new(),
    }
}

pub(in super::super) fn update(group: &str, plural: &str, new: &Value, old: &Value) -> ErrorList {
    let mut errors = finalizer_names(group, plural, new);
    errors.extend(match (group, plural) {
        ("", "configmaps") => config::config_map_update(new, old),
        ("", "secrets") => config::secret_update(new, old),
        ("", "persistentvolumes") => storage::volume_update(new, old),
        ("", "persistentvolumeclaims") => storage::claim_update(new, old),
        ("", "services") => service::update(new, old),
        ("", "nodes") => cluster::node_update(new, old),
        ("", "resourcequotas") => quota::quota_update(new, old).into_iter().collect(),
        ("discovery.k8s.io", "endpointslices") => immutable(new, old, &[EndpointSlice::ADDRESS_TYPE]),
        ("certificates.k8s.io", "certificatesigningrequests") => certificates::update(new, old),
        ("scheduling.k8s.io", "priorityclasses") => scheduling::priority_class_update(new, old),
        (RBAC, "rolebindings" | "clusterrolebindings") => {
            rbac::binding_update(new, old).into_iter().collect()
        }
        (NETWORKING, "ingressclasses") => immutable_in_spec(new, old, &[IngressClassSpec::CONTROLLER]),
        ("node.k8s.io", "runtimeclasses") => immutable(new, old, &[RuntimeClass::HANDLER]),
        (STORAGE, "csidrivers") => csi::driver_update(new, old),
        (STORAGE, "volumeattachments") | (DEVICES, "resourceclaims" | "resourceclaimtemplates") => {
            immutable(new, old, &[ResourceClaim::SPEC])
        }
        (DEVICES, "resourceslices") => immutable_in_spec(
            new,
            old,
            &[ResourceSliceSpec::DRIVER, ResourceSliceSpec::NODE_NAME],
        ),
        (NETWORKING, "servicecidrs") => networking::service_cidr_update(new, old),
        (NETWORKING, "ipaddresses") => immutable_in_spec(new, old, &[IPAddressSpec::PARENT_REF]),
        (STORAGE, "storageclasses") => storage::class_update(new, old),
        _ => ErrorList::new(),
    });
    errors.extend(common(group, plural, new));
    errors
}

pub(in super::super) fn subresource(
    group: &str,
    plural: &str,
    subresource: &str,
    new: &Value,
    old: &Value,
) -> ErrorList {
    match (group, plural, subresource) {
        (flow_control::GROUP, _, "status") => flow_control::status(new),
        ("", "services", "status") => service::status(new),
        ("", "namespaces", "status") => cluster::namespace_status(new).into_iter().collect(),
        ("", "namespaces", "finalize") => cluster::namespace(new),
        ("", "nodes", "status") => {
            let mut errors = cluster::node_update(new, old);
            errors.extend(cluster::node(new));
            errors
        }
        ("", "resourcequotas", "status") => quota::quota_status(new),
        (DEVICES, "resourceclaims", "status") => devices::claim_status(new, old),
        ("certificates.k8s.io", "certificatesigningrequests", "approval") => certificates::approval(new, old),
        ("certificates.k8s.io", "certificatesigningrequests", _) => certificates::update(new, old),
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
