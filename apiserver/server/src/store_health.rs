//! The health of the store's members. The console, `trireme status`, upgrades and key rotations
//! all use this one check.
//!
//! [`observe`] queries the members, and [`evaluate`] is a pure function of their reports.
//!
//! Invariants:
//! - A member is healthy only if it makes progress: it passes a linearizable read, commits a write, and
//!   applies what the leader had committed when the observation began. Knowing a leader isn't enough.
//! - A value that a member didn't report is `None`, never zero.

mod machine;
mod probe;
#[cfg(test)]
mod tests;
mod topology;
mod verdict;

pub use crate::config::host;
pub use machine::{MACHINES, Machine};
pub use probe::{Observation, observe};
pub use topology::{Move, Size, StoreKind, TOPOLOGY, Topology};
pub use verdict::{MemberHealth, Quorum, StoreHealth, evaluate, majority};
