//! The cluster's desired state: its settings, kept in the store with a revision, and what
//! machines report about it.
//!
//! [`crate::convergence`] makes the machines follow it.

pub mod files;
pub mod local;
pub mod node_rollout;
pub mod order;
pub mod record;
pub mod rollout;
pub mod settings;
pub mod state;
