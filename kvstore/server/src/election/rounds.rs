//! Numbers the requests with which a leader confirms reads, and lets many reads share one.

use kvstore_core::MemberId;
use std::collections::BTreeMap;

/// The most requests in flight to one follower. Further reads share the next request or heartbeat.
const IN_FLIGHT: u32 = 4;

/// Each read opens a round. A request that is sent in a round confirms the reads up to that round.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Round(pub(super) u64);

#[derive(Debug, Default)]
pub struct Rounds {
    current: Round,
    requests: BTreeMap<MemberId, Requests>,
}

#[derive(Debug, Default)]
struct Requests {
    /// The latest round that a read waits for.
    wanted: Round,
    last: Round,
    in_flight: u32,
}

impl Rounds {
    pub fn open(&mut self) -> Round {
        self.current.0 += 1;
        self.current
    }

    pub fn current(&self) -> Round {
        self.current
    }

    /// The round of a request to `member`, if one is needed and may be sent now.
    /// Call [`Rounds::end_request`] after it.
    pub fn begin_request(&mut self, member: MemberId) -> Option<Round> {
        let requests = self.requests.entry(member).or_default();
        requests.wanted = self.current;
        requests.begin()
    }

    /// Ends a request, and begins the next one if reads wait for it.
    pub fn end_request(&mut self, member: MemberId) -> Option<Round> {
        let requests = self.requests.get_mut(&member)?;
        requests.in_flight -= 1;
        requests.begin()
    }
}

impl Requests {
    fn begin(&mut self) -> Option<Round> {
        if self.last == self.wanted || self.in_flight == IN_FLIGHT {
            return None;
        }
        self.last = self.wanted;
        self.in_flight += 1;
        Some(self.last)
    }
}

#[cfg(test)]
mod tests {
    use super::{Round, Rounds};
    use kvstore_core::MemberId;

    #[test]
    fn the_first_reads_are_sent_at_once_and_all_others_share_one_request() {
        let mut rounds = Rounds::default();
        let sent = (0..100).filter_map(|_| {
            rounds.open();
            rounds.begin_request(MemberId(2))
        });
        assert_eq!(sent.into_iter().collect::<Vec<_>>(), [1, 2, 3, 4].map(Round));
        assert_eq!(rounds.end_request(MemberId(2)), Some(Round(100)));
        assert_eq!(rounds.end_request(MemberId(2)), None);
    }
}
