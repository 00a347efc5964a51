//! The objects of the Kubernetes API: their resources, decoding, defaults, conversion, selectors,
//! tables and errors.
//!
//! These are pure functions over [`jsontree::Value`] trees. The server uses them through `apiserver_core`.

pub mod admission_env;
pub mod area;
pub mod conversion;
pub mod custom;
pub mod defaults;
pub mod field_error;
pub mod field_selector;
pub mod field_validation;
pub mod group_resource;
pub mod label_selector;
pub mod object_meta;
pub mod options;
pub mod pod;
pub mod request_info;
pub mod resource;
pub mod status;
pub mod strategy;
pub mod table;
pub mod tree;
pub mod version_order;
pub mod zero_values;

pub use field_error::{ErrorList, FieldError, FieldErrorKind, FieldPath};
pub use group_resource::{GroupResource, GroupVersionResource};
pub use kuberules::names;
pub use kubeschema::GroupVersionKind;
pub use request_info::RequestInfo;
pub use resource::Resource;
pub use status::{ApiError, Reason};
