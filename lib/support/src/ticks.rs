//! Ticks of the wall clock, at which the periodic writes of an idle cluster share one sync of the disk.
//!
//! Writers renew at a tick, and a store that expects them delays its sync until all have arrived. Nothing
//! depends on that: with clocks that differ or jump, each write has its own sync, and none comes later.
//!
//! Only the nodes of a small cluster renew at ticks. In a large one, they would arrive as a burst, and its
//! store is never idle anyway.

use jiff::Timestamp;
use std::time::Duration;

pub const TICK: Duration = Duration::from_millis(750);
/// A write belongs to a tick if it arrives this close to it.
const MARGIN: Duration = Duration::from_millis(15);
/// A store that has synced this recently isn't idle.
const QUIET: Duration = Duration::from_millis(100);

/// Returns the number of the last tick, and the time since then.
fn position(time: Duration) -> (u128, Duration) {
    let (time, tick) = (time.as_micros(), TICK.as_micros());
    (time / tick, Duration::from_micros((time % tick) as u64))
}

fn since_epoch(time: Timestamp) -> Duration {
    time.as_duration().unsigned_abs()
}

/// Shortens a period that begins at `start`, so that it ends at a tick. Only a multiple of [`TICK`] changes.
pub fn align(start: Timestamp, period: Duration) -> Duration {
    if !position(period).1.is_zero() {
        return period;
    }
    // A start just before a tick counts as one at that tick.
    let (_, late) = position(since_epoch(start) + MARGIN);
    period.saturating_sub(late.saturating_sub(MARGIN))
}

/// Decides when a sync waits for further writes.
#[derive(Debug, Default)]
pub struct Gathering {
    last_tick: Option<u128>,
    last_sync: Duration,
}

impl Gathering {
    /// Returns how long to delay a sync that is due `now`. It waits only if the store is idle, and the
    /// tick before had a write too.
    pub fn delay(&mut self, now: Timestamp) -> Duration {
        let now = since_epoch(now);
        let is_idle = std::mem::replace(&mut self.last_sync, now).abs_diff(now) >= QUIET;
        let (tick, offset) = position(now + MARGIN);
        let Some(left) = (MARGIN * 2).checked_sub(offset) else {
            return Duration::ZERO;
        };
        let is_expected = self.last_tick.replace(tick).is_some_and(|last| last + 1 == tick);
        if is_idle && is_expected {
            left
        } else {
            Duration::ZERO
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Gathering, TICK, Timestamp, align};

    fn at(millis: i64) -> Timestamp {
        Timestamp::from_millisecond(millis).expect("a time")
    }

    #[test]
    fn a_period_ends_at_a_tick_and_is_never_longer() {
        let aligned = |start, period| align(at(start), period).as_millis();
        assert_eq!(
            [7500, 7503, 7900, 8240].map(|start| aligned(start, TICK)),
            [750, 747, 350, 750]
        );
        assert_eq!(aligned(7900, TICK * 4), 2600);
        assert_eq!(aligned(7900, Duration::from_secs(1)), 1000);
    }

    #[test]
    fn only_the_first_expected_write_of_an_idle_store_waits() {
        let delays = |times: &[i64]| {
            let mut gathering = Gathering::default();
            times
                .iter()
                .map(|time| gathering.delay(at(*time)).as_millis())
                .collect::<Vec<_>>()
        };
        assert_eq!(delays(&[752, 1502, 1514, 1900, 2245]), [0, 13, 0, 0, 20]);
        assert_eq!(delays(&[752, 2252]), [0, 0], "a tick without a write");
        assert_eq!(delays(&[752, 1450, 1502]), [0, 0, 0], "a busy store");
    }
}
