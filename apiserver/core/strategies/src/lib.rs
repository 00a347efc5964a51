//! The strategies of the built-in kinds: how a written object is prepared and validated.
//!
//! These are pure functions over [`jsontree::Value`] trees. The server uses them through `apiserver_core`.

pub mod built_in_strategy;
pub mod validation;
