//! Brings the machines to the cluster's [desired state](crate::desired).
//!
//! - `trireme apply` and a repeated `init` write a new revision ([`apply`]).
//! - Each server and agent changes its own configuration file, and restarts in its turn ([`server`],
//!   [`node`]). It starts from that file, so it needs no quorum to boot.
//! - A start with new settings is a trial. If it makes anything worse, the machine goes back, and so does
//!   the cluster.
//! - A machine upgrades itself to the release that the file names ([`release`]).
//! - An edit on one machine stays there and is reported as drift. The cluster adopts what all its servers run
//!   with. A cluster without a revision gets its first one from a server's settings.

pub mod apply;
mod apply_release;
mod coordinator;
pub mod directive;
mod encryption;
pub mod export;
#[cfg(test)]
mod file_tests;
mod locations;
pub mod node;
mod node_trial;
pub mod release;
mod removals;
pub mod review;
pub mod revisions;
pub mod server;
pub mod target_cluster;
#[cfg(test)]
mod tests;
mod waiting;
mod wanted;
