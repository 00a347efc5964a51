//! Measures how busy the controllers are, to decide how long reports of progress are collected for one plan.

use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;

const WINDOW: Duration = Duration::from_secs(1);
/// Up to this many writes in a window, nothing is delayed.
const QUIET_WRITES: u32 = 20;
/// Each further write adds this much, up to `MAX_DELAY`.
const DELAY_PER_WRITE: Duration = Duration::from_millis(5);
const MAX_DELAY: Duration = Duration::from_secs(1);
/// An intermediate step waits this many times as long, so that a pod has time to start.
const LONG_DELAY_FACTOR: u32 = 10;
const MAX_LONG_DELAY: Duration = Duration::from_secs(3);

/// The recent writes of all controllers.
pub(super) struct WriteRate(Mutex<Windows>);

struct Windows {
    began: Instant,
    current: u32,
    previous: u32,
}

impl WriteRate {
    pub(super) fn new() -> Self {
        Self(Mutex::new(Windows {
            began: Instant::now(),
            current: 0,
            previous: 0,
        }))
    }

    pub(super) fn count(&self) {
        let mut windows = self.0.lock();
        windows.advance();
        windows.current += 1;
    }

    pub(super) fn delay(&self) -> Duration {
        let mut windows = self.0.lock();
        windows.advance();
        let excess = windows.current.max(windows.previous).saturating_sub(QUIET_WRITES);
        (DELAY_PER_WRITE * excess).min(MAX_DELAY)
    }

    pub(super) fn long_delay(&self) -> Duration {
        (self.delay() * LONG_DELAY_FACTOR).min(MAX_LONG_DELAY)
    }
}

impl Windows {
    fn advance(&mut self) {
        let age = self.began.elapsed();
        if age >= WINDOW {
            self.previous = if age < 2 * WINDOW { self.current } else { 0 };
            self.current = 0;
            self.began += age;
        }
    }
}
