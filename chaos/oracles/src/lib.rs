//! The oracles that both the simulations and `trireme chaos run` use, and the clients whose
//! records they check.
//!
//! An oracle is a pure function of the store's history. Each has a file that names its source. The clients in
//! [`editor`], [`applying`] and [`watcher`] take time and randomness from an [`Actor`], so they also run in
//! a simulation.

pub mod applying;
pub mod binding;
pub mod capacity;
pub mod editor;
pub mod fields;
mod history;
pub mod identity;
pub mod leading;
pub mod responses;
pub mod running;
pub mod watcher;
pub mod watches;
pub mod writers;

pub use history::{CLAIMS, CONFIG_MAPS, Change, LEASES, NODES, Objects, PODS, history};

use std::time::Duration;
use support::Random;

/// A broken invariant.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{invariant}: {what}")]
pub struct Breach {
    pub invariant: &'static str,
    /// What happened instead.
    pub what: String,
}

impl Breach {
    fn new(invariant: &'static str, what: String) -> Self {
        Self { invariant, what }
    }
}

/// The circumstances of a client.
pub trait Actor {
    fn name(&self) -> &str;
    fn random(&self) -> &Random;
    /// The time on the clock of [`Change::at`].
    fn now(&self) -> Duration;
    /// The timeout of one call.
    fn call_limit(&self) -> Duration;
    /// Waits between `from` and `to` milliseconds.
    fn think(&self, from: u64, to: u64) -> impl Future<Output = ()>;
    /// Whether the run has ended.
    fn is_done(&self) -> bool;
}
