//! Translates stored objects between kube-apiserver's layout and ours, one key at a time and without I/O.
//!
//! | | kube-apiserver | Trireme |
//! |---|---|---|
//! | key of a built-in object | without the group; five resources have other names | with the group |
//! | value of a built-in object | protobuf; it also reads JSON | JSON with `metadata` first |
//! | CRDs | JSON in `v1beta1`; it also reads `v1` | JSON in `v1` |
//! | custom resources | JSON below the group | the same, with `metadata` first |
//!
//! The state of the API servers themselves isn't translated. Each side rebuilds it at start-up: the servers'
//! addresses, and the reservations of cluster IPs and node ports.

mod crd;

use crate::cache::stored_bytes;
use crate::store::layout::{self, REGISTRY};
use crate::store::{Codec, Undecryptable};
use apiserver_core::{GroupResource, GroupVersionKind, Registry, Resource, conversion, tree};
use bytes::Bytes;
use jsontree::Value;
use kuberules::built_in::{DNS_MARK, DNS_NAME, NAMESPACE};
use kubeschema::protobuf;
use kubeview::core_v1::Service;
use kubeview::{Object, View};

/// The key with which API servers agree on compactions. It is outside of their prefix.
const COMPACTION_KEY: &[u8] = b"compact_rev_key";
const CRD_GROUP: &str = "apiextensions.k8s.io";
/// The groups whose keys upstream stores with the group, as it does for custom resources.
const KEYED_BY_GROUP: [&str; 2] = [CRD_GROUP, "apiregistration.k8s.io"];
/// Beta versions that kube-apiserver 1.29 to 1.36 stores, and that have the fields and protobuf
/// numbers of `v1`.
const SAME_AS_V1: [(&str, &str); 6] = [
    ("admissionregistration.k8s.io", "v1beta1"),
    ("apiregistration.k8s.io", "v1beta1"),
    ("flowcontrol.apiserver.k8s.io", "v1beta3"),
    ("networking.k8s.io", "v1beta1"),
    ("resource.k8s.io", "v1beta2"),
    ("storage.k8s.io", "v1beta1"),
];

/// What becomes of one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Translation {
    Object {
        resource: GroupResource,
        key: String,
        value: Bytes,
    },
    /// The key is state of the API servers or of the built-in DNS. The other side creates its own.
    Rebuilt,
    /// The key belongs to another program that uses the store.
    Unrelated,
}

/// Why an object can't be translated. No error contains a part of the value.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Untranslatable {
    #[error("no key of the encryption configuration decrypts the value")]
    Encrypted,
    #[error("the value isn't an object in protobuf or JSON")]
    Malformed,
    #[error("Trireme doesn't serve {kind} in {api_version}")]
    NotServed { api_version: String, kind: String },
}

impl From<Undecryptable> for Untranslatable {
    fn from(_: Undecryptable) -> Self {
        Self::Encrypted
    }
}

pub struct Migration {
    registry: Registry,
    codec: Codec,
    /// kube-apiserver's `--etcd-prefix`, with a slash at each end.
    prefix: String,
}

impl Migration {
    /// `codec` has the keys of both sides. `etcd_prefix` is kube-apiserver's flag of that name.
    pub fn new(codec: Codec, etcd_prefix: &str) -> Self {
        Self {
            registry: Registry::built_in(),
            codec,
            prefix: format!("/{}/", etcd_prefix.trim_matches('/')).replace("//", "/"),
        }
    }

    /// Translates a key of kube-apiserver.
    ///
    /// # Errors
    /// When the value can't be read, or its kind isn't served.
    pub fn import(&self, key: &[u8], value: &Bytes) -> Result<Translation, Untranslatable> {
        let below = match classify(key, &self.prefix) {
            Ok(below) => below,
            Err(other) => return Ok(other),
        };
        let mut object = decode(&self.codec.open(key, value)?)?;
        let built_in = self.registry.by_kind(&upgrade(&mut object));
        let (resource, key) = match built_in.and_then(|served| self.registry.storage_of(served)) {
            Some(resource) => {
                conversion::convert(&mut object, &resource.storage_kind);
                // kube-apiserver adds the defaults of newer versions when it reads an object.
                resource.strategy.default(&mut object);
                let key = resource.key(tree::namespace(&object), tree::name(&object));
                (resource.group_resource(), key)
            }
            None => {
                let key = format!("{REGISTRY}{below}");
                let kind = kind_of(&object);
                // A built-in resource in an unknown version must not pass as a custom one.
                let custom = layout::resource_of(&key).filter(|of| {
                    of.group.contains('.')
                        && of.group == kind.group
                        && self.registry.versions_of(of).is_empty()
                });
                (custom.ok_or_else(|| not_served(&kind))?, key)
            }
        };
        let value = self.codec.seal(&key, &stored_bytes(&object));
        Ok(Translation::Object { resource, key, value })
    }

    /// Translates one of our keys for kube-apiserver.
    ///
    /// # Errors
    /// When the value can't be read.
    pub fn export(&self, key: &[u8], value: &Bytes) -> Result<Translation, Untranslatable> {
        let below = match classify(key, REGISTRY) {
            Ok(below) => below,
            Err(other) => return Ok(other),
        };
        let object = decode(&self.codec.open(key, value)?)?;
        // kube-proxy would skip our Service, and its name and address would block that of a DNS server.
        if below == format!("services/{NAMESPACE}/{DNS_NAME}")
            && tree::label(&object, DNS_MARK.0) == Some(DNS_MARK.1)
            && Service::new(&object).spec().selector().is_empty()
        {
            return Ok(Translation::Rebuilt);
        }
        let resource = layout::resource_of(&format!("{REGISTRY}{below}")).ok_or(Untranslatable::Malformed)?;
        let built_in = self.registry.by_kind(&kind_of(&object));
        let key = match built_in.filter(|built_in| !KEYED_BY_GROUP.contains(&built_in.gvr.group.as_str())) {
            Some(built_in) => {
                let name = below.strip_prefix(&built_in.storage_prefix[REGISTRY.len()..]);
                let name = name.ok_or(Untranslatable::Malformed)?;
                format!("{}{}{name}", self.prefix, upstream_directory(built_in))
            }
            None => format!("{}{below}", self.prefix),
        };
        let json = kubeschema::json::to_go_string(&object);
        let value = self.codec.seal_as_upstream(&resource, &key, json.as_bytes());
        Ok(Translation::Object { resource, key, value })
    }
}

/// Returns an object's key without `prefix`, or else what becomes of the key.
fn classify<'a>(key: &'a [u8], prefix: &str) -> Result<&'a str, Translation> {
    match str::from_utf8(key).ok().and_then(|key| key.strip_prefix(prefix)) {
        _ if key == COMPACTION_KEY => Err(Translation::Rebuilt),
        Some(below) if layout::is_server_state(below) => Err(Translation::Rebuilt),
        Some(below) => Ok(below),
        None => Err(Translation::Unrelated),
    }
}

/// Follows `SpecialDefaultResourcePrefixes` in pkg/kubeapiserver/default_storage_factory_builder.go (1.36).
fn upstream_directory(resource: &Resource) -> &str {
    match resource.gvr.resource.as_str() {
        "replicationcontrollers" => "controllers",
        "endpoints" => "services/endpoints",
        "nodes" => "minions",
        "services" => "services/specs",
        "ingresses" => "ingress",
        plural => plural,
    }
}

fn decode(value: &[u8]) -> Result<Value, Untranslatable> {
    if !protobuf::is_protobuf(value) {
        return crate::store::read_object(value).map_err(|_| Untranslatable::Malformed);
    }
    let envelope = protobuf::open(value).map_err(|_| Untranslatable::Malformed)?;
    let stored = envelope.gvk();
    let decoded = match stable_twin(&stored) {
        Some(stable) => protobuf::decode(&protobuf::seal(&stable, envelope.raw)),
        None => protobuf::decode(value),
    };
    match decoded {
        Ok((_, object)) if !tree::name(&object).is_empty() => Ok(object),
        Err(protobuf::ProtobufError::UnknownKind { .. }) => Err(not_served(&stored)),
        _ => Err(Untranslatable::Malformed),
    }
}

/// Returns the kind in `v1` if `kind` is a beta version with the same fields.
fn stable_twin(kind: &GroupVersionKind) -> Option<GroupVersionKind> {
    let is_same = SAME_AS_V1.contains(&(kind.group.as_str(), kind.version.as_str()));
    is_same.then(|| GroupVersionKind::new(&kind.group, "v1", &kind.kind))
}

/// Returns the served kind that an object of kube-apiserver belongs to, and converts the spec of a CRD to it.
fn upgrade(object: &mut Value) -> GroupVersionKind {
    let kind = kind_of(object);
    if (kind.group.as_str(), kind.version.as_str()) != (CRD_GROUP, "v1beta1") {
        return stable_twin(&kind).unwrap_or(kind);
    }
    if let Some(Value::Object(spec)) = object.get_mut("spec") {
        crd::spec_to_v1(spec);
    }
    GroupVersionKind::new(CRD_GROUP, "v1", kind.kind)
}

fn kind_of(object: &Value) -> GroupVersionKind {
    let object = Object::new(object);
    GroupVersionKind::from_api_version(object.api_version(), object.kind())
}

fn not_served(kind: &GroupVersionKind) -> Untranslatable {
    Untranslatable::NotServed {
        api_version: kind.api_version(),
        kind: kind.kind.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::{DNS_MARK, Migration, Translation, Untranslatable};
    use crate::store::Codec;
    use apiserver_core::GroupVersionKind;
    use bytes::Bytes;
    use jsontree::json;
    use kubeschema::protobuf;
    use support::Random;

    fn migration(prefix: &str) -> Migration {
        Migration::new(Codec::new(&[[1; 32]], Random::seeded(1)), prefix)
    }

    fn object(translation: Result<Translation, Untranslatable>) -> (String, Bytes) {
        match translation {
            Ok(Translation::Object { key, value, .. }) => (key, value),
            other => panic!("{other:?}"),
        }
    }

    /// The keys on the left are from the store of a kube-apiserver.
    #[test]
    fn keys_are_renamed_in_both_directions() {
        for (theirs, api_version, kind, ours) in [
            ("minions/b", "v1", "Node", "nodes/b"),
            (
                "controllers/a/b",
                "v1",
                "ReplicationController",
                "replicationcontrollers/a/b",
            ),
            ("services/specs/a/b", "v1", "Service", "services/a/b"),
            ("services/endpoints/a/b", "v1", "Endpoints", "endpoints/a/b"),
            (
                "ingress/a/b",
                "networking.k8s.io/v1",
                "Ingress",
                "networking.k8s.io/ingresses/a/b",
            ),
            ("deployments/a/b", "apps/v1", "Deployment", "apps/deployments/a/b"),
            ("secrets/a/b", "v1", "Secret", "secrets/a/b"),
            (
                "example.com/nodes/a/b",
                "example.com/v1",
                "Node",
                "example.com/nodes/a/b",
            ),
            (
                "apiregistration.k8s.io/apiservices/b",
                "apiregistration.k8s.io/v1",
                "APIService",
                "apiregistration.k8s.io/apiservices/b",
            ),
        ] {
            let migration = migration("/other");
            let theirs = format!("/other/{theirs}");
            let value =
                json!({"apiVersion": api_version, "kind": kind, "metadata": {"namespace": "a", "name": "b"}});
            let (key, value) = object(migration.import(theirs.as_bytes(), &value.to_string().into()));
            assert_eq!(key, format!("/registry/{ours}"));
            assert_eq!(value.starts_with(b"k8s:enc:"), kind == "Secret");
            let (key, value) = object(migration.export(key.as_bytes(), &value));
            assert_eq!(key, theirs);
            assert_eq!(jsontree::parse(&value).expect("plain JSON")["kind"], kind);
        }
    }

    #[test]
    fn only_our_own_dns_service_is_left_out_of_an_export() {
        let (label, ours) = DNS_MARK;
        for (proxy, selector, is_left_out) in [
            (ours, json!({}), true),
            (ours, json!({"a": "b"}), false),
            ("other", json!({}), false),
        ] {
            let service = json!({"apiVersion": "v1", "kind": "Service", "spec": {"selector": selector},
                "metadata": {"namespace": "kube-system", "name": "kube-dns", "labels": {label: proxy}}});
            let exported = migration("/registry").export(
                b"/registry/services/kube-system/kube-dns",
                &service.to_string().into(),
            );
            assert_eq!(exported.expect("readable") == Translation::Rebuilt, is_left_out);
        }
    }

    #[test]
    fn a_beta_version_with_the_fields_of_v1_is_read_and_others_are_named() {
        let range = json!({"apiVersion": "networking.k8s.io/v1", "kind": "ServiceCIDR",
            "metadata": {"name": "b"}, "spec": {"cidrs": ["10.0.0.0/24"]}});
        let encoded = protobuf::encode(&range).expect("encoded");
        let raw = protobuf::open(&encoded).expect("an envelope").raw;
        let stored_as = |version: &str| {
            let value = protobuf::seal(
                &GroupVersionKind::new("networking.k8s.io", version, "ServiceCIDR"),
                raw,
            );
            migration("/registry").import(b"/registry/servicecidrs/b", &value.into())
        };
        let (_, value) = object(stored_as("v1beta1"));
        let read = jsontree::parse(&value).expect("JSON");
        assert_eq!(
            (&read["apiVersion"], &read["spec"]),
            (&range["apiVersion"], &range["spec"])
        );
        assert_eq!(
            stored_as("v1alpha1").expect_err("unknown").to_string(),
            "Trireme doesn't serve ServiceCIDR in networking.k8s.io/v1alpha1"
        );
    }

    #[test]
    fn what_is_no_readable_object_is_told_apart() {
        let import =
            |key: &str, value: &'static str| migration("/registry").import(key.as_bytes(), &value.into());
        assert_eq!(
            import("/registry/masterleases/10.0.0.1", ""),
            Ok(Translation::Rebuilt)
        );
        let crd = r#"{"apiVersion": "apiextensions.k8s.io/v2", "kind": "CustomResourceDefinition", "metadata": {"name": "b"}}"#;
        let unknown = import("/registry/apiextensions.k8s.io/customresourcedefinitions/b", crd);
        std::assert_matches!(unknown, Err(Untranslatable::NotServed { .. }));
        assert_eq!(import("compact_rev_key", "7"), Ok(Translation::Rebuilt));
        assert_eq!(import("/calico/ipam", "x"), Ok(Translation::Unrelated));
        assert_eq!(
            import("/registry/pods/a/b", "junk"),
            Err(Untranslatable::Malformed)
        );
        assert_eq!(
            import("/registry/secrets/a/b", "k8s:enc:kms:v2:a:x"),
            Err(Untranslatable::Encrypted)
        );
    }
}
