//! Custom resources and their CustomResourceDefinitions (CRDs).
//!
//! * [`Crd`]: a parsed CRD, for discovery, routing and its status. Schemas are compiled when the
//!   first object is written or read, and cached until the CRD's spec changes. An unused CRD
//!   costs only the memory of its JSON.
//! * [`CustomVersion`]: one version of a CRD, which a [`crate::Resource`] refers to. Its strategy defaults
//!   and validates by the schema, so that custom resources take the same write pipeline as built-in ones.
//! * [`conditions`]: decides which names are accepted, and whether the CRD is established.
//!
//! Follows `apiextensions-apiserver/pkg` (1.36).

mod columns;
pub mod conditions;
mod crd;
pub mod defaults;
mod embedded;
pub mod field_path;
mod format;
mod json_path;
mod lists;
mod metadata_defaults;
mod pruning;
mod rules;
mod scale;
mod schema;
mod strategy;
mod subschemas;
#[cfg(test)]
mod tests;
mod validation;

pub use crd::{Crd, CustomVersion, Source};
pub use format::is_known as is_known_format;
pub use rules::environment as rule_environment;
pub use scale::ScalePaths;
pub use schema::{normal_schema, subschema};
pub use subschemas::check_subschemas;
