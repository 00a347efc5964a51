//! Local clusters and their chaos tests. Each node is a network namespace on this machine, and each component
//! is a background process.

pub mod access;
pub mod apply;
mod chaos;
pub mod choice;
pub mod cli;
pub mod cluster;
pub mod commands;
mod context;
mod driver;
mod forwarding;
mod health;
pub mod keys;
mod listings;
mod load;
mod logs;
mod machine;
mod migrations;
pub mod minikube;
pub mod needs;
mod network;
mod preflight;
pub mod profile;
pub mod sandbox;
mod service;
pub mod simulated;
mod snapshot;
mod snapshot_store;
pub mod store;
mod twin;
pub mod upgrade;
mod zstd;
