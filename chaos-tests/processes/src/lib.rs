//! Runs store members as real processes, with their own network namespaces and disks, under faults caused by
//! the kernel. Clients, observer and oracles are those of the store's simulation. Any program that takes
//! etcd's flags can be the member. Whole clusters get their faults from `trireme chaos run`.
//!
//! A simulation can't show that signals, sockets, files and the scheduler behave as they are simulated.
//! These tests can't repeat a run: a seed determines what is done and when, but not the outcome.
//!
//! The modules in order: [`Plan`] → [`run`] (starts, steps, heals) → [`places`] (namespaces, links, disks)
//! → [`faults`] (planned and conducted by `chaos-engine`) → the oracles of `chaos-store` →
//! [`Report`] with [`figures`].

pub mod faults;
pub mod figures;
pub mod network;
pub mod places;
mod report;
mod world;

pub use report::Report;
pub use world::{Plan, run};
