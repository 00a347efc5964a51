//! Tracks when each node last sent a heartbeat.
//!
//! Invariants:
//! - Times come from this process's monotonic clock, so that a jump of the wall clock makes no node look dead.
//! - Only a new heartbeat counts. Seeing the same lease again, as a new leader does, changes nothing.
//! - Silence only counts while this process could have received heartbeats. After a gap without any from any node, the
//!   first heartbeat gives all nodes a new grace period. Upstream applies this rule at the end of a full disruption
//!   (`handleDisruption`, 1.36). Here it also covers a paused process and interrupted watches.
//! - Leases have their own watch. While it delivers no node lease, a status update of one node counts for all.
//! - Leaders renew leases too. While no lease at all changes, the store may be unwritable, so no node counts as silent.

use jiff::Timestamp;
use std::collections::BTreeMap;
use std::time::Duration;

/// If no lease changes for this long, the store is assumed to be stalled. Leaders renew theirs at least twice
/// in this time.
const STANDSTILL: Duration = Duration::from_secs(6);

/// A lease renewal or status update from a node's agent, with the agent's timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sign {
    Lease(Option<Timestamp>),
    Status(Option<Timestamp>),
}

#[derive(Default)]
struct Heard {
    at: Duration,
    /// The duration of the node's lease.
    within: Duration,
    lease: Option<Sign>,
    status: Option<Sign>,
}

pub struct SignsOfLife {
    heard: BTreeMap<String, Heard>,
    /// When the last heartbeat from any node arrived.
    last: Duration,
    /// When any node last renewed its lease, and when any last wrote its status.
    lease: Option<Duration>,
    status: Duration,
    /// When a lease that isn't a node's was last renewed.
    witnessed: Option<Duration>,
    /// When the nodes were last checked.
    looked: Option<Duration>,
    /// The longest expected time without a heartbeat from any node in a healthy cluster.
    gap: Duration,
}

impl SignsOfLife {
    /// `gap` should be several renewal intervals, and shorter than the grace period.
    pub fn new(gap: Duration) -> Self {
        Self {
            heard: BTreeMap::new(),
            last: Duration::ZERO,
            lease: None,
            status: Duration::ZERO,
            witnessed: None,
            looked: None,
            gap,
        }
    }

    /// Records a heartbeat, unless it repeats the node's last one. `at` is the time since the process started.
    pub fn hear(&mut self, node: &str, sign: Sign, at: Duration) {
        let heard = self.heard.entry(node.to_owned()).or_default();
        let slot = match sign {
            Sign::Lease(_) => &mut heard.lease,
            Sign::Status(_) => &mut heard.status,
        };
        if slot.replace(sign) == Some(sign) {
            return;
        }
        heard.at = at;
        match sign {
            Sign::Lease(_) => self.lease = Some(at),
            Sign::Status(_) => self.status = at,
        }
        // A node with a long lease renews it rarely, so such a pause doesn't mean that this process missed heartbeats.
        if at.saturating_sub(self.last) > self.gap.max(heard.within / 2) {
            self.hear_all(at);
        }
        self.last = at;
    }

    /// Records the duration of a node's lease.
    pub fn expect_within(&mut self, node: &str, duration: Duration) {
        self.heard.entry(node.to_owned()).or_default().within = duration;
    }

    /// Records the renewal of a lease other than a node's, which proves that the store accepts writes.
    pub fn witness(&mut self, at: Duration) {
        self.excuse_standstill(at);
        self.witnessed = Some(at);
    }

    fn excuse_standstill(&mut self, at: Duration) {
        let written = self.witnessed.map(|witnessed| witnessed.max(self.last));
        if written.is_some_and(|written| at.saturating_sub(written) > self.gap.max(STANDSTILL)) {
            self.hear_all(at);
        }
    }

    /// Gives every known node a new grace period.
    pub fn hear_all(&mut self, at: Duration) {
        for heard in self.heard.values_mut() {
            heard.at = at;
        }
    }

    pub fn forget(&mut self, node: &str) {
        self.heard.remove(node);
    }

    /// Returns the time of each node's last heartbeat. If this process hasn't been checking continuously (it
    /// was a standby, or the API server was down) and no heartbeats arrive, all nodes get a new grace period.
    pub fn look(&mut self, at: Duration) -> BTreeMap<String, Duration> {
        let away = self
            .looked
            .is_none_or(|looked| at.saturating_sub(looked) > self.gap / 2);
        if away && at.saturating_sub(self.last) > self.gap {
            self.hear_all(at);
        }
        self.looked = Some(at);
        self.excuse_standstill(at);
        if self
            .lease
            .is_some_and(|lease| at.saturating_sub(lease) > self.gap)
        {
            for heard in self.heard.values_mut() {
                heard.at = heard.at.max(self.status);
            }
        }
        let heard = self.heard.iter();
        heard.map(|(node, heard)| (node.clone(), heard.at)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{Sign, SignsOfLife};
    use jiff::Timestamp;
    use std::time::Duration;

    const GAP: Duration = Duration::from_secs(6);

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn renewed(seconds: i64) -> Sign {
        Sign::Lease(Timestamp::from_second(seconds).ok())
    }

    #[test]
    fn a_node_is_silent_while_others_are_heard() {
        let mut signs = SignsOfLife::new(GAP);
        signs.hear("lost", renewed(0), at(0));
        for second in (0..30).step_by(3) {
            signs.hear("well", renewed(second.try_into().unwrap()), at(second));
        }
        // A new leader receives everything again.
        signs.hear("lost", renewed(0), at(28));
        let heard = signs.look(at(28));
        assert_eq!((heard["lost"], heard["well"]), (at(0), at(27)));
    }

    #[test]
    fn status_and_lease_are_signs_of_their_own() {
        let mut signs = SignsOfLife::new(GAP);
        signs.hear("a", renewed(1), at(1));
        signs.hear("a", Sign::Status(None), at(2));
        assert_eq!(signs.look(at(2))["a"], at(2));
        signs.hear("a", Sign::Status(None), at(3));
        assert_eq!(signs.look(at(3))["a"], at(2));
    }

    #[test]
    fn a_status_counts_for_all_while_the_watch_of_leases_stands_still() {
        let mut signs = SignsOfLife::new(GAP);
        signs.hear("a", renewed(0), at(0));
        signs.hear("b", Sign::Status(None), at(5));
        assert_eq!(signs.look(at(6))["a"], at(0));
        signs.hear("b", Sign::Status(Timestamp::from_second(9).ok()), at(9));
        assert_eq!(signs.look(at(10))["a"], at(9));
    }

    #[test]
    fn after_a_time_without_any_sign_all_nodes_count_as_heard_of() {
        let mut signs = SignsOfLife::new(GAP);
        for node in ["a", "b", "c"] {
            signs.hear(node, renewed(1), at(1));
        }
        // The process was paused, or the API server was away.
        signs.hear("a", renewed(40), at(40));
        assert!(signs.look(at(40)).values().all(|heard| *heard == at(40)));
        // From here on, silence counts again.
        signs.hear("a", renewed(43), at(43));
        assert_eq!(signs.look(at(43))["b"], at(40));
    }

    #[test]
    fn nobody_is_silent_while_the_store_takes_no_writes() {
        let silence = |store_works: bool| {
            let mut signs = SignsOfLife::new(GAP);
            signs.hear("a", renewed(0), at(0));
            let silences = (0..30).map(|second| {
                if second % 3 == 0 && (store_works || second <= 3) {
                    signs.witness(at(second));
                }
                at(second) - signs.look(at(second))["a"]
            });
            silences.max()
        };
        assert_eq!((silence(true), silence(false)), (Some(at(29)), Some(at(9))));
    }

    #[test]
    fn the_pauses_of_a_kubelet_do_not_hide_the_silence_of_another_node() {
        let mut signs = SignsOfLife::new(GAP);
        signs.hear("lost", renewed(0), at(0));
        signs.expect_within("kubelet", at(40));
        for second in [10, 20, 30] {
            signs.hear("kubelet", renewed(second.try_into().unwrap()), at(second));
        }
        assert_eq!(signs.look(at(30))["lost"], at(0));
    }

    #[test]
    fn a_leader_that_was_away_and_heard_nothing_grants_fresh_grace_before_the_first_sign() {
        let mut signs = SignsOfLife::new(GAP);
        signs.hear("a", renewed(1), at(1));
        assert_eq!(signs.look(at(2))["a"], at(1));
        assert_eq!(signs.look(at(30))["a"], at(30));
        // A process that has checked continuously knows that the nodes are silent.
        for second in 31..60 {
            assert_eq!(signs.look(at(second))["a"], at(30));
        }
    }
}
