//! The rules of Kubernetes that several components must apply in the same way.
//!
//! Every rule is a pure function, without I/O, a clock or hash maps.
//! Each module names its source in Kubernetes 1.36, and assumes that release's default feature gates.
//!
//! Most rules take the types of `k8s-openapi`. The API server keeps objects as JSON, so it implements
//! [`resources::PodResources`] and builds a [`selector::Selector`] directly on the JSON.
//! It decodes objects into those types only for quotas.

pub mod address;
pub mod built_in;
pub mod certificates;
pub mod csi_migration;
pub mod declared_features;
pub mod dns_settings;
pub mod folder_volumes;
pub mod hash;
pub mod hold;
pub mod host_ports;
pub mod names;
pub mod network_conditions;
pub mod node_affinity;
pub mod qos;
pub mod quota;
pub mod resources;
pub mod selector;
pub mod status;
pub mod template;
pub mod toleration;
pub mod well_known;

#[cfg(test)]
fn decode<T: serde::de::DeserializeOwned>(value: serde_json::Value) -> T {
    serde_json::from_value(value).expect("the test's JSON has this type")
}
