//! Discovery documents: which groups, versions and resources are served.
//!
//! A [`Catalog`] is built from the [`Registry`], including custom resources, and rebuilt whenever that
//! changes. Built-in groups come first, in upstream's order; other groups follow by name, with their most
//! stable version first. APIServices can [change that order](Catalog::prioritize). Every function is pure;
//! [`Document`] holds the response body and its ETag.
//!
//! | path | document |
//! |---|---|
//! | `/api` | [`Catalog::api_versions`], or [`Catalog::aggregated`] with `core` |
//! | `/apis` | [`Catalog::group_list`], or [`Catalog::aggregated`] without `core` |
//! | `/apis/G` | [`Catalog::group`] |
//! | `/api/v1`, `/apis/G/V` | [`Catalog::resource_list`] |
//!
//! Follows `apiserver/pkg/endpoints/discovery` and `apiserver/pkg/endpoints/installer.go` (1.36).

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use apiserver_objects_core::GroupVersionKind;
use apiserver_objects_core::resource::Resource;
use apiserver_objects_core::version_order::compare_versions;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jsontree::{Value, json};
use kubeview::View as _;
use kubeview::apiregistration_v1::APIService;
use sha2::{Digest, Sha256};

use crate::key_order::Ordered;
use crate::registry::Registry;

/// The priorities of what a CRD defines (`crdregistration_controller.go`).
const CUSTOM_GROUP_PRIORITY: i64 = 1000;
const CUSTOM_VERSION_PRIORITY: i64 = 100;

/// The priorities of the built-in groups. That of the APIServices themselves is always listed first.
static GROUP_PRIORITIES: LazyLock<BTreeMap<String, i64>> = LazyLock::new(|| {
    let mut priorities = BTreeMap::from([("apiregistration.k8s.io".to_owned(), i64::MAX)]);
    for service in kubeschema::startup_objects_of("apiservices", "apiregistration.k8s.io/v1", "APIService") {
        let spec = APIService::new(&service).spec();
        priorities.insert(spec.group().to_owned(), spec.group_priority_minimum());
    }
    priorities
});

/// Where an APIService wants its group and its version to be listed. Higher numbers come first.
#[derive(Clone, Copy, Debug)]
pub struct Priority {
    pub group: i64,
    pub version: i64,
}

/// A version of the aggregated discovery API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AggregatedVersion {
    V2,
    V2beta1,
}

impl AggregatedVersion {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::V2 => "v2",
            Self::V2beta1 => "v2beta1",
        }
    }

    /// Returns the response's `Content-Type`. Clients look for exactly these parameters.
    pub fn content_type(self) -> &'static str {
        match self {
            Self::V2 => "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList",
            Self::V2beta1 => "application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList",
        }
    }
}

/// A serialized discovery document with its ETag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Document {
    pub body: Vec<u8>,
    /// The quoted ETag. A request with the same `If-None-Match` gets a 304.
    pub etag: String,
}

impl Document {
    pub fn new(value: &Value) -> Self {
        let ordered = Ordered::new(value).and_then(|ordered| serde_json::to_vec(&ordered).ok());
        Self::from_bytes(ordered.unwrap_or_else(|| value.to_string().into_bytes()))
    }

    pub fn from_bytes(body: Vec<u8>) -> Self {
        let etag = format!("\"{}\"", hex::encode_upper(Sha256::digest(&body)));
        Self { body, etag }
    }
}

/// The served API groups, in discovery order.
#[derive(Clone, Debug, Default)]
pub struct Catalog {
    pub groups: Vec<CatalogGroup>,
}

/// An API group. The core group has an empty name.
#[derive(Clone, Debug)]
pub struct CatalogGroup {
    pub name: String,
    /// The group's versions, with the preferred one first.
    pub versions: Vec<CatalogVersion>,
}

#[derive(Clone, Debug)]
pub struct CatalogVersion {
    pub version: String,
    /// The version's resources, sorted by name.
    pub resources: Vec<Arc<Resource>>,
    /// Whether the aggregated server of this version is unavailable, so that `resources` may be incomplete.
    pub stale: bool,
    /// The resources as an aggregated server describes them in its own aggregated discovery.
    pub described: Option<Value>,
}

impl Catalog {
    pub fn new(registry: &Registry) -> Self {
        Self::with_stale(registry, [])
    }

    /// Like [`Catalog::new`], but also lists the groups and versions in `stale`, even if no
    /// resource of them is known.
    pub fn with_stale<'a>(registry: &Registry, stale: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        let mut catalog = Self::default();
        for group in &kubeschema::discovery().groups {
            for version in &group.versions {
                if registry.has_version(&group.name, &version.version) {
                    catalog.version_mut(&group.name, &version.version);
                }
            }
        }
        let known = catalog.groups.len();
        for resource in registry.iter() {
            let version = catalog.version_mut(&resource.gvr.group, &resource.gvr.version);
            version.resources.push(resource.clone());
        }
        for (group, version) in stale {
            catalog.version_mut(group, version).stale = true;
        }
        catalog.groups[known..].sort_by(|a, b| a.name.cmp(&b.name));
        for group in &mut catalog.groups[known..] {
            group
                .versions
                .sort_by(|a, b| compare_versions(&a.version, &b.version));
        }
        catalog
    }

    /// Takes a version's resources from [`described_resources`].
    pub fn describe(&mut self, group: &str, version: &str, resources: Value) {
        self.version_mut(group, version).described = Some(resources);
    }

    /// Orders the groups and their versions by the priorities of the aggregated ones, which `of` returns for a
    /// group and a version. Clients prefer what comes first.
    pub fn prioritize(&mut self, of: impl Fn(&str, &str) -> Option<Priority>) {
        for CatalogGroup { name, versions } in &mut self.groups {
            versions.sort_by_key(|listed| {
                let given = of(name.as_str(), &listed.version);
                Reverse(given.map_or(CUSTOM_VERSION_PRIORITY, |given| given.version))
            });
        }
        self.groups.sort_by_cached_key(|group| {
            let local = GROUP_PRIORITIES
                .get(&group.name)
                .copied()
                .unwrap_or(CUSTOM_GROUP_PRIORITY);
            let given = group
                .versions
                .iter()
                .map(|listed| of(&group.name, &listed.version));
            Reverse(given.map(|given| given.map_or(local, |given| given.group)).max())
        });
    }

    fn version_mut(&mut self, group: &str, version: &str) -> &mut CatalogVersion {
        let at = self
            .groups
            .iter()
            .position(|g| g.name == group)
            .unwrap_or_else(|| {
                self.groups.push(CatalogGroup {
                    name: group.to_owned(),
                    versions: Vec::new(),
                });
                self.groups.len() - 1
            });
        let versions = &mut self.groups[at].versions;
        let at = versions
            .iter()
            .position(|v| v.version == version)
            .unwrap_or_else(|| {
                versions.push(CatalogVersion {
                    version: version.to_owned(),
                    resources: Vec::new(),
                    stale: false,
                    described: None,
                });
                versions.len() - 1
            });
        &mut versions[at]
    }

    /// Returns the document for `GET /api`. `server_address` is `host:port`.
    pub fn api_versions(&self, server_address: &str) -> Value {
        json!({
            "kind": "APIVersions",
            "versions": ["v1"],
            "serverAddressByClientCIDRs": [{"clientCIDR": "0.0.0.0/0", "serverAddress": server_address}],
        })
    }

    /// Returns the document for `GET /apis`.
    pub fn group_list(&self) -> Value {
        let groups: Vec<Value> = self
            .groups
            .iter()
            .filter(|group| !group.name.is_empty())
            .map(group_body)
            .collect();
        json!({"kind": "APIGroupList", "apiVersion": "v1", "groups": groups})
    }

    /// Returns the document for `GET /apis/GROUP`.
    pub fn group(&self, name: &str) -> Option<Value> {
        let group = self.groups.iter().find(|g| g.name == name && !name.is_empty())?;
        let mut body = group_body(group);
        body["kind"] = "APIGroup".into();
        body["apiVersion"] = "v1".into();
        Some(body)
    }

    /// Returns the document for `GET /api/v1` or `GET /apis/GROUP/VERSION`.
    pub fn resource_list(&self, group: &str, version: &str) -> Option<Value> {
        let found = self.version(group, version)?;
        let mut entries: Vec<Value> = found
            .resources
            .iter()
            .flat_map(|resource| resource_entries(resource))
            .collect();
        // As upstream, the `status` of a custom resource comes before its `scale`.
        if !found.resources.iter().all(|resource| resource.custom) {
            entries.sort_by(|a, b| a["name"].as_str().cmp(&b["name"].as_str()));
        }
        let mut list = json!({
            "kind": "APIResourceList",
            "groupVersion": group_version(group, version),
            "resources": entries,
        });
        if !group.is_empty() {
            list["apiVersion"] = "v1".into();
        }
        Some(list)
    }

    fn version(&self, group: &str, version: &str) -> Option<&CatalogVersion> {
        let group = self.groups.iter().find(|g| g.name == group)?;
        group.versions.iter().find(|v| v.version == version)
    }

    /// Returns the aggregated discovery document for `GET /api` if `core` is true, otherwise for `GET /apis`.
    pub fn aggregated(&self, version: AggregatedVersion, core: bool) -> Value {
        let items: Vec<Value> = self
            .groups
            .iter()
            .filter(|group| group.name.is_empty() == core)
            .map(aggregated_group)
            .collect();
        json!({
            "kind": "APIGroupDiscoveryList",
            "apiVersion": format!("apidiscovery.k8s.io/{}", version.as_str()),
            "metadata": {},
            "items": items,
        })
    }
}

fn group_version(group: &str, version: &str) -> String {
    if group.is_empty() {
        version.to_owned()
    } else {
        format!("{group}/{version}")
    }
}

fn group_body(group: &CatalogGroup) -> Value {
    let versions: Vec<Value> = group
        .versions
        .iter()
        .map(|v| json!({"groupVersion": group_version(&group.name, &v.version), "version": v.version}))
        .collect();
    json!({"name": group.name, "preferredVersion": versions.first(), "versions": versions})
}

/// Returns the `APIResourceList` entries for a resource and its subresources.
fn resource_entries(resource: &Resource) -> Vec<Value> {
    let mut entry = json!({
        "name": resource.gvr.resource,
        "singularName": resource.singular,
        "namespaced": resource.namespaced,
        "kind": resource.kind,
        "verbs": resource.verbs,
    });
    add_aliases(&mut entry, resource);
    if resource.is_stored() {
        entry["storageVersionHash"] = storage_version_hash(&resource.storage_kind).into();
    }
    let mut entries = vec![entry];
    for sub in &resource.subresources {
        let mut entry = json!({
            "name": format!("{}/{}", resource.gvr.resource, sub.name),
            "singularName": "",
            "namespaced": resource.namespaced,
            "kind": sub.kind.kind,
            "verbs": sub.verbs,
        });
        if let Some((group, version)) = foreign(resource, &sub.kind) {
            entry["group"] = group.into();
            entry["version"] = version.into();
        }
        entries.push(entry);
    }
    entries
}

/// Adds the resource's short names and categories to its discovery entry, if it has any.
fn add_aliases(entry: &mut Value, resource: &Resource) {
    if !resource.short_names.is_empty() {
        entry["shortNames"] = json!(resource.short_names);
    }
    if !resource.categories.is_empty() {
        entry["categories"] = json!(resource.categories);
    }
}

/// Returns the kind's group and version if they differ from the resource's.
fn foreign<'k>(resource: &Resource, kind: &'k GroupVersionKind) -> Option<(&'k str, &'k str)> {
    let own = kind.group == resource.gvr.group && kind.version == resource.gvr.version;
    (!own).then_some((kind.group.as_str(), kind.version.as_str()))
}

/// Computes the `storageVersionHash` of a kind, as upstream's `discovery.StorageVersionHash` does.
pub fn storage_version_hash(kind: &GroupVersionKind) -> String {
    let digest = Sha256::digest(format!("{}/{}/{}", kind.group, kind.version, kind.kind));
    STANDARD.encode(&digest[..8])
}

/// Finds the resources of a group version in an aggregated server's own aggregated discovery.
/// Returns `None` if `document` is something else, or doesn't know them for sure.
pub fn described_resources(document: &Value, group: &str, version: &str) -> Option<Value> {
    let groups = document["items"].as_array()?;
    let group = groups.iter().find(|item| item["metadata"]["name"] == group)?;
    let version = group["versions"]
        .as_array()?
        .iter()
        .find(|item| item["version"] == version)?;
    if document["kind"] != "APIGroupDiscoveryList" || version["freshness"] == "Stale" {
        return None;
    }
    // Older clients fail without this field.
    let complete = |entry: &mut Value| {
        if entry.is_object() && entry["responseKind"].is_null() {
            entry["responseKind"] = json!({"group": "", "version": "", "kind": ""});
        }
    };
    let resources = version["resources"].as_array().into_iter().flatten();
    let resources = resources
        .filter(|resource| resource["resource"].is_string())
        .map(|resource| {
            let mut resource = resource.clone();
            complete(&mut resource);
            if let Some(Value::Array(subresources)) = resource.get_mut("subresources") {
                subresources.iter_mut().for_each(complete);
            }
            resource
        });
    Some(resources.collect())
}

fn aggregated_group(group: &CatalogGroup) -> Value {
    let versions: Vec<Value> = group
        .versions
        .iter()
        .map(|version| {
            let known = || version.resources.iter().map(|r| aggregated_resource(r)).collect();
            let resources: Value = version.described.clone().unwrap_or_else(known);
            let freshness = if version.stale { "Stale" } else { "Current" };
            let mut entry = json!({"version": version.version, "freshness": freshness});
            if resources.as_array().is_some_and(|all| !all.is_empty()) {
                entry["resources"] = resources;
            }
            entry
        })
        .collect();
    let metadata = if group.name.is_empty() {
        json!({})
    } else {
        json!({"name": group.name})
    };
    json!({"metadata": metadata, "versions": versions})
}

fn aggregated_resource(resource: &Resource) -> Value {
    let response_kind = |kind: &GroupVersionKind| {
        // Custom resources always list their group and version; built-in ones only if they differ
        // from the resource's.
        let shown = resource
            .custom
            .then_some((kind.group.as_str(), kind.version.as_str()));
        let (group, version) = shown.or(foreign(resource, kind)).unwrap_or_default();
        json!({"group": group, "version": version, "kind": kind.kind})
    };
    let mut entry = json!({
        "resource": resource.gvr.resource,
        "responseKind": response_kind(&resource.gvk()),
        "scope": if resource.namespaced { "Namespaced" } else { "Cluster" },
        "singularResource": resource.singular,
        "verbs": resource.verbs,
    });
    add_aliases(&mut entry, resource);
    let subresources: Vec<Value> = resource
        .subresources
        .iter()
        .map(|sub| json!({"subresource": sub.name, "responseKind": response_kind(&sub.kind), "verbs": sub.verbs}))
        .collect();
    if !subresources.is_empty() {
        entry["subresources"] = subresources.into();
    }
    entry
}

#[cfg(test)]
mod tests;
