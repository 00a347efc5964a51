//! The times of an election. They follow the measured writes of the Lease, so a slow webhook or store needs no setting.

use std::collections::VecDeque;
use std::time::Duration;

/// Two leases then cost the store fewer than three writes a second.
const RENEW_INTERVAL: Duration = Duration::from_millis(750);
/// The duration of a lease while writes are fast.
const DURATION: Duration = Duration::from_millis(1700);
/// Without fences, these are upstream's: the interval, the duration, and how long before its end a leader stops writing.
const UNFENCED_INTERVAL: Duration = Duration::from_secs(2);
const UNFENCED_DURATION: Duration = Duration::from_secs(15);
pub(super) const UNFENCED_MARGIN: Duration = Duration::from_secs(5);
/// The number of writes that are remembered.
const WRITES: usize = 16;
/// A write counts as this at most. It is a little more than the longest timeout of a webhook.
const SLOWEST_WRITE: Duration = Duration::from_secs(35);
/// A request isn't late before this time.
const LATE: Duration = Duration::from_millis(400);

/// What keeps a former leader from writing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Protection {
    /// The store refuses its writes.
    Fence,
    /// It stops long before its lease ends.
    Margin,
}

impl Protection {
    pub(super) fn renew_interval(self) -> Duration {
        match self {
            Self::Fence => RENEW_INTERVAL,
            Self::Margin => UNFENCED_INTERVAL,
        }
    }
}

/// How long the last writes took, from when they were due. That includes the time in which the process didn't run.
#[derive(Debug, Default)]
pub(super) struct WriteTimes(VecDeque<Duration>);

impl WriteTimes {
    pub(super) fn note(&mut self, took: Duration) {
        self.0.truncate(WRITES - 1);
        self.0.push_front(took.min(SLOWEST_WRITE));
    }

    /// How long candidates must wait for the next renewal.
    pub(super) fn lease_duration(&self, protection: Protection) -> Duration {
        let needed = protection.renew_interval() + self.slow() * 3;
        let duration = match protection {
            Protection::Fence => needed.max(DURATION),
            Protection::Margin => (needed + UNFENCED_MARGIN).max(UNFENCED_DURATION),
        };
        // The lease holds whole milliseconds.
        duration.saturating_sub(Duration::from_nanos((duration.subsec_nanos() % 1_000_000).into()))
    }

    /// After this time without an answer, another server is asked as well.
    pub(super) fn late_after(&self) -> Duration {
        (self.slow() * 2).max(LATE)
    }

    /// The second slowest, because one pause or one election of the store says nothing about the next write.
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
