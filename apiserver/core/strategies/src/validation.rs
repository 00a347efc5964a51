//! Validates built-in objects before they are stored.
//!
//! Runs after defaulting and admission. Follows `pkg/apis/*/validation/validation.go` (1.36): the same
//! fields, kinds of error and texts. The shape (types, unknown fields) is checked earlier, by the schema.
//!
//! An update may keep the invalid values that the stored object has, because it may have been stored
//! before the rule existed.

mod admission_policy;
mod autoscaling;
mod batch;
mod certificates;
mod check;
mod cluster;
mod config;
mod crd;
mod csi;
mod devices;
mod dispatch;
mod disruption;
mod endpoints;
mod event;
mod extension;
mod flow_control;
mod limit_range;
mod networking;
mod node;
mod pod;
mod quota;
mod rbac;
mod review;
mod scheduling;
mod service;
mod storage;
#[cfg(test)]
mod tests;
mod warning;
mod workload;

use apiserver_objects_core::area::Area;
use apiserver_objects_core::field_error::ErrorList;
use jsontree::Value;

use self::dispatch::{extensions, infrastructure, workloads};

pub(crate) use check::canonical_ip;
pub(crate) use devices::device_id;
pub use review::{access_review, ignored_selectors};
pub use service::cluster_ip_fields;
pub use warning::{for_object as warnings, for_status as status_warnings};

/// Checks a new object of a built-in resource. `apiserver_core::metadata::validate` checks the metadata.
pub fn validate(group: &str, plural: &str, object: &Value) -> ErrorList {
    match Area::for_resource(group, plural) {
        Area::Workloads => workloads::create(group, plural, object),
        Area::Extensions => extensions::create(group, plural, object),
        Area::Infrastructure => infrastructure::create(group, plural, object),
    }
}

/// Checks a changed object against the old one.
pub fn validate_update(group: &str, plural: &str, new: &Value, old: &Value) -> ErrorList {
    match Area::for_resource(group, plural) {
        Area::Workloads => workloads::update(group, plural, new, old),
        Area::Extensions => extensions::update(group, plural, new, old),
        Area::Infrastructure => infrastructure::update(group, plural, new, old),
    }
}

/// Checks an update of a subresource.
pub fn validate_subresource_update(
    group: &str,
    plural: &str,
    subresource: &str,
    new: &Value,
    old: &Value,
) -> ErrorList {
    match Area::for_resource(group, plural) {
        Area::Workloads => workloads::subresource(group, plural, subresource, new, old),
        Area::Extensions => extensions::subresource(plural, new, old),
        Area::Infrastructure => infrastructure::subresource(group, plural, subresource, new, old),
    }
}
