//! Derives timeouts from measured round trips, syncs and delays of heartbeats.

use super::samples::{Peak, Recent};
use kvstore_core::MemberId;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The allowance for scheduling delays, which occur even on a LAN.
const SCHEDULING_MARGIN: Duration = Duration::from_millis(250);
/// Late heartbeats raise the election timeout to at most this value, which is etcd's default
/// election timeout.
const MAX_BUSY_TIMEOUT: Duration = Duration::from_secs(1);
/// Measured round trips and syncs are capped at this, because longer times indicate an outage.
const MAX_SAMPLE: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub struct Pace {
    /// The shortest election timeout.
    floor: Duration,
    round_trips: BTreeMap<MemberId, Recent>,
    syncs: Recent,
    gaps: Peak,
}

impl Pace {
    pub fn new(floor: Duration) -> Self {
        Self {
            floor,
            round_trips: BTreeMap::new(),
            syncs: Recent::default(),
            gaps: Peak::default(),
        }
    }

    pub fn record_round_trip(&mut self, member: MemberId, took: Duration) {
        self.round_trips
            .entry(member)
            .or_default()
            .record(took.min(MAX_SAMPLE));
    }

    pub fn record_sync(&mut self, took: Duration) {
        self.syncs.record(took.min(MAX_SAMPLE));
    }

    /// Records the time between two messages of a leader.
    /// Gaps beyond the election timeout are outages, and are ignored.
    pub fn record_gap(&mut self, gap: Duration, now: Instant) {
        if gap <= self.timeout(now) {
            self.gaps.record(gap, now);
        }
    }

    /// Forgets members that have left.
    pub fn retain(&mut self, is_member: impl Fn(MemberId) -> bool) {
        self.round_trips.retain(|id, _| is_member(*id));
    }

    /// The round trip to the farthest member.
    pub fn round_trip(&self) -> Duration {
        self.round_trips
            .values()
            .map(Recent::least)
            .max()
            .unwrap_or_default()
    }

    /// The election timeout: how long a leader may be silent. Heartbeats don't wait for responses or disks,
    /// so the round-trip time only matters when TCP has to retransmit a heartbeat.
    pub fn timeout(&self, now: Instant) -> Duration {
        let distant = self.slack() + self.round_trip();
        let busy = (self.gaps.get(now) * 2).min(MAX_BUSY_TIMEOUT);
        self.floor.max(distant).max(busy)
    }

    /// How long an election may take from the end of the pre-vote until the winner's first heartbeat arrives.
    /// That is 1.5 round trips plus two disk syncs, each of which may have to wait for an earlier sync.
    pub fn round(&self) -> Duration {
        self.slack() + self.round_trip() * 2 + self.syncs.median() * 4
    }

    /// The timeout of a small request to another member. It allows for a handshake and a sync.
    pub fn rpc_timeout(&self) -> Duration {
        Duration::from_secs(1) + self.round_trip() * 4 + self.syncs.median() * 2
    }

    fn slack(&self) -> Duration {
        self.floor.min(SCHEDULING_MARGIN)
    }
}

#[cfg(test)]
mod tests {
    use super::Pace;
    use kvstore_core::MemberId;
    use std::time::Duration;
    use tokio::time::Instant;

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    #[test]
    fn distance_lengthens_the_timeout_and_one_slow_probe_does_not() {
        let mut pace = Pace::new(ms(250));
        let now = Instant::now();
        pace.record_round_trip(MemberId(1), ms(0));
        pace.record_round_trip(MemberId(1), ms(900));
        assert_eq!(pace.timeout(now), ms(250));
        pace.record_round_trip(MemberId(2), ms(300));
        assert_eq!(pace.timeout(now), ms(550));
        pace.retain(|id| id == MemberId(1));
        assert_eq!(pace.timeout(now), ms(250));
    }

    #[test]
    fn slow_disks_lengthen_elections_but_not_the_timeout() {
        let mut pace = Pace::new(ms(250));
        let now = Instant::now();
        pace.record_sync(ms(200));
        assert_eq!((pace.timeout(now), pace.round()), (ms(250), ms(1050)));
    }

    #[test]
    fn late_heartbeats_lengthen_the_timeout_for_a_while_and_outages_do_not() {
        let mut pace = Pace::new(ms(250));
        let now = Instant::now();
        pace.record_gap(ms(5000), now);
        assert_eq!(pace.timeout(now), ms(250));
        for (gap, timeout) in [(200, 400), (390, 780), (700, 1000)] {
            pace.record_gap(ms(gap), now);
            assert_eq!(pace.timeout(now), ms(timeout));
        }
        assert_eq!(pace.timeout(now + ms(11_000)), ms(250));
    }

    #[test]
    fn a_configured_timeout_is_the_shortest() {
        let mut pace = Pace::new(ms(3000));
        let now = Instant::now();
        pace.record_round_trip(MemberId(1), ms(300));
        assert_eq!(pace.timeout(now), ms(3000));
        assert_eq!(Pace::new(ms(100)).timeout(now), ms(100));
    }
}
