//! The time on which most members agree.
//!
//! The store itself needs no wall clock. But its members probe each other once a second, over connections that
//! outlast a leap of a clock, so they are the best witnesses of whose clock is wrong. `Status` reports their time,
//! and an API server compares its own clock with it.

use jiff::{SignedDuration, Timestamp};
use kvstore_core::MemberId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use support::WallClock;

/// The gRPC metadata in which a member tells another one its own time, in seconds since 1970.
pub const CLOCK_HEADER: &str = "trireme-clock";
/// The gRPC metadata in which `Status` reports [`Clocks::agreed_time`], in seconds since 1970.
pub const AGREED_TIME_HEADER: &str = "trireme-agreed-time";
/// Two clocks agree if they differ by at most this much.
const TOLERANCE: SignedDuration = SignedDuration::from_mins(1);

/// A member's wall clock, and what it knows of the others'.
pub struct Clocks {
    own: Arc<dyn WallClock>,
    /// How far the clocks of the members that respond are ahead of the own one.
    offsets: Mutex<BTreeMap<MemberId, SignedDuration>>,
}

impl Clocks {
    pub fn new(own: Arc<dyn WallClock>) -> Self {
        Self {
            own,
            offsets: Mutex::default(),
        }
    }

    pub fn now(&self) -> Timestamp {
        self.own.now()
    }

    /// Records the time that `peer` has just given to a probe that was sent at `asked`.
    pub fn record(&self, peer: MemberId, asked: Timestamp, time: Timestamp) {
        let offset = support::clock_offset(time, asked, self.now());
        self.offsets.lock().insert(peer, offset);
    }

    pub fn forget(&self, peer: MemberId) {
        self.offsets.lock().remove(&peer);
    }

    /// Returns the time of a majority of this member and the `other_voters`. A lone member has no witness.
    pub fn agreed_time(&self, other_voters: &[MemberId]) -> Option<Timestamp> {
        let offsets = self.offsets.lock();
        let others = other_voters.iter().filter_map(|id| offsets.get(id).copied());
        let known: Vec<SignedDuration> = std::iter::once(SignedDuration::ZERO).chain(others).collect();
        let majority = (other_voters.len().div_ceil(2) + 1).max(2);
        let agreed = known.iter().find(|offset| {
            let agreeing = known
                .iter()
                .filter(|other| (**other - **offset).abs() <= TOLERANCE);
            agreeing.count() >= majority
        })?;
        self.now().checked_add(*agreed).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 1_800_000_000;

    struct Stopped;

    impl WallClock for Stopped {
        fn now(&self) -> Timestamp {
            Timestamp::from_second(NOW).unwrap()
        }
    }

    #[test]
    fn only_a_majority_that_agrees_tells_the_time() {
        // The seconds by which the other voters are ahead. `None` is a silent one.
        let cases: [(&[Option<i64>], Option<i64>); 9] = [
            (&[], None),
            (&[Some(3)], Some(0)),
            (&[Some(900)], None),
            (&[Some(900), Some(-2)], Some(0)),
            (&[Some(-900), Some(-930)], Some(-900)),
            (&[Some(900), Some(-900)], None),
            (&[Some(900), None], None),
            (&[Some(900), Some(900), None, None], None),
            (&[Some(900), Some(0), Some(900), Some(901)], Some(900)),
        ];
        for (others, expected) in cases {
            let clocks = Clocks::new(Arc::new(Stopped));
            let ids: Vec<MemberId> = (2..).take(others.len()).map(MemberId).collect();
            for (id, ahead) in ids.iter().zip(others) {
                let time = Timestamp::from_second(NOW + ahead.unwrap_or(900)).unwrap();
                clocks.record(*id, clocks.now(), time);
                if ahead.is_none() {
                    clocks.forget(*id);
                }
            }
            let agreed = clocks.agreed_time(&ids).map(|time| time.as_second() - NOW);
            assert_eq!(agreed, expected, "{others:?}");
        }
    }
}
