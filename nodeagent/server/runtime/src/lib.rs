//! The node agent's clients of the container runtime, drivers, plugins and API servers.
//!
//! [`context::Context`] holds them, and the state that the higher parts of `nodeagent-server` share.

pub mod address_claims;
pub mod connections;
pub mod containerd;
pub mod context;
pub mod csi;
pub mod device_claims;
pub mod device_plugins;
mod file_contexts;
pub mod grpc_client;
pub mod image_records;
pub mod migrations;
pub mod network_health;
pub mod objects;
pub mod plugins;
pub mod policy_gate;
pub mod probe_counts;
pub mod rule_states;
pub mod runtime;
pub mod switches;
pub mod trials;
pub mod unix_server;
