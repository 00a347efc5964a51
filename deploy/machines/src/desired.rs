//! The cluster's desired state: its settings, kept in the store with a revision, and the machines that converge on it.
//!
//! - `trireme apply` and a repeated `init` write a new revision ([`apply`], [`record`]).
//! - Each server and agent changes its own configuration file, and restarts in its turn ([`server`], [`node`]). It
//!   starts from that file, so it needs no quorum to boot.
//! - A start with new settings is a trial. If it fails, the machine goes back ([`local`]), and so does the cluster.
//! - An edit on one machine stays there and is reported as drift. The cluster adopts what all its servers run with.
//!   That is also how a cluster of an earlier release gets its first revision.

pub mod apply;
mod files;
pub mod local;
pub mod node;
pub mod record;
pub mod rollout;
pub mod server;
mod settings;
mod state;
#[cfg(test)]
mod tests;
