//! The description of a served API resource: its names, verbs, schema, storage keys and strategy.

mod custom_resources;

use std::fmt;
use std::sync::Arc;

use kubeschema::{GroupVersionKind, Schema};

use crate::custom::CustomVersion;
use crate::field_error::FieldError;
use crate::field_selector::FieldRule;
use crate::group_resource::{GroupResource, GroupVersionResource};
use crate::status::ApiError;
use crate::strategy::Strategy;

/// A subresource endpoint of a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subresource {
    pub name: String,
    /// The kind of its request and response bodies, such as `autoscaling/v1 Scale`.
    /// Group and version are always filled in, even where the discovery table omits them.
    pub kind: GroupVersionKind,
    pub verbs: Vec<String>,
}

/// A served API resource in one version.
#[derive(Clone)]
pub struct Resource {
    pub gvr: GroupVersionResource,
    pub kind: String,
    /// The kind of a list: `PodList`.
    pub list_kind: String,
    pub singular: String,
    pub namespaced: bool,
    pub verbs: Vec<String>,
    pub short_names: Vec<String>,
    pub categories: Vec<String>,
    pub subresources: Vec<Subresource>,
    /// The key prefix of the resource's objects in the store, without a trailing slash, such as
    /// `/registry/pods`. Two served resources with the same prefix expose the same stored objects.
    pub storage_prefix: String,
    /// The kind and version that objects have in the store.
    pub storage_kind: GroupVersionKind,
    /// The supported field selectors.
    pub field_rule: FieldRule,
    /// The behaviour that is specific to this resource.
    pub strategy: Arc<dyn Strategy>,
    /// Whether a CRD defines this resource.
    pub custom: bool,
    /// The CRD version that defines this resource, if any.
    pub defined_by: Option<CustomVersion>,
    /// Whether the resource belongs to an aggregated API, or is computed from other sources.
    /// It isn't stored here.
    pub aggregated: bool,
}

impl fmt::Debug for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Resource")
            .field("gvr", &self.gvr)
            .field("kind", &self.kind)
            .finish_non_exhaustive()
    }
}

impl Resource {
    /// Whether this is one of the two built-in resources for Events.
    pub fn is_events(&self) -> bool {
        !self.custom && self.gvr.resource == "events"
    }

    pub fn group_resource(&self) -> GroupResource {
        self.gvr.group_resource()
    }

    pub fn gvk(&self) -> GroupVersionKind {
        GroupVersionKind::new(&self.gvr.group, &self.gvr.version, &self.kind)
    }

    pub fn api_version(&self) -> String {
        self.gvk().api_version()
    }

    /// Returns the schema of this resource's objects.
    pub fn schema(&self) -> Option<Schema<'_>> {
        match &self.defined_by {
            Some(version) => version.schema(),
            None => kubeschema::schema_for(&self.gvr.group, &self.gvr.version, &self.kind),
        }
    }

    /// Returns the schema of a request body's kind, which is the resource's own or that of a subresource.
    pub fn schema_of(&self, kind: &GroupVersionKind) -> Option<Schema<'_>> {
        if *kind == self.gvk() {
            self.schema()
        } else {
            kubeschema::schema_for(&kind.group, &kind.version, &kind.kind)
        }
    }

    /// The warning for clients of a deprecated API.
    pub fn deprecation(&self) -> Option<String> {
        if let Some(version) = &self.defined_by {
            return version.deprecation();
        }
        // These messages follow the lifecycle tags in `k8s.io/api` 1.36.
        let text = match (self.gvr.group.as_str(), self.gvr.resource.as_str()) {
            ("", "endpoints") => {
                "v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice"
            }
            ("", "componentstatuses") => "v1 ComponentStatus is deprecated in v1.19+",
            _ => return None,
        };
        Some(text.to_owned())
    }

    pub fn has_verb(&self, verb: &str) -> bool {
        self.verbs.iter().any(|known| known == verb)
    }

    /// Returns the error for a verb that a request can't use.
    pub fn unsupported(&self, verb: &str) -> ApiError {
        let resource = self.group_resource();
        // A custom resource lacks this verb only while its CRD is being deleted.
        if self.custom && verb == "create" && !self.has_verb(verb) {
            let reason = "create not allowed while custom resource definition is terminating";
            return ApiError::forbidden(&resource, "", reason);
        }
        ApiError::method_not_allowed(&resource, verb)
    }

    /// Returns the 422 for an invalid object of this resource.
    pub fn invalid(&self, name: &str, errors: &[FieldError]) -> ApiError {
        ApiError::invalid(&self.gvr.group, &self.kind, name, errors)
    }

    pub fn subresource(&self, name: &str) -> Option<&Subresource> {
        self.subresources
            .iter()
            .find(|subresource| subresource.name == name)
    }

    /// Whether objects of this resource are persisted. Reviews and other virtual resources aren't.
    pub fn is_stored(&self) -> bool {
        self.has_verb("get") && !self.aggregated && self.kind != "ComponentStatus"
    }

    /// Whether the storage version differs from this served version.
    pub fn needs_conversion(&self) -> bool {
        self.storage_kind != self.gvk()
    }

    /// Whether a CRD conversion webhook converts between the resource's versions.
    pub fn has_conversion_webhook(&self) -> bool {
        let version = self.defined_by.as_ref();
        version.is_some_and(|version| version.definition.conversion_webhook().is_some())
    }

    /// Returns an object's key in the store. `namespace` is ignored for cluster-scoped resources.
    pub fn key(&self, namespace: &str, name: &str) -> String {
        if self.namespaced {
            [&self.storage_prefix, "/", namespace, "/", name].concat()
        } else {
            [&self.storage_prefix, "/", name].concat()
        }
    }

    /// Returns the key prefix, ending in a slash, of the objects in `namespace`, or of all
    /// objects if it is empty.
    pub fn key_prefix(&self, namespace: &str) -> String {
        if self.namespaced && !namespace.is_empty() {
            [&self.storage_prefix, "/", namespace, "/"].concat()
        } else {
            [&self.storage_prefix, "/"].concat()
        }
    }
}
