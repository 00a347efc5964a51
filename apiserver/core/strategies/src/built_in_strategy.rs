//! The strategies of the built-in resources, defined by per-resource flags and hooks.

mod certificates;
mod disabled;
mod extensions;
mod hooks;
mod infrastructure;
mod service;
#[cfg(test)]
mod tests;
mod workloads;

use std::sync::Arc;

use apiserver_objects_core::area::Area;
use apiserver_objects_core::custom::conditions::begin_deletion;
use apiserver_objects_core::field_error::{ErrorList, FieldPath, invalid};
use apiserver_objects_core::strategy::{
    DefaultPropagation, DeleteStyle, Strategy, count_generation, first_generation,
};
use apiserver_objects_core::{defaults, tree, zero_values};
use jsontree::Value;
use kubeschema::ObjectRef;
use kubeview::meta_v1::ObjectMeta;
use kubeview::{Object, View};

use self::hooks::Hooks;
use crate::validation;

/// The properties of a built-in resource.
#[derive(Clone)]
struct BuiltIn {
    group: String,
    plural: String,
    hooks: &'static dyn Hooks,
    /// The schema of the first served version. Kinds that have a `metadata.generation` have only one version.
    schema: Option<ObjectRef<'static>>,
}

/// The strategy of a built-in resource.
pub fn built_in(group: &str, plural: &str) -> Arc<dyn Strategy> {
    let hooks: &'static dyn Hooks = match Area::for_resource(group, plural) {
        Area::Workloads => &workloads::Workloads,
        Area::Extensions => &extensions::Extensions,
        Area::Infrastructure => &infrastructure::Infrastructure,
    };
    Arc::new(BuiltIn {
        hooks,
        group: group.to_owned(),
        plural: plural.to_owned(),
        schema: schema(group, plural),
    })
}

const ADMISSION: &str = "admissionregistration.k8s.io";
const CRDS: (&str, &str) = ("apiextensions.k8s.io", "customresourcedefinitions");
const RBAC: &str = "rbac.authorization.k8s.io";

fn schema(group: &str, plural: &str) -> Option<ObjectRef<'static>> {
    let mut resources = kubeschema::discovery().resources();
    let (_, version, resource) =
        resources.find(|(known, _, found)| *known == group && found.name == plural)?;
    kubeschema::schema_for(group, version, &resource.kind)?.object()
}

impl BuiltIn {
    fn key(&self) -> (&str, &str) {
        (&self.group, &self.plural)
    }

    /// Whether an update applies the kind's rule for names to `generateName`.
    /// Upstream does so for the kinds whose validation of an update repeats that of a new object.
    fn checks_generate_name_on_update(&self) -> bool {
        match self.key() {
            ("", plural) => !matches!(
                plural,
                "events" | "podtemplates" | "replicationcontrollers" | "resourcequotas" | "services"
            ),
            ("storage.k8s.io", plural) => plural != "csidrivers",
            ("apps", "controllerrevisions")
            | ("batch", "jobs")
            | ("discovery.k8s.io" | "flowcontrol.apiserver.k8s.io" | "node.k8s.io", _)
            | ("networking.k8s.io", "ingressclasses" | "ingresses" | "ipaddresses")
            | ("resource.k8s.io", "resourceclaims" | "resourceclaimtemplates") => true,
            _ => false,
        }
    }

    fn changed_generate_name(&self, new: &Value, old: &Value) -> ErrorList {
        let [base, before] = [new, old].map(|object| Object::new(object).metadata().generate_name());
        if base == before || base.is_empty() || !self.checks_generate_name_on_update() {
            return ErrorList::new();
        }
        invalid(
            &FieldPath::new("metadata.generateName"),
            base,
            self.validate_name(base, true),
        )
    }

    /// Whether anything besides metadata and status changed. A change of a Deployment's annotations
    /// (`deployment/strategy.go`) or of an EndpointSlice's labels also counts.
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

    fn default_update(&self, new: &mut Value, old: &Value) {
        defaults::apply_to_update(&self.group, &self.plural, new, old);
    }

    fn prepare_for_create(&self, object: &mut Value) {
        if self.hooks.has_status(self.key()) {
            tree::remove(object, &["status"]);
        }
        // As in upstream, a new CSIDriver has no generation, and a PriorityClass keeps its first generation.
        if (self.hooks.counts_generation(self.key()) && self.plural != "csidrivers")
            || self.plural == "priorityclasses"
        {
            first_generation(object);
        }
        self.hooks.prepare_create(self.key(), object);
        zero_values::add_structs(object);
    }

    fn prepare_for_update(&self, new: &mut Value, old: &Value) {
        if self.hooks.has_status(self.key()) || self.plural == "nodes" {
            tree::restore(new, old, &["status"]);
        }
        // As in upstream, these two also count a change of a field that is then dropped.
        let counts_first = matches!(self.plural.as_str(), "endpointslices" | "resourceslices");
        let changed = counts_first.then(|| self.spec_changed(new, old));
        self.hooks.prepare_update(self.key(), new, old);
        if self.hooks.counts_generation(self.key()) {
            let changed = changed.unwrap_or_else(|| self.spec_changed(new, old));
            count_generation(new, old, changed);
        }
    }

    fn prepare_for_deletion(&self, object: &mut Value, now: &str) {
        if self.key() == CRDS {
            begin_deletion(object, now);
        }
    }

    fn prepare_for_subresource_update(&self, subresource: &str, new: &mut Value, old: &Value) {
        self.hooks.prepare_subresource(self.key(), subresource, new, old);
        for field in self.hooks.kept_metadata(self.key(), subresource) {
            Object::edit(new)
                .metadata()
                .copy_from(Object::new(old).metadata(), *field);
        }
        if self.hooks.counts_generation(self.key()) {
            // Binding a pod sets `spec.nodeName`, but doesn't increment its generation.
            let changed = !matches!(subresource, "status" | "binding") && self.spec_changed(new, old);
            count_generation(new, old, changed);
        }
    }

    fn set_timestamps(&self, new: &mut Value, old: Option<&Value>, now: &str) {
        match self.key() {
            ("", "pods") if old.is_none() => workloads::set_condition_times(new, now),
            ("batch", "cronjobs") if let Some(old) = old => workloads::note_schedule_change(new, old, now),
            ("", "persistentvolumes") => infrastructure::set_phase_transition_time(new, old, now),
            ("certificates.k8s.io", "certificatesigningrequests") => {
                certificates::set_condition_times(new, old, now)
            }
            ("resource.k8s.io", "resourceslices") => defaults::set_taint_times(new, now),
            _ => {}
        }
    }

    fn validate(&self, object: &Value) -> ErrorList {
        validation::validate(&self.group, &self.plural, object)
    }

    fn validate_update(&self, new: &Value, old: &Value) -> ErrorList {
        let mut errors = validation::validate_update(&self.group, &self.plural, new, old);
        errors.extend(self.changed_generate_name(new, old));
        errors
    }

    fn validate_subresource_update(&self, subresource: &str, new: &Value, old: &Value) -> ErrorList {
        let mut errors =
            validation::validate_subresource_update(&self.group, &self.plural, subresource, new, old);
        // For these, upstream validates the whole pod (`validatePodMetadataAndSpec`).
        if matches!(subresource, "ephemeralcontainers" | "resize") {
            errors.extend(self.changed_generate_name(new, old));
        }
        errors
    }

    fn warnings(&self, new: &Value, old: Option<&Value>) -> Vec<String> {
        validation::warnings(&self.group, &self.plural, new, old)
    }

    fn status_warnings(&self, new: &Value, _old: &Value) -> Vec<String> {
        validation::status_warnings(&self.group, &self.plural, new)
    }

    fn validate_name(&self, name: &str, prefix: bool) -> Vec<String> {
        self.hooks.validate_name(self.key(), name, prefix)
    }

    fn allow_create_on_update(&self) -> bool {
        matches!(
            self.key(),
            ("", "services" | "endpoints" | "events" | "limitranges")
                | ("events.k8s.io", "events")
                | ("coordination.k8s.io", "leases")
                | ("node.k8s.io", "runtimeclasses")
                | (RBAC, _)
        )
    }

    fn allow_unconditional_update(&self) -> bool {
        !matches!(
            self.key(),
            (ADMISSION, _)
                | CRDS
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

    fn delete_style(&self) -> DeleteStyle {
        match self.key() {
            ("", "pods") => DeleteStyle::Pod,
            ("", "namespaces") => DeleteStyle::Namespace,
            _ => DeleteStyle::Immediate,
        }
    }

    fn default_propagation(&self) -> DefaultPropagation {
        match self.key() {
            ("", "replicationcontrollers") | ("batch", "jobs") => DefaultPropagation::Orphan,
            _ => DefaultPropagation::Background,
        }
    }
}
