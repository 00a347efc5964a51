//! Compiles the JSON decoders and encoders of built-in kinds once, instead of in every crate that uses them.
//!
//! At the optimisation levels 0, 1, `s` and `z`, rustc reuses the instances of generic functions that a
//! dependency has compiled at one of these levels. So such a crate calls `serde_json::from_str` or `kube::Api` as
//! usual, and gets the code from here. A crate at level 2 would compile its own copy, which for a pod takes about
//! a minute. It calls [`Decode`] and [`Encode`] instead, whose implementations aren't generic.

use k8s_openapi::api::{apps, autoscaling, batch, certificates, coordination, core, discovery};
use k8s_openapi::api::{networking, policy, rbac, resource, storage};
use k8s_openapi::apimachinery::pkg::runtime::RawExtension;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Result, Value};

/// A type whose decoder this crate has compiled.
pub trait Decode: Sized {
    /// Like `serde_json::from_str`.
    ///
    /// # Errors
    /// When the JSON doesn't fit the type.
    fn from_json(json: &str) -> Result<Self>;

    /// Makes rustc compile `serde_json::from_value`, with which tests make their objects. Nothing calls it.
    #[doc(hidden)]
    fn for_tests(_value: Value) -> Option<Result<Self>> {
        None
    }
}

/// A kind whose encoder this crate has compiled.
pub trait Encode {
    /// Like `serde_json::to_value`.
    fn to_value(&self) -> Value;
}

/// Like `serde_json::from_value`, but decodes the value's text. That is slower, and needs no second decoder.
///
/// # Errors
/// When the value doesn't fit the type.
pub fn from_value<K: Decode>(value: &Value) -> Result<K> {
    K::from_json(&value.to_string())
}

macro_rules! decode {
    ($($kind:ty,)*) => {$(
        impl Decode for $kind {
            // rustc would otherwise leave so small a function to the crates that call it.
            #[inline(never)]
            fn from_json(json: &str) -> Result<Self> {
                serde_json::from_str(json)
            }

            #[cfg(debug_assertions)]
            #[inline(never)]
            fn for_tests(value: Value) -> Option<Result<Self>> {
                Some(serde_json::from_value(value))
            }
        }
    )*};
}

macro_rules! decode_and_encode {
    ($($kind:ty,)*) => {$(
        decode!($kind,);

        impl Encode for $kind {
            #[inline(never)]
            fn to_value(&self) -> Value {
                serde_json::to_value(self).expect("API types have string keys only")
            }
        }
    )*};
}

decode_and_encode! {
    apps::v1::ControllerRevision,
    apps::v1::DaemonSet,
    apps::v1::Deployment,
    apps::v1::ReplicaSet,
    apps::v1::StatefulSet,
    autoscaling::v1::Scale,
    autoscaling::v2::HorizontalPodAutoscaler,
    batch::v1::CronJob,
    batch::v1::Job,
    certificates::v1::CertificateSigningRequest,
    coordination::v1::Lease,
    core::v1::ConfigMap,
    core::v1::Endpoints,
    core::v1::Namespace,
    core::v1::Node,
    core::v1::PersistentVolume,
    core::v1::PersistentVolumeClaim,
    core::v1::Pod,
    core::v1::ReplicationController,
    core::v1::ResourceQuota,
    core::v1::Secret,
    core::v1::Service,
    core::v1::ServiceAccount,
    discovery::v1::EndpointSlice,
    networking::v1::NetworkPolicy,
    networking::v1::ServiceCIDR,
    policy::v1::PodDisruptionBudget,
    rbac::v1::ClusterRole,
    resource::v1::DeviceClass,
    resource::v1::ResourceClaim,
    resource::v1::ResourceClaimTemplate,
    resource::v1::ResourceSlice,
    storage::v1::CSIDriver,
    storage::v1::CSINode,
    storage::v1::CSIStorageCapacity,
    storage::v1::StorageClass,
    storage::v1::VolumeAttachment,
    storage::v1::VolumeAttributesClass,
}

decode! {
    batch::v1::JobTemplateSpec,
    core::v1::PodTemplateSpec,
    resource::v1::ResourceClaimTemplateSpec,
    RawExtension,
    // The containers and the init containers of a pod.
    (Vec<core::v1::Container>, Option<Vec<core::v1::Container>>),
}

/// Makes rustc compile the encoders with which `kube::Api` sends these kinds. Nothing calls these functions.
pub static INSTANCES: &[fn(&str) -> Result<()>] = &[
    to_text::<core::v1::Node>,
    to_text::<core::v1::Pod>,
    to_text::<resource::v1::ResourceClaim>,
];

fn to_text<K: DeserializeOwned + Serialize>(json: &str) -> Result<()> {
    serde_json::to_vec(&serde_json::from_str::<K>(json)?).map(drop)
}
