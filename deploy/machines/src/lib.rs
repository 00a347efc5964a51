//! The lifecycle of a machine in a cluster: `init`, `join`, `leave`, backup and restore,
//! upgrade, key rotation and `doctor`.
//!
//! This crate doesn't depend on local clusters. Commands that also support them take a function
//! that opens one.

pub mod access;
mod address;
pub mod backup;
pub mod bootstrap;
mod bundle;
pub mod chosen;
pub mod cli;
mod cluster_record;
pub mod commands;
pub mod convergence;
pub mod daemon;
mod dedication;
pub mod desired;
pub mod discovery;
pub mod doctor;
mod duplicate_name;
pub mod foreground;
pub mod given_flags;
pub mod images;
pub mod integrity;
pub mod keys;
mod leave;
mod maintenance;
mod migrations;
mod named_files;
mod node_access;
pub mod overview;
pub mod ownership;
pub mod permissions;
pub mod processes;
pub mod proxy;
mod quorum;
mod records;
mod regression;
pub mod rejoin;
pub mod reset_quorum;
mod restart;
pub mod restore;
pub mod revocation;
mod rotation;
mod sandbox;
pub mod server_data;
pub mod servers;
pub mod setup;
mod stranded_claims;
mod survivors;
pub mod systemd;
pub mod token;
pub mod tokens;
pub mod topology;
mod turn;
pub mod unfinished;
pub mod upgrade;
