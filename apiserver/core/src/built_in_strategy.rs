//! The strategies of the built-in resources, defined by per-resource flags and hooks.

mod hooks;
mod service;

use std::sync::Arc;

use kubeschema::ObjectRef;
use kubeview::meta_v1::ObjectMeta;
use kubeview::{Object, View};
use serde_json::Value;

use self::hooks::{Prepare, PrepareUpdate};
use crate::field_error::ErrorList;
use crate::strategy::{DefaultPropagation, DeleteStyle, Strategy, count_generation, first_generation};
use crate::{defaults, names, tree, validation, zero_values};

/// The format that a resource requires for object names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NameForm {
    Subdomain,
    Label,
    PathSegment,
    Ip,
}

/// The properties of a built-in resource.
#[derive(Clone)]
struct BuiltIn {
    group: String,
    plural: String,
    /// The schema of the first served version. Kinds with a generation have no other.
    schema: Option<ObjectRef<'static>>,
    name_form: NameForm,
    /// Whether only the status subresource may write `status`. It is then cleared on create and preserved on update.
    status: bool,
    /// Whether the server maintains `metadata.generation`.
    generation: bool,
    create_on_update: bool,
    unconditional_update: bool,
    delete_style: DeleteStyle,
    propagation: DefaultPropagation,
    prepare_create: Prepare,
    prepare_update: PrepareUpdate,
}

/// The strategy of a built-in resource.
pub fn built_in(group: &str, plural: &str) -> Arc<dyn Strategy> {
    let (prepare_create, prepare_update) = hooks::for_resource(group, plural);
    Arc::new(BuiltIn {
        group: group.to_owned(),
        plural: plural.to_owned(),
        schema: schema(group, plural),
        name_form: name_form(group, plural),
        status: has_status(group, plural),
        generation: counts_generation(group, plural),
        create_on_update: creates_on_update(group, plural),
        unconditional_update: !needs_version(group, plural),
        delete_style: match (group, plural) {
            ("", "pods") => DeleteStyle::Pod,
            ("", "namespaces") => DeleteStyle::Namespace,
            _ => DeleteStyle::Immediate,
        },
        propagation: match (group, plural) {
            ("", "replicationcontrollers") | ("batch", "jobs") => DefaultPropagation::Orphan,
            _ => DefaultPropagation::Background,
        },
        prepare_create,
        prepare_update,
    })
}

const ADMISSION: &str = "admissionregistration.k8s.io";
const RBAC: &str = "rbac.authorization.k8s.io";

fn schema(group: &str, plural: &str) -> Option<ObjectRef<'static>> {
    let mut resources = kubeschema::discovery().resources();
    let (_, version, resource) =
        resources.find(|(known, _, found)| *known == group && found.name == plural)?;
    kubeschema::schema_for(group, version, &resource.kind)?.object()
}

fn name_form(group: &str, plural: &str) -> NameForm {
    match (group, plural) {
        // A StatefulSet's name must be a DNS label, because it is the prefix of its pods' host names.
        ("", "namespaces" | "services") | ("apps", "statefulsets") => NameForm::Label,
        ("networking.k8s.io", "ipaddresses") => NameForm::Ip,
        ("apiregistration.k8s.io", "apiservices") | (RBAC, _) => NameForm::PathSegment,
        _ => NameForm::Subdomain,
    }
}

/// Whether `status` is cleared on create. Nodes aren't listed, because agents register them with a status; updates of a
/// Node still preserve it.
fn has_status(group: &str, plural: &str) -> bool {
    matches!(
        (group, plural),
        (
            "",
            "namespaces" | "persistentvolumeclaims" | "persistentvolumes" | "pods" | "replicationcontrollers"
        ) | ("", "resourcequotas" | "services")
            | (
                "apps",
                "daemonsets" | "deployments" | "replicasets" | "statefulsets"
            )
            | ("autoscaling", "horizontalpodautoscalers")
            | ("batch", "cronjobs" | "jobs")
            | ("policy", "poddisruptionbudgets")
            | ("networking.k8s.io", "ingresses" | "servicecidrs")
            | ("certificates.k8s.io", "certificatesigningrequests")
            | ("apiextensions.k8s.io", "customresourcedefinitions")
            | ("apiregistration.k8s.io", "apiservices")
            | ("flowcontrol.apiserver.k8s.io", _)
            | (ADMISSION, "validatingadmissionpolicies")
            | ("storage.k8s.io", "volumeattachments")
            | ("resource.k8s.io", "resourceclaims")
    )
}

fn counts_generation(group: &str, plural: &str) -> bool {
    matches!(
        (group, plural),
        ("", "pods" | "podtemplates" | "replicationcontrollers")
            | (ADMISSION, _)
            | (
                "apps",
                "daemonsets" | "deployments" | "replicasets" | "statefulsets"
            )
            | ("batch", "cronjobs" | "jobs")
            | ("policy", "poddisruptionbudgets")
            | (
                "networking.k8s.io",
                "ingresses" | "networkpolicies" | "ingressclasses"
            )
            | ("discovery.k8s.io", "endpointslices")
            | ("storage.k8s.io", "csidrivers")
            | ("apiextensions.k8s.io", "customresourcedefinitions")
            | ("flowcontrol.apiserver.k8s.io", _)
            | ("resource.k8s.io", "resourceslices" | "deviceclasses")
    )
}

fn creates_on_update(group: &str, plural: &str) -> bool {
    matches!(
        (group, plural),
        ("", "services" | "endpoints" | "events" | "limitranges")
            | ("events.k8s.io", "events")
            | ("coordination.k8s.io", "leases")
            | ("node.k8s.io", "runtimeclasses")
            | (RBAC, _)
    )
}

fn needs_version(group: &str, plural: &str) -> bool {
    matches!(
        (group, plural),
        (ADMISSION, _)
            | ("apiextensions.k8s.io", "customresourcedefinitions")
            | ("apiregistration.k8s.io", "apiservices")
            | ("coordination.k8s.io", "leases")
            | ("policy", "poddisruptionbudgets")
            | (
                "storage.k8s.io",
                "csidrivers" | "csinodes" | "csistoragecapacities" | "volumeattachments"
            )
            | ("node.k8s.io", "runtimeclasses")
    )
}

impl BuiltIn {
    /// Whether anything besides metadata and status changed. For Deployments, annotations count too
    /// (`deployment/strategy.go`), and for EndpointSlices, labels.
    fn spec_changed(&self, new: &Value, old: &Value) -> bool {
        let ignored = ["metadata", "status", "kind", "apiVersion"];
        let is_same = self
            .schema
            .is_some_and(|schema| zero_values::same_structs(Some(new), Some(old), schema, &ignored));
        let metadata_differs = |field| {
            !tree::same(
                Object::new(new).metadata().get(field),
                Object::new(old).metadata().get(field),
            )
        };
        !is_same
            || (self.plural == "deployments" && metadata_differs(ObjectMeta::ANNOTATIONS))
            || (self.plural == "endpointslices" && metadata_differs(ObjectMeta::LABELS))
    }
}

impl Strategy for BuiltIn {
    fn default(&self, object: &mut Value) {
        defaults::apply(&self.group, &self.plural, object);
    }

    fn prepare_for_create(&self, object: &mut Value) {
        if self.status {
            tree::remove(object, &["status"]);
        }
        // As in upstream, a CSIDriver starts without a generation, and that of a PriorityClass never rises.
        if (self.generation && self.plural != "csidrivers") || self.plural == "priorityclasses" {
            first_generation(object);
        }
        (self.prepare_create)(object);
        zero_values::add_structs(object);
    }

    fn prepare_for_update(&self, new: &mut Value, old: &Value) {
        if self.status || self.plural == "nodes" {
            tree::restore(new, old, &["status"]);
        }
        (self.prepare_update)(new, old);
        if self.generation {
            let changed = self.spec_changed(new, old);
            count_generation(new, old, changed);
        }
    }

    fn prepare_for_subresource_update(&self, subresource: &str, new: &mut Value, old: &Value) {
        hooks::prepare_subresource((&self.group, &self.plural), subresource, new, old);
        if self.generation {
            // Binding a pod sets `spec.nodeName`, but doesn't increment its generation.
            let changed = !matches!(subresource, "status" | "binding") && self.spec_changed(new, old);
            count_generation(new, old, changed);
        }
    }

    fn set_timestamps(&self, new: &mut Value, old: Option<&Value>, now: &str) {
        match (self.group.as_str(), self.plural.as_str()) {
            ("", "persistentvolumes") => hooks::set_phase_transition_time(new, old, now),
            ("resource.k8s.io", "resourceslices") => defaults::set_taint_times(new, now),
            _ => {}
        }
    }

    fn validate(&self, object: &Value) -> ErrorList {
        validation::validate(&self.group, &self.plural, object)
    }

    fn validate_update(&self, new: &Value, old: &Value) -> ErrorList {
        validation::validate_update(&self.group, &self.plural, new, old)
    }

    fn validate_subresource_update(&self, subresource: &str, new: &Value, old: &Value) -> ErrorList {
        validation::validate_subresource_update(&self.group, &self.plural, subresource, new, old)
    }

    fn warnings(&self, new: &Value, old: Option<&Value>) -> Vec<String> {
        validation::warnings(&self.group, &self.plural, new, old)
    }

    fn validate_name(&self, name: &str, prefix: bool) -> Vec<String> {
        match self.name_form {
            NameForm::Subdomain => names::dns1123_subdomain(name, prefix),
            NameForm::Label => names::dns1123_label(name, prefix),
            NameForm::PathSegment => names::path_segment(name, prefix),
            NameForm::Ip => names::ip(name),
        }
    }

    fn allow_create_on_update(&self) -> bool {
        self.create_on_update
    }

    fn allow_unconditional_update(&self) -> bool {
        self.unconditional_update
    }

    fn delete_style(&self) -> DeleteStyle {
        self.delete_style
    }

    fn default_propagation(&self) -> DefaultPropagation {
        self.propagation
    }
}
