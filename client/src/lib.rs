//! The commands that use a cluster through its API: `why`, `history`, `undo`, `release`, `dashboard`, `addons` and `debug`.
//!
//! This crate doesn't know how clusters are set up. The binary hands each command a [`cluster::Cluster`].

pub mod addons;
pub mod advice;
pub mod cluster;
mod command;
mod confirmation;
mod dashboard;
mod debug;
pub mod diagnosis;
pub mod history;
pub mod leaders;
pub mod output;
pub mod pod_network;
mod release;
mod selection;
pub mod status;
mod subject;
mod undo;
mod why;

pub use command::Command;
