//! Describes the versions of a CRD as resources.

use std::sync::Arc;

use super::{Resource, Subresource};
use crate::GroupVersionKind;
use crate::custom::{Crd, CustomVersion};
use crate::group_resource::GroupVersionResource;

impl Crd {
    /// Returns one resource for each served version, or none unless the CRD is established and not shadowed.
    pub fn resources(self: &Arc<Self>) -> Vec<Resource> {
        self.established_versions()
            .filter(CustomVersion::is_served)
            .map(resource)
            .collect()
    }

    /// Returns the resource of the storage version, even if it isn't served, or `None` unless the
    /// CRD is established and not shadowed.
    pub fn storage_resource(self: &Arc<Self>) -> Option<Resource> {
        self.established_versions()
            .find(|version| version.kind() == version.storage_kind())
            .map(resource)
    }
}

fn resource(version: CustomVersion) -> Resource {
    let crd = &version.definition;
    let kind = version.kind();
    let names = crd.names();
    // While the CRD is terminating, only `create` is disabled: clients must still be able to
    // remove finalizers.
    let verbs = [
        "delete",
        "deletecollection",
        "get",
        "list",
        "patch",
        "create",
        "update",
        "watch",
    ];
    let verbs = verbs
        .into_iter()
        .filter(|verb| *verb != "create" || !crd.condition("Terminating"))
        .map(str::to_owned)
        .collect();
    let subresource = |name: &str, kind: GroupVersionKind| Subresource {
        name: name.to_owned(),
        kind,
        verbs: ["get", "patch", "update"].map(str::to_owned).into(),
    };
    let status = version.has_status().then(|| subresource("status", kind.clone()));
    let scale = version
        .scale()
        .map(|_| subresource("scale", GroupVersionKind::new("autoscaling", "v1", "Scale")));
    Resource {
        gvr: GroupVersionResource::new(&kind.group, &kind.version, &names.plural),
        kind: kind.kind,
        list_kind: names.list_kind.clone(),
        singular: names.singular.clone(),
        namespaced: crd.is_namespaced(),
        verbs,
        short_names: names.short_names.clone(),
        categories: names.categories.clone(),
        subresources: status.into_iter().chain(scale).collect(),
        storage_prefix: crd.storage_prefix(),
        storage_kind: version.storage_kind(),
        field_rule: version.field_rule(),
        strategy: version.strategy(),
        custom: true,
        defined_by: Some(version),
        aggregated: false,
    }
}
