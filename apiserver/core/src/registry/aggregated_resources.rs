//! Resources of aggregated API servers, read from their discovery documents.
//! This server uses them only for discovery.

use std::sync::Arc;

use apiserver_objects_core::GroupVersionKind;
use apiserver_objects_core::field_selector::FieldRule;
use apiserver_objects_core::group_resource::GroupVersionResource;
use apiserver_objects_core::resource::{Resource, Subresource};
use apiserver_objects_core::strategy::Plain;
use jsontree::Value;
use kubeview::meta_v1::{APIResource, APIResourceList};
use kubeview::{List, View};

/// The resources in an `APIResourceList`.
pub fn aggregated_resources(group: &str, version: &str, list: &Value) -> Vec<Resource> {
    let mut resources: Vec<Resource> = Vec::new();
    let entries = APIResourceList::new(list).resources();
    // A subresource has a slash in its name and may come before its resource.
    for entry in entries.iter().filter(|entry| !entry.name().contains('/')) {
        let kind = entry.kind();
        let subresources = entries
            .iter()
            .filter_map(|other| Some((other, other.name().strip_prefix(entry.name())?.strip_prefix('/')?)))
            .map(|(other, name)| Subresource {
                name: name.to_owned(),
                kind: kind_of(other, group, version),
                verbs: texts(other.verbs()),
            })
            .collect();
        resources.push(Resource {
            gvr: GroupVersionResource::new(group, version, entry.name()),
            kind: kind.to_owned(),
            list_kind: format!("{kind}List"),
            singular: entry.singular_name().to_owned(),
            namespaced: entry.namespaced(),
            verbs: texts(entry.verbs()),
            short_names: texts(entry.short_names()),
            categories: texts(entry.categories()),
            subresources,
            storage_prefix: String::new(),
            storage_kind: kind_of(entry, group, version),
            field_rule: FieldRule::custom(false, Vec::new()),
            strategy: Arc::new(Plain),
            custom: false,
            defined_by: None,
            aggregated: true,
        });
    }
    resources
}

/// Returns an entry's kind. Its group and version default to those of the list.
fn kind_of(entry: APIResource<'_>, group: &str, version: &str) -> GroupVersionKind {
    let kind = entry.kind();
    match entry.version() {
        "" => GroupVersionKind::new(group, version, kind),
        own => GroupVersionKind::new(entry.group(), own, kind),
    }
}

fn texts(list: List<'_, &str>) -> Vec<String> {
    list.iter().map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use jsontree::json;

    #[test]
    fn subresources_join_their_resource() {
        let list = json!({"resources": [
            {"name": "pods/eviction", "kind": "Eviction", "group": "policy", "version": "v1", "verbs": ["create"]},
            {"name": "pods", "singularName": "pod", "namespaced": true, "kind": "PodMetrics", "verbs": ["get", "list"]},
            {"name": "podsets", "kind": "PodSet", "verbs": ["get"]}]});
        let resources = aggregated_resources("metrics.k8s.io", "v1beta1", &list);
        assert_eq!(resources.len(), 2);
        assert_eq!(
            resources[0].gvk().to_string(),
            "metrics.k8s.io/v1beta1, Kind=PodMetrics"
        );
        assert_eq!(resources[0].subresources.len(), 1);
        assert_eq!(resources[0].subresources[0].kind.api_version(), "policy/v1");
        assert!(resources[1].subresources.is_empty());
    }
}
