//! The properties of an object that every controller needs: its type, its key, and its metadata
//! without `Option`s.
//!
//! Metadata fields that the API server always sets (name, uid, resourceVersion) are empty strings if they are
//! missing, so that plans never fail because of them.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kubeclient::{Decode, Encode};
use serde::{Serialize, de::DeserializeOwned};
use std::collections::BTreeMap;

/// A typed Kubernetes object that plans can read and compare.
pub trait Object:
    kube::Resource<DynamicType = ()>
    + Clone
    + std::fmt::Debug
    + PartialEq
    + Serialize
    + DeserializeOwned
    + Decode
    + Encode
    + Send
    + Sync
    + 'static
{
}

impl<T> Object for T where
    T: kube::Resource<DynamicType = ()>
        + Clone
        + std::fmt::Debug
        + PartialEq
        + Serialize
        + DeserializeOwned
        + Decode
        + Encode
        + Send
        + Sync
        + 'static
{
}

/// The group, version, kind and plural name of an API resource.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ResourceType {
    pub group: String,
    pub version: String,
    pub kind: String,
    pub plural: String,
}

impl ResourceType {
    pub fn for_kind<K: kube::Resource<DynamicType = ()>>() -> Self {
        Self {
            group: K::group(&()).into_owned(),
            version: K::version(&()).into_owned(),
            kind: K::kind(&()).into_owned(),
            plural: K::plural(&()).into_owned(),
        }
    }

    /// Builds the requests for this resource in `namespace`, or in all namespaces if that is empty.
    pub fn requests(&self, namespace: &str) -> kube::core::Request {
        let root = if self.group.is_empty() { "/api" } else { "/apis" };
        let version = self.api_version();
        let plural = &self.plural;
        kube::core::Request::new(match namespace {
            "" => format!("{root}/{version}/{plural}"),
            _ => format!("{root}/{version}/namespaces/{namespace}/{plural}"),
        })
    }

    /// `group/version`, or the version alone in the core group.
    pub fn api_version(&self) -> String {
        if self.group.is_empty() {
            self.version.clone()
        } else {
            format!("{}/{}", self.group, self.version)
        }
    }
}

/// Identifies an object among those of its kind. The namespace of a cluster-scoped object is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key {
    pub namespace: String,
    pub name: String,
}

impl Key {
    pub fn new(namespace: &str, name: &str) -> Self {
        Self {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        }
    }

    /// The key of a cluster-scoped object.
    pub fn cluster(name: &str) -> Self {
        Self::new("", name)
    }

    pub fn from_meta(meta: &ObjectMeta) -> Self {
        Self::new(meta.namespace(), meta.name())
    }
}

impl std::fmt::Display for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.namespace.is_empty() {
            f.write_str(&self.name)
        } else {
            write!(f, "{}/{}", self.namespace, self.name)
        }
    }
}

/// Accessors for `ObjectMeta` that return empty values instead of `Option`s where possible.
pub trait MetaView {
    fn name(&self) -> &str;
    fn namespace(&self) -> &str;
    fn uid(&self) -> &str;
    fn resource_version(&self) -> &str;
    fn label(&self, key: &str) -> Option<&str>;
    fn annotation(&self, key: &str) -> Option<&str>;
    fn owners(&self) -> &[OwnerReference];
    /// The owner with `controller: true`; there is at most one.
    fn controller(&self) -> Option<&OwnerReference>;
    /// The key of the controlling owner, if it is of this kind.
    fn controller_key(&self, kind: &str) -> Option<Key>;
    fn is_controlled_by(&self, uid: &str) -> bool;
    fn is_terminating(&self) -> bool;
    fn has_finalizer(&self, finalizer: &str) -> bool;
    /// The creation time. An object without one sorts as the newest, as in upstream.
    fn created_at(&self) -> jiff::Timestamp;
}

impl MetaView for ObjectMeta {
    #[inline]
    fn name(&self) -> &str {
        self.name.as_deref().unwrap_or_default()
    }

    #[inline]
    fn namespace(&self) -> &str {
        self.namespace.as_deref().unwrap_or_default()
    }

    #[inline]
    fn uid(&self) -> &str {
        self.uid.as_deref().unwrap_or_default()
    }

    #[inline]
    fn resource_version(&self) -> &str {
        self.resource_version.as_deref().unwrap_or_default()
    }

    fn label(&self, key: &str) -> Option<&str> {
        self.labels.as_ref()?.get(key).map(String::as_str)
    }

    fn annotation(&self, key: &str) -> Option<&str> {
        self.annotations.as_ref()?.get(key).map(String::as_str)
    }

    #[inline]
    fn owners(&self) -> &[OwnerReference] {
        self.owner_references.as_deref().unwrap_or_default()
    }

    fn controller(&self) -> Option<&OwnerReference> {
        self.owners().iter().find(|owner| owner.controller == Some(true))
    }

    fn controller_key(&self, kind: &str) -> Option<Key> {
        let owner = self.controller().filter(|owner| owner.kind == kind)?;
        Some(Key::new(self.namespace(), &owner.name))
    }

    fn is_controlled_by(&self, uid: &str) -> bool {
        self.controller().is_some_and(|owner| owner.uid == uid)
    }

    #[inline]
    fn is_terminating(&self) -> bool {
        self.deletion_timestamp.is_some()
    }

    fn has_finalizer(&self, finalizer: &str) -> bool {
        self.finalizers
            .as_ref()
            .is_some_and(|all| all.iter().any(|f| f == finalizer))
    }

    fn created_at(&self) -> jiff::Timestamp {
        self.creation_timestamp
            .as_ref()
            .map_or(jiff::Timestamp::MAX, |time| time.0)
    }
}

/// The controller reference for a child of `owner`.
pub fn controller_reference<K: kube::Resource<DynamicType = ()>>(owner: &ObjectMeta) -> OwnerReference {
    OwnerReference {
        api_version: K::api_version(&()).into_owned(),
        kind: K::kind(&()).into_owned(),
        name: owner.name().to_owned(),
        uid: owner.uid().to_owned(),
        controller: Some(true),
        block_owner_deletion: Some(true),
    }
}

/// A map of labels or annotations from pairs.
pub fn labels<const N: usize>(pairs: [(&str, &str); N]) -> BTreeMap<String, String> {
    pairs
        .into_iter()
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect()
}
