//! The node agent's access to its machine: files, mounts, cgroups and routes, behind [`host::NodeHost`].
//!
//! As the lowest part of `nodeagent-server`, it also has the configuration, the metrics and the
//! supervision of tasks.

pub mod config;
pub mod credential_providers;
pub mod daemon;
pub mod foreign_files;
pub mod host;
pub mod known_servers;
pub mod locks;
pub mod metrics;
pub mod migrations;
pub mod programs;
pub mod registries;
pub mod se_linux;
pub mod shutdown_notice;
pub mod small_pages;
pub mod tasks;
