//! Custom resources: what a CustomResourceDefinition means.
//!
//! * [`Definition`]: what discovery, routing and the status of a definition need. Schemas are parsed when the first object
//!   is written or read, and kept as long as the definition stays the same. Unused definitions cost only their text.
//! * [`CustomVersion`]: one version of a definition, which a [`crate::Resource`] refers to. Its strategy defaults and
//!   validates by the schema, so that custom resources take the same write pipeline as built-in ones.
//! * [`conditions`]: which names are accepted, and whether the definition is established.
//!
//! Follows `apiextensions-apiserver/pkg` (1.36).

mod columns;
pub mod conditions;
mod crd;
mod format;
mod json_path;
mod lists;
mod pruning;
mod rules;
mod scale;
mod schema;
mod strategy;
#[cfg(test)]
mod tests;
mod validation;

pub use crd::{CustomVersion, Definition, Source};
pub(crate) use rules::check as check_rules;
pub use scale::ScalePaths;
pub use strategy::crd_strategy;
#[cfg(test)]
pub(crate) use tests::toys_with;
