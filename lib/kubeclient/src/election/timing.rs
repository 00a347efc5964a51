//! The timing of an election. It adapts to the measured latency of Lease writes, so a slow webhook or store
//! needs no configuration.

use crate::term::{Protection, UNFENCED_MARGIN};
use std::collections::VecDeque;
use std::time::Duration;

/// The interval between renewals. Those of the scheduler and the controller manager share a sync of the disk.
const RENEW_INTERVAL: Duration = support::ticks::TICK;
/// The duration of a lease while writes are fast.
const DURATION: Duration = Duration::from_millis(1700);
/// Upstream's renewal interval and lease duration, which apply without fencing.
const UNFENCED_INTERVAL: Duration = Duration::from_secs(2);
const UNFENCED_DURATION: Duration = Duration::from_secs(15);
/// The number of latency samples that are kept.
const WRITES: usize = 16;
/// The cap for a latency sample. It is a little more than the longest timeout of a webhook.
const MAX_WRITE_LATENCY: Duration = Duration::from_secs(35);
/// The minimum time to wait for a response before a copy of the request is sent to another server.
const MIN_HEDGE_DELAY: Duration = Duration::from_millis(400);

impl Protection {
    pub(super) fn renew_interval(self) -> Duration {
        match self {
            Self::Fence => RENEW_INTERVAL,
            Self::Margin => UNFENCED_INTERVAL,
        }
    }
}

/// The latencies of recent Lease writes. Each is measured from when the write should have started, so it
/// includes any time that the process was paused.
#[derive(Debug, Default)]
pub(super) struct WriteTimes(VecDeque<Duration>);

impl WriteTimes {
    pub(super) fn note(&mut self, took: Duration) {
        self.0.truncate(WRITES - 1);
        self.0.push_front(took.min(MAX_WRITE_LATENCY));
    }

    /// Returns the lease duration to announce, based on recent latencies.
    pub(super) fn lease_duration(&self, protection: Protection) -> Duration {
        let needed = protection.renew_interval() + self.slow() * 3;
        let duration = match protection {
            Protection::Fence => needed.max(DURATION),
            Protection::Margin => (needed + UNFENCED_MARGIN).max(UNFENCED_DURATION),
        };
        // The duration is truncated, because the Lease stores whole milliseconds.
        duration.saturating_sub(Duration::from_nanos((duration.subsec_nanos() % 1_000_000).into()))
    }

    /// Returns the time without a response after which a request is also sent to another server.
    pub(super) fn late_after(&self) -> Duration {
        (self.slow() * 2).max(MIN_HEDGE_DELAY)
    }

    /// Returns the second-highest recent latency. The highest is ignored, because a single outlier, such as a
    /// process pause or a raft election, doesn't predict the next write.
    fn slow(&self) -> Duration {
        let mut times = Vec::from(self.0.clone());
        times.sort_unstable();
        times
            .get(times.len().saturating_sub(2))
            .copied()
            .unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Protection, WRITES, WriteTimes};

    #[test]
    fn the_duration_follows_lasting_slowness_but_not_one_slow_write() {
        let mut times = WriteTimes::default();
        let mut after = |count: usize, millis: u64| {
            (0..count).for_each(|_| times.note(Duration::from_millis(millis)));
            [Protection::Fence, Protection::Margin].map(|kind| times.lease_duration(kind).as_millis())
        };
        assert_eq!(after(3, 5), [1700, 15_000]);
        assert_eq!(after(1, 10_000), [1700, 15_000]);
        assert_eq!(after(1, 10_000), [30_750, 37_000]);
        assert_eq!(after(WRITES, 5), [1700, 15_000]);
    }
}
