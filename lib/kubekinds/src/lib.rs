//! Compiles the JSON decoders and encoders of built-in kinds once, instead of in every crate that uses them.
//!
//! At the optimisation levels 0, 1, `s` and `z`, rustc reuses the instances of generic functions that a
//! dependency has compiled at one of these levels. So a crate that depends on this one calls
//! `serde_json::from_str` as usual, and gets the code from here. A kind that isn't listed works too, but each
//! crate compiles it again.

use k8s_openapi::api::{apps, autoscaling, batch, certificates, coordination, core, discovery};
use k8s_openapi::api::{networking, policy, rbac, resource, storage};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Result, Value};

/// Like `serde_json::from_value`, but decodes the value's text. That is slower, and needs no second decoder.
///
/// # Errors
/// When the value doesn't fit the type.
pub fn from_value<K: DeserializeOwned>(value: &Value) -> Result<K> {
    serde_json::from_str(&value.to_string())
}

/// Makes rustc compile the instances. Nothing calls these functions.
pub static INSTANCES: &[fn(&str) -> Result<()>] = &[
    to_value::<apps::v1::ControllerRevision>,
    to_value::<apps::v1::DaemonSet>,
    to_value::<apps::v1::Deployment>,
    to_value::<apps::v1::ReplicaSet>,
    to_value::<apps::v1::StatefulSet>,
    to_value::<autoscaling::v2::HorizontalPodAutoscaler>,
    to_value::<batch::v1::CronJob>,
    to_value::<batch::v1::Job>,
    to_value::<certificates::v1::CertificateSigningRequest>,
    to_value::<coordination::v1::Lease>,
    to_value::<core::v1::ConfigMap>,
    to_value::<core::v1::Endpoints>,
    to_value::<core::v1::Namespace>,
    to_value::<core::v1::PersistentVolume>,
    to_value::<core::v1::PersistentVolumeClaim>,
    to_value::<core::v1::Pod>,
    to_value::<core::v1::ReplicationController>,
    to_value::<core::v1::ResourceQuota>,
    to_value::<core::v1::Service>,
    to_value::<core::v1::ServiceAccount>,
    to_value::<discovery::v1::EndpointSlice>,
    to_value::<networking::v1::ServiceCIDR>,
    to_value::<policy::v1::PodDisruptionBudget>,
    to_value::<rbac::v1::ClusterRole>,
    to_value::<resource::v1::ResourceClaim>,
    to_value::<storage::v1::VolumeAttachment>,
    to_text::<core::v1::Node>,
    to_text::<core::v1::Pod>,
    to_text::<resource::v1::ResourceClaim>,
    decode_only::<core::v1::Secret>,
    decode_only::<networking::v1::NetworkPolicy>,
    decode_only::<resource::v1::DeviceClass>,
    decode_only::<resource::v1::ResourceClaimTemplate>,
    decode_only::<resource::v1::ResourceSlice>,
    decode_only::<storage::v1::CSIDriver>,
    decode_only::<storage::v1::CSINode>,
    decode_only::<storage::v1::StorageClass>,
    decode_only::<storage::v1::VolumeAttributesClass>,
];

fn decode<K: DeserializeOwned>(json: &str) -> Result<K> {
    // Tests make their objects from values.
    #[cfg(debug_assertions)]
    serde_json::from_value::<K>(serde_json::from_str(json)?)?;
    serde_json::from_str(json)
}

fn decode_only<K: DeserializeOwned>(json: &str) -> Result<()> {
    decode::<K>(json).map(drop)
}

fn to_value<K: DeserializeOwned + Serialize>(json: &str) -> Result<()> {
    serde_json::to_value(decode::<K>(json)?).map(drop)
}

fn to_text<K: DeserializeOwned + Serialize>(json: &str) -> Result<()> {
    serde_json::to_vec(&decode::<K>(json)?).map(drop)
}
