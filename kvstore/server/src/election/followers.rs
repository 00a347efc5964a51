//! What a leader knows about its followers: when they responded, and how long they promised not to vote.

use super::quorum::Voters;
use super::rounds::Round;
use super::samples::Peak;
use kvstore_core::MemberId;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// Longer response times are treated as an outage, and aren't recorded.
const MAX_RESPONSE_TIME: Duration = Duration::from_secs(3);

/// The followers in one term.
#[derive(Debug)]
pub struct Followers {
    pub term: u64,
    /// The time by which a follower that hasn't responded yet in this term is expected to respond.
    due: Instant,
    known: BTreeMap<MemberId, Follower>,
    /// The latest round in which each follower has confirmed the leader.
    confirmed: BTreeMap<MemberId, Round>,
}

/// A read that waits for a quorum.
#[derive(Debug, Clone, Copy)]
pub struct Read {
    pub round: Round,
    /// The follower that has asked for the read, if it still followed this leader after the read began.
    pub witness: Option<MemberId>,
}

#[derive(Debug)]
struct Follower {
    responded: Instant,
    response_times: Peak,
    /// The follower has promised not to vote before this time.
    promised: Instant,
}

impl Followers {
    pub fn new(term: u64, due: Instant) -> Self {
        Self {
            term,
            due,
            known: BTreeMap::new(),
            confirmed: BTreeMap::new(),
        }
    }

    /// Records that `member` has accepted a request that was sent at `sent`.
    pub fn record(&mut self, member: MemberId, sent: Instant, promise: Duration, now: Instant) {
        let follower = self.known.entry(member).or_insert_with(|| Follower {
            responded: now,
            response_times: Peak::default(),
            promised: sent,
        });
        follower.responded = now;
        if now - sent <= MAX_RESPONSE_TIME {
            follower.response_times.record(now - sent, now);
        }
        // The follower's promise not to vote began after `sent`.
        // Rely on only 3/4 of its length, because clocks drift.
        follower.promised = follower.promised.max(sent + promise * 3 / 4);
    }

    /// The time since the last response of `member`, if there was one.
    pub fn silence_of(&self, member: MemberId, now: Instant) -> Option<Duration> {
        Some(now - self.known.get(&member)?.responded)
    }

    /// How long the responses of a quorum have been overdue. A follower with a slow disk responds in bursts,
    /// so a follower is overdue only after its own recent response time has passed.
    pub fn overdue(&self, leader: MemberId, voters: Voters<'_>, now: Instant) -> Duration {
        let due = voters.reached(|id| if id == leader { now } else { self.due_of(id, now) });
        due.map_or(Duration::MAX, |due| now.saturating_duration_since(due))
    }

    /// The time by which the next response of `member` is expected.
    pub fn due_of(&self, member: MemberId, now: Instant) -> Instant {
        self.known.get(&member).map_or(self.due, |follower| {
            follower.responded + follower.response_times.get(now)
        })
    }

    /// Records that `member` still followed this leader when it got a request of `round`.
    pub fn confirm(&mut self, member: MemberId, round: Round) {
        let confirmed = self.confirmed.entry(member).or_default();
        *confirmed = round.max(*confirmed);
    }

    /// Whether a quorum has followed `leader` after `read` began (ReadIndex).
    /// This assumes that `leader` hadn't voted for another member.
    pub fn confirms(&self, leader: MemberId, voters: Voters<'_>, read: Read) -> bool {
        voters.is_quorum(|id| {
            id == leader || Some(id) == read.witness || self.confirmed.get(&id) >= Some(&read.round)
        })
    }

    /// Whether a quorum is still bound by its promises not to vote (the read lease).
    pub fn holds_lease(&self, leader: MemberId, voters: Voters<'_>, now: Instant) -> bool {
        // A leader that is being removed can't use its lease, because a sole remaining voter
        // could elect itself.
        let stays = voters.0.iter().all(|set| set.contains(&leader));
        let is_bound = |follower: &Follower| now < follower.promised;
        stays && voters.is_quorum(|id| id == leader || self.known.get(&id).is_some_and(is_bound))
    }
}

#[cfg(test)]
mod tests {
    use super::{Followers, Read, Round, Voters};
    use kvstore_core::MemberId;
    use std::collections::BTreeSet;
    use std::time::Duration;
    use tokio::time::Instant;

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    #[test]
    fn the_lease_ends_with_the_shortest_promise_of_a_quorum_counted_from_the_request() {
        let start = Instant::now();
        let sets = [BTreeSet::from([1, 2, 3, 4, 5].map(MemberId))];
        let mut followers = Followers::new(1, start);
        let holds =
            |followers: &Followers, at| followers.holds_lease(MemberId(1), Voters(&sets), start + ms(at));
        followers.record(MemberId(2), start, ms(720), start + ms(100));
        // This follower responds, but promises nothing.
        followers.record(MemberId(3), start, ms(0), start + ms(100));
        assert!(!holds(&followers, 100));
        followers.record(MemberId(4), start, ms(400), start + ms(200));
        assert!(holds(&followers, 299));
        assert!(!holds(&followers, 300));
    }

    #[test]
    fn only_later_requests_and_the_asker_confirm_a_read_even_if_the_clock_stands_still() {
        let now = Instant::now();
        let sets = [BTreeSet::from([1, 2, 3, 4, 5].map(MemberId))];
        let mut followers = Followers::new(1, now);
        for (member, round) in [(2, 8), (2, 6), (3, 7)] {
            followers.record(MemberId(member), now, ms(250), now);
            followers.confirm(MemberId(member), Round(round));
        }
        let confirms = |round, witness: Option<u64>| {
            let read = Read {
                round: Round(round),
                witness: witness.map(MemberId),
            };
            followers.confirms(MemberId(1), Voters(&sets), read)
        };
        assert!(confirms(7, None));
        assert!(!confirms(8, None));
        assert!(confirms(8, Some(4)));
        assert!(!confirms(8, Some(2)), "a member counts once");
        assert!(!confirms(8, Some(6)), "a learner doesn't count");
    }

    #[test]
    fn a_slow_follower_is_overdue_later_than_a_fast_one() {
        let start = Instant::now();
        let sets = [BTreeSet::from([1, 2, 3].map(MemberId))];
        let mut followers = Followers::new(1, start + ms(50));
        assert_eq!(
            followers.overdue(MemberId(1), Voters(&sets), start + ms(80)),
            ms(30)
        );
        followers.record(MemberId(2), start + ms(399), ms(0), start + ms(400));
        assert_eq!(
            followers.overdue(MemberId(1), Voters(&sets), start + ms(900)),
            ms(499)
        );
        followers.record(MemberId(3), start, ms(0), start + ms(400));
        assert_eq!(
            followers.overdue(MemberId(1), Voters(&sets), start + ms(900)),
            ms(100)
        );
    }
}
