//! The pure core of the Kubernetes API: plain functions over object trees.
//!
//! Objects are [`serde_json::Value`] trees with ordered maps, so that every response is the same in every run.
//! Nothing here reads a clock, generates random numbers or accesses the network: the time, random numbers and other
//! objects are arguments.

pub mod admission;
mod admission_env;
pub mod apply;
mod area;
pub mod audit;
pub mod authorization;
mod built_in_strategy;
pub mod continue_token;
pub mod conversion;
pub mod custom;
pub mod defaults;
pub mod deletion;
pub mod discovery;
pub mod field_error;
pub mod field_selector;
pub mod field_validation;
pub mod flow_control;
mod group_resource;
pub mod history;
pub mod label_selector;
pub mod limits;
pub mod metadata;
mod object_meta;
pub mod openapi;
pub mod options;
pub mod owner_references;
pub mod patch;
mod pod;
pub mod registry;
pub mod request_info;
pub mod resource;
pub mod resource_lists;
pub mod resource_version;
pub mod routes;
pub mod service_ip;
pub mod status;
pub mod strategy;
pub mod table;
pub mod tree;
pub mod usage;
pub mod validation;
mod version_order;
pub mod zero_values;

pub use field_error::{ErrorList, FieldError, FieldErrorKind, FieldPath};
pub use group_resource::{GroupResource, GroupVersionResource};
pub use kuberules::names;
pub use kubeschema::GroupVersionKind;
pub use registry::Registry;
pub use request_info::RequestInfo;
pub use resource::Resource;
pub use status::{ApiError, Reason};
