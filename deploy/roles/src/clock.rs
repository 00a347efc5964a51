//! The wall clock of a machine in a local cluster, which a fault can shift.
//! Such machines share the host's clock.

use jiff::{SignedDuration, Timestamp};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, AtomicU64, Ordering};
use std::time::Instant;
use support::{Env, WallClock};

/// Names a file with the seconds by which the clock is ahead. Without that file, the clock is right.
pub const SHIFT_FILE: &str = "TRIREME_CLOCK_SHIFT_FILE";
/// The file is read at most once in so many milliseconds.
const RELOAD_MS: u128 = 250;

/// Returns the environment of a component: the real one, with a clock that follows [`SHIFT_FILE`]
/// if that is set.
pub fn env() -> Env {
    let mut env = Env::production();
    if let Some(file) = std::env::var_os(SHIFT_FILE) {
        env.clock = Arc::new(Shifted::new(file.into()));
    }
    env
}

struct Shifted {
    file: PathBuf,
    origin: Instant,
    /// The number of the period in which the file was last read.
    period: AtomicU64,
    seconds: AtomicI32,
}

impl Shifted {
    fn new(file: PathBuf) -> Self {
        Self {
            file,
            origin: Instant::now(),
            period: AtomicU64::new(u64::MAX),
            seconds: AtomicI32::new(0),
        }
    }
}

impl WallClock for Shifted {
    fn now(&self) -> Timestamp {
        let period = (self.origin.elapsed().as_millis() / RELOAD_MS) as u64;
        if self.period.swap(period, Ordering::Relaxed) != period {
            let seconds = std::fs::read_to_string(&self.file)
                .ok()
                .and_then(|text| text.parse().ok());
            self.seconds.store(seconds.unwrap_or(0), Ordering::Relaxed);
        }
        Timestamp::now() + SignedDuration::from_secs(self.seconds.load(Ordering::Relaxed).into())
    }
}
