//! Simulations of whole clusters in every topology: the components are real, while network, clock, disk,
//! randomness and container runtime are simulated. The store alone has its own, cheaper simulation in
//! `chaos-store`, whose faults, recorders and runner are also used here.
//!
//! One seed determines everything. A simulation run (a "world") must run in its own process, because tokio's
//! task ids are global and determine the order of drops in a crash.
//!
//! Simulated clusters use plain TCP and static tokens, because TLS takes randomness from the
//! operating system.

mod data_plane;
mod failover;
mod final_state;
mod health;
mod hosts;
mod identities;
mod invariants;
mod leader_client;
mod observer;
mod options;
mod recovery;
mod runner;
mod stalls;
mod tenants;
mod topology;
mod users;
mod world;

pub use options::{LeaderFault, Options, Recovery, Workload};
pub use tenants::TenantKind;
pub use topology::{Machine, Role, Topology, with_role};
pub use world::{Report, run};

use chaos_oracles::fields;
