//! The node agent's pod workers: containers, volumes, probes and status.

mod cdi;
mod grpc_health;
pub mod migrations;
pub mod pod;
pub mod pod_resources;
pub mod shutdown;
