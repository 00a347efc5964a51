//! Lets `kube::Api` use the decoders and encoders of `kubekinds` in crates that are optimised for speed.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Resource;
use kubekinds::{Decode, Encode};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;
use std::borrow::Cow;

/// An object of the kind `K`. Such a crate would compile a decoder of its own for `Api<K>`, but not for
/// `Api<Precompiled<K>>`. An object passes through a JSON value, so this suits only occasional requests.
#[derive(Debug, Clone)]
pub struct Precompiled<K>(pub K);

impl<'de, K: Decode> Deserialize<'de> for Precompiled<K> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let value = Value::deserialize(deserializer)?;
        kubekinds::from_value(&value).map(Self).map_err(D::Error::custom)
    }
}

impl<K: Encode> Serialize for Precompiled<K> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.to_value().serialize(serializer)
    }
}

impl<K: Resource<DynamicType = ()>> Resource for Precompiled<K> {
    type DynamicType = ();
    type Scope = K::Scope;

    fn kind(none: &()) -> Cow<'_, str> {
        K::kind(none)
    }

    fn group(none: &()) -> Cow<'_, str> {
        K::group(none)
    }

    fn version(none: &()) -> Cow<'_, str> {
        K::version(none)
    }

    fn plural(none: &()) -> Cow<'_, str> {
        K::plural(none)
    }

    fn meta(&self) -> &ObjectMeta {
        self.0.meta()
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        self.0.meta_mut()
    }
}
