//! Decides how much of the Raft log is kept for members that are behind.
//!
//! The log keeps a number of entries and a number of bytes, whichever is more. A leader also pins it for the
//! receiver of a snapshot, which would otherwise need the next snapshot as soon as it has one. Two limits
//! come before that: the free disk space, and the size at which a member that still lags is hopeless.

use kvstore_core::MemberId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// A member that has its snapshot loses its pin when it acknowledges no entry for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// The index up to which each rule would purge the log; 0 for no entry.
#[derive(Debug, Clone, Copy, Default)]
pub struct Marks {
    pub by_count: u64,
    pub by_bytes: u64,
    pub pinned: Option<u64>,
    pub hopeless: u64,
    pub by_disk: u64,
}

impl Marks {
    /// The entries up to this index go even if a member needs them.
    pub fn forced(self) -> u64 {
        self.hopeless.min(self.by_count).max(self.by_disk)
    }

    /// The index up to which the log is to be purged.
    pub fn due(self) -> u64 {
        let unneeded = self
            .by_count
            .min(self.by_bytes)
            .min(self.pinned.unwrap_or(u64::MAX));
        unneeded.max(self.forced())
    }
}

/// What replication and the task that purges the log tell each other.
#[derive(Default)]
pub struct Retention {
    /// Signals that enough entries were applied for another purge.
    pub grown: Notify,
    forced: AtomicU64,
    pins: Mutex<Pins>,
}

#[derive(Default)]
struct Pins {
    /// The indexes of the snapshots in flight.
    sending: Vec<u64>,
    /// For each member that has its snapshot, the last acknowledged index and when it was reached.
    following: BTreeMap<MemberId, (u64, Instant)>,
}

/// Keeps the entries after a snapshot until it is dropped.
pub struct Pin<'a> {
    retention: &'a Retention,
    index: u64,
}

impl Pin<'_> {
    /// Passes the pin to `member`, which has installed the snapshot.
    pub fn delivered(self, member: MemberId, now: Instant) {
        self.retention
            .pins
            .lock()
            .following
            .insert(member, (self.index, now));
    }
}

impl Drop for Pin<'_> {
    fn drop(&mut self) {
        let sending = &mut self.retention.pins.lock().sending;
        if let Some(at) = sending.iter().position(|index| *index == self.index) {
            sending.swap_remove(at);
        }
    }
}

impl Retention {
    /// Pins the log for a snapshot that ends at `index`.
    pub fn pin(&self, index: u64) -> Pin<'_> {
        self.pins.lock().sending.push(index);
        Pin {
            retention: self,
            index,
        }
    }

    /// Moves the pins to what the followers have `matched`, and returns the lowest.
    /// A pin ends when its member reaches `level`, stalls, or is no longer a follower of this member.
    pub fn advance(&self, matched: &BTreeMap<MemberId, u64>, level: u64, now: Instant) -> Option<u64> {
        let mut pins = self.pins.lock();
        pins.following.retain(|member, (index, since)| {
            let Some(&matched) = matched.get(member) else {
                return false;
            };
            if matched > *index {
                *index = matched;
                *since = now;
            }
            *index < level && now.duration_since(*since) < STALL_TIMEOUT
        });
        let following = pins.following.values().map(|(index, _)| index);
        following.chain(&pins.sending).min().copied()
    }

    /// Gives up the entries up to `index`.
    pub fn force(&self, index: u64) {
        self.forced.fetch_max(index, Ordering::Relaxed);
    }

    /// Whether the entry at `index` may no longer be sent. openraft purges nothing that an open stream still
    /// needs, so a follower that is slower than the writes would make the log grow without limit.
    pub fn is_given_up(&self, index: u64) -> bool {
        index < self.forced.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rule_that_keeps_most_decides_within_the_limits() {
        for (by_bytes, pinned, hopeless, by_disk, due) in [
            (950, None, 0, 0, 900),
            (500, None, 0, 0, 500),
            (500, Some(100), 0, 0, 100),
            (500, Some(100), 200, 0, 200),
            (990, Some(100), 950, 0, 900),
            (500, Some(100), 0, 980, 980),
        ] {
            let marks = Marks {
                by_count: 900,
                by_bytes,
                pinned,
                hopeless,
                by_disk,
            };
            assert_eq!(marks.due(), due, "{marks:?}");
        }
    }

    #[test]
    fn a_pin_lasts_while_its_member_is_catching_up() {
        let retention = Retention::default();
        let member = MemberId(2);
        let start = Instant::now();
        let advance = |matched, after| retention.advance(&[(member, matched)].into(), 1_000, start + after);

        let failed = retention.pin(100);
        let repeated = retention.pin(100);
        drop(failed);
        assert_eq!(advance(0, STALL_TIMEOUT * 9), Some(100));
        drop(repeated);
        assert_eq!(advance(0, Duration::ZERO), None);

        retention.pin(100).delivered(member, start);
        assert_eq!(advance(0, STALL_TIMEOUT / 2), Some(100));
        assert_eq!(advance(400, STALL_TIMEOUT * 2), Some(400));
        assert_eq!(advance(1_000, STALL_TIMEOUT * 2), None, "it is level");

        retention.pin(100).delivered(member, start);
        assert_eq!(advance(100, STALL_TIMEOUT), None, "it is dead");

        retention.pin(100).delivered(member, start);
        assert_eq!(
            retention.advance(&BTreeMap::new(), 1_000, start),
            None,
            "it was removed"
        );
    }
}
