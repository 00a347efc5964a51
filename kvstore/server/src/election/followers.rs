//! What a leader knows about its followers: when they responded, and what they promised.

use super::quorum::Voters;
use super::samples::Peak;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// A follower that takes longer to respond is gone, not slow.
const SLOWEST: Duration = Duration::from_secs(3);

/// The followers in one term.
#[derive(Debug)]
pub struct Followers {
    pub term: u64,
    /// When the first responses are due.
    due: Instant,
    known: BTreeMap<u64, Follower>,
}

#[derive(Debug)]
struct Follower {
    responded: Instant,
    response_times: Peak,
    /// Until then, it certainly votes for nobody.
    promised: Instant,
}

impl Followers {
    pub fn new(term: u64, due: Instant) -> Self {
        Self {
            term,
            due,
            known: BTreeMap::new(),
        }
    }

    /// Records that `member` accepted the leader in a response to a request from the time `sent`.
    pub fn record(&mut self, member: u64, sent: Instant, promise: Duration, now: Instant) {
        let follower = self.known.entry(member).or_insert_with(|| Follower {
            responded: now,
            response_times: Peak::default(),
            promised: sent,
        });
        follower.responded = now;
        if now - sent <= SLOWEST {
            follower.response_times.record(now - sent, now);
        }
        // The promise began after `sent`. A quarter of it is left for clocks that run at different speeds.
        follower.promised = follower.promised.max(sent + promise * 3 / 4);
    }

    /// The time since the last response of `member`, if there was one.
    pub fn silence_of(&self, member: u64, now: Instant) -> Option<Duration> {
        Some(now - self.known.get(&member)?.responded)
    }

    /// How long the responses of a quorum have been overdue. A follower with a slow disk responds in bursts, so each is
    /// allowed its recent response time.
    pub fn overdue(&self, leader: u64, voters: Voters<'_>, now: Instant) -> Duration {
        let due = voters.reached(|id| match self.known.get(&id) {
            _ if id == leader => now,
            Some(follower) => follower.responded + follower.response_times.get(now),
            None => self.due,
        });
        due.map_or(Duration::MAX, |due| now.saturating_duration_since(due))
    }

    /// Whether no other leader can have been elected, provided that `leader` hasn't voted for one.
    pub fn holds_lease(&self, leader: u64, voters: Voters<'_>, now: Instant) -> bool {
        // The others of a leader that is being removed may include one that needs no votes.
        let stays = voters.0.iter().all(|set| set.contains(&leader));
        let is_bound = |id| {
            id == leader
                || self
                    .known
                    .get(&id)
                    .is_some_and(|follower| now < follower.promised)
        };
        stays && voters.is_quorum(is_bound)
    }
}

#[cfg(test)]
mod tests {
    use super::{Followers, Voters};
    use std::collections::BTreeSet;
    use std::time::Duration;
    use tokio::time::Instant;

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    #[test]
    fn the_lease_ends_with_the_shortest_promise_of_a_quorum_counted_from_the_request() {
        let (start, sets) = (Instant::now(), [BTreeSet::from([1, 2, 3, 4, 5])]);
        let mut followers = Followers::new(1, start);
        let holds = |followers: &Followers, at| followers.holds_lease(1, Voters(&sets), start + ms(at));
        followers.record(2, start, ms(720), start + ms(100));
        // A follower of an earlier release states no promise.
        followers.record(3, start, ms(0), start + ms(100));
        assert!(!holds(&followers, 100));
        followers.record(4, start, ms(400), start + ms(200));
        assert!(holds(&followers, 299));
        assert!(!holds(&followers, 300));
    }

    #[test]
    fn a_slow_follower_is_overdue_later_than_a_fast_one() {
        let (start, sets) = (Instant::now(), [BTreeSet::from([1, 2, 3])]);
        let mut followers = Followers::new(1, start + ms(50));
        assert_eq!(followers.overdue(1, Voters(&sets), start + ms(80)), ms(30));
        followers.record(2, start + ms(399), ms(0), start + ms(400));
        assert_eq!(followers.overdue(1, Voters(&sets), start + ms(900)), ms(499));
        followers.record(3, start, ms(0), start + ms(400));
        assert_eq!(followers.overdue(1, Voters(&sets), start + ms(900)), ms(100));
    }
}
