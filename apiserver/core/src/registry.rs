//! All resources that are served, by group, version and name.
//!
//! It is built once from the discovery table; custom resources are added by [`Registry::insert`] and removed
//! by [`Registry::remove`]. The server keeps it behind a shared pointer and swaps in a modified copy.

mod aggregated_resources;
mod discovery_table;

use std::collections::BTreeMap;
use std::sync::Arc;

use apiserver_objects_core::GroupVersionKind;
use apiserver_objects_core::group_resource::{GroupResource, GroupVersionResource};
use apiserver_objects_core::resource::Resource;

pub use aggregated_resources::aggregated_resources;
pub use discovery_table::built_in_resources;

/// A built-in group and version that the API server can do without.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OptionalApi(&'static str);

impl OptionalApi {
    /// The version of each is `v1`. `policy` isn't among them, because evictions need its budgets.
    const GROUPS: [&str; 3] = ["apps", "autoscaling", "batch"];

    /// Returns the API with an `apiVersion` such as `batch/v1`, or `None` if it can't be disabled.
    pub fn find(api_version: &str) -> Option<Self> {
        let group = api_version.strip_suffix("/v1")?;
        Self::GROUPS.into_iter().find(|known| *known == group).map(Self)
    }
}

/// An index of all served resources.
#[derive(Clone, Debug, Default)]
pub struct Registry {
    /// Sorted by group, version and name. A map would need an owned key for each lookup.
    resources: Vec<Arc<Resource>>,
    by_kind: BTreeMap<GroupVersionKind, GroupVersionResource>,
}

impl Registry {
    /// The resources of Kubernetes 1.36 that are on by default.
    pub fn built_in() -> Self {
        let mut registry = Self::default();
        for resource in built_in_resources() {
            registry.insert(resource);
        }
        registry
    }

    /// Adds a resource or replaces the one of the same group, version and name.
    pub fn insert(&mut self, resource: Resource) {
        self.remove(&resource.gvr);
        self.by_kind.insert(resource.gvk(), resource.gvr.clone());
        let at = self.resources.partition_point(|known| known.gvr < resource.gvr);
        self.resources.insert(at, Arc::new(resource));
    }

    pub fn remove(&mut self, gvr: &GroupVersionResource) -> Option<Arc<Resource>> {
        let at = self.resources.binary_search_by(|known| known.gvr.cmp(gvr)).ok()?;
        let removed = self.resources.remove(at);
        if self.by_kind.get(&removed.gvk()) == Some(gvr) {
            self.by_kind.remove(&removed.gvk());
        }
        Some(removed)
    }

    /// Removes all resources of an API.
    pub fn disable(&mut self, OptionalApi(group): OptionalApi) {
        let is_kept = |gvr: &GroupVersionResource| gvr.group != group || gvr.version != "v1";
        self.resources.retain(|resource| is_kept(&resource.gvr));
        self.by_kind.retain(|_, gvr| is_kept(gvr));
    }

    pub fn get(&self, gvr: &GroupVersionResource) -> Option<&Arc<Resource>> {
        self.lookup(&gvr.group, &gvr.version, &gvr.resource)
    }

    pub fn lookup(&self, group: &str, version: &str, resource: &str) -> Option<&Arc<Resource>> {
        let at = self.resources.binary_search_by(|known| {
            (&*known.gvr.group, &*known.gvr.version, &*known.gvr.resource).cmp(&(group, version, resource))
        });
        self.resources.get(at.ok()?)
    }

    pub fn by_kind(&self, gvk: &GroupVersionKind) -> Option<&Arc<Resource>> {
        self.by_kind.get(gvk).and_then(|gvr| self.get(gvr))
    }

    /// Returns all versions of a resource, with the storage version first.
    pub fn versions_of(&self, resource: &GroupResource) -> Vec<&Arc<Resource>> {
        let mut found: Vec<_> = self
            .iter()
            .filter(|known| known.group_resource() == *resource)
            .collect();
        found.sort_by_key(|known| known.needs_conversion());
        found
    }

    pub fn iter(&self) -> impl Iterator<Item = &Arc<Resource>> {
        self.resources.iter()
    }

    /// Returns the storage version of each stored resource. Each of them gets one watch cache.
    pub fn stored(&self) -> impl Iterator<Item = &Arc<Resource>> {
        self.iter()
            .filter(|resource| resource.is_stored() && !resource.needs_conversion())
    }

    /// Returns the storage version of a served resource.
    pub fn storage_of(&self, resource: &Resource) -> Option<&Arc<Resource>> {
        self.by_kind(&resource.storage_kind)
    }

    pub fn has_version(&self, group: &str, version: &str) -> bool {
        self.iter()
            .any(|resource| resource.gvr.group == group && resource.gvr.version == version)
    }
}

/// A built-in resource by its plural name, for tests.
#[cfg(test)]
pub(crate) fn test_resource(plural: &str) -> Resource {
    built_in_resources()
        .into_iter()
        .find(|resource| resource.gvr.resource == plural && !resource.needs_conversion())
        .expect("the test names a built-in resource")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_built_in_resources_are_there() {
        let registry = Registry::built_in();
        let pods = registry.lookup("", "v1", "pods").unwrap();
        assert_eq!(pods.key("default", "a"), "/registry/pods/default/a");
        assert_eq!(pods.key_prefix(""), "/registry/pods/");
        let deployments = registry.lookup("apps", "v1", "deployments").unwrap();
        assert_eq!(deployments.key_prefix("d"), "/registry/apps/deployments/d/");
        assert_eq!(
            deployments.subresource("scale").unwrap().kind.api_version(),
            "autoscaling/v1"
        );
        assert_eq!(
            registry
                .by_kind(&GroupVersionKind::new("apps", "v1", "Deployment"))
                .unwrap()
                .gvr,
            deployments.gvr
        );
        assert!(
            !registry
                .lookup("authorization.k8s.io", "v1", "selfsubjectaccessreviews")
                .unwrap()
                .is_stored()
        );
    }

    #[test]
    fn two_views_share_their_objects() {
        let registry = Registry::built_in();
        let core = registry.lookup("", "v1", "events").unwrap();
        let new = registry.lookup("events.k8s.io", "v1", "events").unwrap();
        assert_eq!(core.storage_prefix, new.storage_prefix);
        assert!(new.needs_conversion() && !core.needs_conversion());
        assert_eq!(registry.storage_of(new).unwrap().gvr, core.gvr);
        let prefixes: Vec<_> = registry
            .stored()
            .map(|resource| &resource.storage_prefix)
            .collect();
        let mut unique = prefixes.clone();
        unique.sort();
        unique.dedup();
        assert_eq!(prefixes.len(), unique.len());
    }
}
