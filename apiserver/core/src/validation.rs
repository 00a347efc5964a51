//! Validates built-in objects before they are stored.
//!
//! Runs after defaulting and admission. Follows `pkg/apis/*/validation/validation.go` (1.36): the same fields, kinds
//! of error and texts. The shape (types, unknown fields) is checked earlier, by the schema.
//!
//! Upstream lets an existing object keep some values that newer checks reject; here, the updated object is validated as
//! a whole. The exception is the rules in `pod/platform.rs`: an update may keep existing violations of those.

mod admission_policy;
mod autoscaling;
mod batch;
mod certificates;
mod check;
mod cluster;
mod config;
mod crd;
mod csi;
mod devices;
mod endpoints;
mod extension;
mod flow_control;
mod networking;
mod pod;
mod policy;
mod rbac;
mod service;
mod storage;
#[cfg(test)]
mod tests;
mod warning;
mod workload;

use kubeview::apps_v1::{ControllerRevision, DeploymentSpec};
use kubeview::core_v1::PodTemplate;
use kubeview::discovery_v1::EndpointSlice;
use kubeview::networking_v1::{IPAddressSpec, IngressClassSpec};
use kubeview::node_v1::RuntimeClass;
use kubeview::resource_v1::{ResourceClaim, ResourceSliceSpec};
use kubeview::{Field, Object, View};
use serde_json::Value;

use crate::field_error::{ErrorList, FieldError, FieldPath};

const ADMISSION: &str = "admissionregistration.k8s.io";
const DEVICES: &str = "resource.k8s.io";
const EXTENSIONS: &str = "apiextensions.k8s.io";
const NETWORKING: &str = "networking.k8s.io";
const RBAC: &str = "rbac.authorization.k8s.io";
const STORAGE: &str = "storage.k8s.io";

/// Checks a new object of a built-in resource. [`crate::metadata::validate`] checks the metadata.
pub fn validate(group: &str, plural: &str, object: &Value) -> ErrorList {
    let mut errors = finalizers(group, plural, object);
    errors.extend(match (group, plural) {
        ("", "pods") => pod::create(object),
        ("batch", "jobs") => batch::job(object),
        ("batch", "cronjobs") => batch::cron_job_create(object),
        (NETWORKING, "ingresses") => networking::ingress_create(object),
        (EXTENSIONS, "customresourcedefinitions") => crd::create(object),
        ("certificates.k8s.io", "certificatesigningrequests") => certificates::request(object),
        (NETWORKING, "ipaddresses") => networking::ip_address(object),
        (NETWORKING, "servicecidrs") => networking::service_cidr(object),
        (STORAGE, "csidrivers") => csi::driver(object),
        (STORAGE, "csistoragecapacities") => csi::capacity(object),
        (STORAGE, "volumeattachments") => csi::attachment(object),
        (STORAGE, "volumeattributesclasses") => csi::attributes_class(object),
        _ => validate_common(group, plural, object),
    });
    errors.extend(pod::platform(group, plural, object, None));
    errors
}

/// Runs the validation that applies to both creates and updates.
fn validate_common(group: &str, plural: &str, object: &Value) -> ErrorList {
    match (group, plural) {
        ("", "podtemplates") => {
            let template = check::tree_of(PodTemplate::new(object).template());
            pod::template(template, &FieldPath::new("template"))
        }
        ("", "configmaps") => config::config_map(object),
        ("", "secrets") => config::secret(object),
        ("", "replicationcontrollers") => workload::replication_controller(object),
        ("", "persistentvolumes") => storage::volume(object),
        ("", "persistentvolumeclaims") => storage::claim(object),
        ("", "services") => service::service(object),
        ("", "endpoints") => endpoints::endpoints(object),
        ("", "namespaces") => cluster::namespace(object),
        ("", "nodes") => cluster::node(object),
        ("" | "events.k8s.io", "events") => cluster::event(object),
        ("", "resourcequotas") => policy::quota(object),
        ("", "limitranges") => policy::limit_range(object),
        ("apps", "deployments") => workload::deployment(object),
        ("apps", "replicasets") => workload::replica_set(object),
        ("apps", "daemonsets") => workload::daemon_set(object),
        ("apps", "statefulsets") => workload::stateful_set(object),
        ("apps", "controllerrevisions") => workload::controller_revision(object),
        (DEVICES, "deviceclasses") => devices::class(object),
        (DEVICES, "resourceclaims") => devices::claim(object),
        (DEVICES, "resourceclaimtemplates") => devices::template(object),
        (DEVICES, "resourceslices") => devices::slice(object),
        (STORAGE, "storageclasses") => storage::class(object),
        (STORAGE, "csinodes") => csi::node(object),
        ("coordination.k8s.io", "leases") => cluster::lease(object),
        ("discovery.k8s.io", "endpointslices") => endpoints::slice(object),
        ("policy", "poddisruptionbudgets") => policy::disruption_budget(object),
        ("scheduling.k8s.io", "priorityclasses") => policy::priority_class(object),
        ("autoscaling", "horizontalpodautoscalers") => autoscaling::autoscaler(object),
        (NETWORKING, "ingresses") => networking::ingress(object),
        (NETWORKING, "ingressclasses") => networking::ingress_class(object),
        (NETWORKING, "networkpolicies") => networking::network_policy(object),
        (RBAC, "roles") => rbac::role(object, true),
        (RBAC, "clusterroles") => rbac::role(object, false),
        (RBAC, "rolebindings") => rbac::binding(object, true),
        (RBAC, "clusterrolebindings") => rbac::binding(object, false),
        (ADMISSION, "mutatingwebhookconfigurations" | "validatingwebhookconfigurations") => {
            extension::webhooks(object)
        }
        (ADMISSION, "validatingadmissionpolicies") => admission_policy::validating(object),
        (ADMISSION, "mutatingadmissionpolicies") => admission_policy::mutating(object),
        (ADMISSION, "validatingadmissionpolicybindings") => admission_policy::binding(object, true),
        (ADMISSION, "mutatingadmissionpolicybindings") => admission_policy::binding(object, false),
        (flow_control::GROUP, "flowschemas") => flow_control::schema(object),
        (flow_control::GROUP, "prioritylevelconfigurations") => flow_control::level(object),
        ("node.k8s.io", "runtimeclasses") => extension::runtime_class(object),
        (EXTENSIONS, "customresourcedefinitions") => crd::validate(object),
        ("apiregistration.k8s.io", "apiservices") => crd::api_service(object),
        _ => ErrorList::new(),
    }
}

/// Checks a changed object against the old one.
pub fn validate_update(group: &str, plural: &str, new: &Value, old: &Value) -> ErrorList {
    let mut errors = finalizers(group, plural, new);
    errors.extend(match (group, plural) {
        ("", "pods") => pod::update(new, old),
        ("", "configmaps") => config::config_map_update(new, old),
        ("", "secrets") => config::secret_update(new, old),
        ("", "persistentvolumes") => storage::volume_update(new, old),
        ("", "persistentvolumeclaims") => storage::claim_update(new, old),
        ("", "services") => service::update(new, old),
        ("", "nodes") => cluster::node_update(new, old),
        ("", "resourcequotas") => policy::quota_update(new, old).into_iter().collect(),
        ("apps", "deployments" | "replicasets" | "daemonsets") => {
            immutable_in_spec(new, old, &[DeploymentSpec::SELECTOR])
        }
        ("apps", "statefulsets") => workload::stateful_set_update(new, old),
        ("apps", "controllerrevisions") => immutable(new, old, &[ControllerRevision::DATA]),
        ("batch", "jobs") => batch::job_update(new, old),
        ("batch", "cronjobs") => batch::cron_job_update(new, old),
        ("discovery.k8s.io", "endpointslices") => immutable(new, old, &[EndpointSlice::ADDRESS_TYPE]),
        ("certificates.k8s.io", "certificatesigningrequests") => certificates::update(new, old),
        ("scheduling.k8s.io", "priorityclasses") => policy::priority_class_update(new, old),
        (EXTENSIONS, "customresourcedefinitions") => crd::update(new, old),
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
    errors.extend(validate_common(group, plural, new));
    errors.extend(pod::platform(group, plural, new, Some(old)));
    errors
}

/// Checks an update of a subresource.
pub fn validate_subresource_update(
    group: &str,
    plural: &str,
    subresource: &str,
    new: &Value,
    old: &Value,
) -> ErrorList {
    match (group, plural, subresource) {
        ("", "pods", "status") => pod::status(new, old),
        ("", "pods", "ephemeralcontainers") => {
            let mut errors = pod::ephemeral_containers(new, old);
            errors.extend(pod::platform(group, plural, new, Some(old)));
            errors
        }
        ("", "pods", "resize") => pod::resize(new, old),
        ("", "replicationcontrollers", "status") | ("apps", _, "status") => workload::status(new, old),
        ("batch", "jobs", "status") => batch::job_status(new),
        (flow_control::GROUP, _, "status") => flow_control::status(new),
        ("", "services", "status") => service::status(new),
        ("", "namespaces", "status") => cluster::namespace_status(new).into_iter().collect(),
        ("", "namespaces", "finalize") => cluster::namespace(new),
        ("", "nodes", "status") => {
            let mut errors = cluster::node_update(new, old);
            errors.extend(cluster::node(new));
            errors
        }
        ("", "resourcequotas", "status") => policy::quota_status(new),
        (DEVICES, "resourceclaims", "status") => devices::claim_status(new, old),
        ("policy", "poddisruptionbudgets", "status") => policy::disruption_budget_status(new),
        ("certificates.k8s.io", "certificatesigningrequests", "approval") => certificates::approval(new, old),
        ("certificates.k8s.io", "certificatesigningrequests", _) => certificates::update(new, old),
        _ => ErrorList::new(),
    }
}

/// Returns the messages for `Warning` headers about a created or updated object.
pub fn warnings(group: &str, plural: &str, new: &Value, old: Option<&Value>) -> Vec<String> {
    warning::for_object(group, plural, new, old)
}

/// Checks that top-level `fields` are unchanged.
fn immutable<'a, V: View<'a>>(new: &'a Value, old: &'a Value, fields: &[Field<V>]) -> ErrorList {
    check::immutable(V::new(new), V::new(old), fields, &FieldPath::default())
}

/// Checks that `fields` of the spec are unchanged.
fn immutable_in_spec<'a, V: View<'a>>(new: &'a Value, old: &'a Value, fields: &[Field<V>]) -> ErrorList {
    let [new, old] = [new, old].map(|object| V::read(object.get("spec")));
    check::immutable(new, old, fields, &FieldPath::new("spec"))
}

fn finalizers(group: &str, plural: &str, object: &Value) -> ErrorList {
    // Upstream doesn't check the finalizer names of these kinds.
    if matches!(group, EXTENSIONS | "apiregistration.k8s.io" | ADMISSION)
        || matches!(plural, "leases" | "runtimeclasses" | "poddisruptionbudgets")
        || (group, plural) == ("", "events")
    {
        return ErrorList::new();
    }
    let names = Object::new(object).metadata().finalizers();
    check::each(names, &FieldPath::new("metadata.finalizers"), finalizer)
}

/// Checks that a finalizer is a standard one or has a domain prefix (`validateKubeFinalizerName`).
fn finalizer(name: &str, path: &FieldPath) -> Option<FieldError> {
    let is_valid = name.contains('/') || matches!(name, "kubernetes" | "orphan" | "foregroundDeletion");
    let why = "name is neither a standard finalizer name nor is it fully qualified";
    (!is_valid).then(|| FieldError::invalid(path, name, why))
}
