//! The simulated wall clock, with a skew for each machine.

use crate::WallClock;
use jiff::{SignedDuration, Timestamp};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

/// The start time of every simulation: 2026-01-01T00:00:00Z.
const EPOCH_SECONDS: i64 = 1_767_225_600;

/// How far a machine's clock is ahead of simulated time in milliseconds; negative if it is behind.
/// All clones belong to the same machine.
#[derive(Debug, Clone, Default)]
pub struct Skew(Arc<AtomicI64>);

impl Skew {
    /// Sets how far the clock is ahead; negative if it is behind.
    pub fn set(&self, ahead: SignedDuration) {
        let millis = i64::try_from(ahead.as_millis()).unwrap_or(0);
        self.0.store(millis, Ordering::Relaxed);
    }

    fn get(&self) -> SignedDuration {
        SignedDuration::from_millis(self.0.load(Ordering::Relaxed))
    }
}

/// A simulated wall clock. It reads a fixed start time, plus the elapsed simulated time, plus the
/// machine's skew.
#[derive(Debug, Clone, Default)]
pub struct SimClock {
    skew: Skew,
}

impl SimClock {
    /// Creates the clock of a machine with this skew.
    pub fn new(skew: &Skew) -> Self {
        Self { skew: skew.clone() }
    }
}

impl WallClock for SimClock {
    fn now(&self) -> Timestamp {
        let epoch = Timestamp::from_second(EPOCH_SECONDS).expect("a constant within range");
        // There is no elapsed time before the simulation has started.
        epoch + turmoil::sim_elapsed().unwrap_or(Duration::ZERO) + self.skew.get()
    }
}
