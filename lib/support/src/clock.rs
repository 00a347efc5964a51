//! Wall-clock time, for timestamps that people read and certificates that expire.

use jiff::{SignedDuration, Timestamp};

/// A source of wall-clock time. Don't measure durations with it; use `tokio::time::Instant` for that.
pub trait WallClock: Send + Sync + 'static {
    fn now(&self) -> Timestamp;
}

/// The operating system's clock.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemClock;

impl WallClock for SystemClock {
    fn now(&self) -> Timestamp {
        Timestamp::now()
    }
}

/// Returns how far another machine's clock is ahead at least, or behind if that is negative. That machine has read
/// `time` between `asked` and `received` by our clock, so a slow response isn't taken for a wrong clock.
pub fn clock_offset(time: Timestamp, asked: Timestamp, received: Timestamp) -> SignedDuration {
    // Our clock may have been set back in between.
    time.duration_since(time.clamp(asked.min(received), asked.max(received)))
}
