//! Tracks when each node last sent a heartbeat.
//!
//! Invariants:
//! - Times come from this process's monotonic clock, so that a jump of the wall clock makes no
//!   node look dead.
//! - Only a new heartbeat counts. Seeing the same lease again, as a new leader does, changes nothing.
//! - Missing heartbeats count against a node only while this process could have received them. If no node
//!   sent a heartbeat for a while, the next heartbeat gives all nodes a new grace period. Upstream applies
//!   this rule at the end of a full disruption (`handleDisruption`, 1.36). Here it also covers a paused
//!   process and interrupted watches.
//! - The Lease watch can stall on its own. While it delivers no node's lease, a status update from any node
//!   counts as a heartbeat of every node.
//! - Leader election also renews leases. So if no lease at all changes, the cluster's store may be rejecting
//!   writes, and no node is considered unreachable.

use jiff::Timestamp;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// If no lease changes for this long, the store is assumed to be stalled.
/// Leader election leases are renewed at least twice in this time.
const STALL_THRESHOLD: Duration = Duration::from_secs(6);

/// A lease renewal or status update from a node's agent, with the agent's timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Heartbeat {
    Lease(Option<Timestamp>),
    Status(Option<Timestamp>),
}

#[derive(Default)]
struct NodeRecord {
    name: Arc<str>,
    at: Duration,
    /// The node's place in [`Heartbeats::deadlines`].
    deadline: Duration,
    /// The duration of the node's lease.
    lease_duration: Duration,
    lease: Option<Heartbeat>,
    status: Option<Heartbeat>,
}

#[derive(Default)]
pub struct Heartbeats {
    nodes: BTreeMap<Arc<str>, NodeRecord>,
    /// The nodes, ordered by the earliest time at which they can be overdue.
    /// A check reads only the first entries.
    deadlines: BTreeSet<(Duration, Arc<str>)>,
    /// When all nodes last got a new grace period.
    reset: Duration,
    /// When the last heartbeat from any node arrived.
    last: Duration,
    /// The time of the most recent lease renewal by any node. `status` is the same for node status updates.
    lease: Option<Duration>,
    status: Duration,
    /// When a lease that isn't a node's was last renewed.
    other_lease: Option<Duration>,
    /// When the nodes were last checked.
    checked: Option<Duration>,
    /// The longest expected time without a heartbeat from any node in a healthy cluster.
    gap: Duration,
}

impl Heartbeats {
    /// `gap` should be several renewal intervals, and at most half of the grace period.
    pub fn new(gap: Duration) -> Self {
        Self {
            gap,
            ..Self::default()
        }
    }

    /// Records a heartbeat. A duplicate of the node's last heartbeat is ignored.
    /// `at` is the time since the process started.
    pub fn observe(&mut self, node: &str, heartbeat: Heartbeat, at: Duration) {
        let record = self.record(node);
        let slot = match heartbeat {
            Heartbeat::Lease(_) => &mut record.lease,
            Heartbeat::Status(_) => &mut record.status,
        };
        if slot.replace(heartbeat) == Some(heartbeat) {
            return;
        }
        record.at = at;
        let lease_duration = record.lease_duration;
        self.reschedule(node);
        match heartbeat {
            Heartbeat::Lease(_) => self.lease = Some(at),
            Heartbeat::Status(_) => self.status = at,
        }
        // After a long pause in all heartbeats, this process may have missed some, so restart all grace
        // periods. A node with a long lease renews it rarely, so allow a pause of half its lease duration.
        if at.saturating_sub(self.last) > self.gap.max(lease_duration / 2) {
            self.reset_grace_periods(at);
        }
        self.last = at;
    }

    /// Records the duration of a node's lease.
    pub fn set_lease_duration(&mut self, node: &str, duration: Duration) {
        if std::mem::replace(&mut self.record(node).lease_duration, duration) != duration {
            self.reschedule(node);
        }
    }

    fn record(&mut self, node: &str) -> &mut NodeRecord {
        let known = self.nodes.get_key_value(node);
        let name = known.map_or_else(|| Arc::from(node), |(name, _)| Arc::clone(name));
        self.nodes.entry(name).or_insert_with_key(|name| NodeRecord {
            name: Arc::clone(name),
            ..NodeRecord::default()
        })
    }

    fn reschedule(&mut self, node: &str) {
        let Some(record) = self.nodes.get_mut(node) else {
            return;
        };
        self.deadlines
            .remove(&(record.deadline, Arc::clone(&record.name)));
        record.deadline = record.at + self.gap.max(record.lease_duration / 2);
        self.deadlines.insert((record.deadline, Arc::clone(&record.name)));
    }

    /// When the node last sent a heartbeat or got a new grace period.
    pub fn last_seen(&self, node: &str) -> Option<Duration> {
        self.nodes.get(node).map(|record| record.at.max(self.reset))
    }

    /// The duration that came with the node's last lease renewal.
    pub fn lease_duration(&self, node: &str) -> Duration {
        self.nodes
            .get(node)
            .map_or(Duration::ZERO, |record| record.lease_duration)
    }

    /// Records the renewal of a lease other than a node's, which proves that the store accepts writes.
    pub fn observe_other_lease(&mut self, at: Duration) {
        self.reset_after_stall(at);
        self.other_lease = Some(at);
    }

    fn reset_after_stall(&mut self, at: Duration) {
        let written = self.other_lease.map(|other_lease| other_lease.max(self.last));
        if written.is_some_and(|written| at.saturating_sub(written) > self.gap.max(STALL_THRESHOLD)) {
            self.reset_grace_periods(at);
        }
    }

    /// Gives every known node a new grace period.
    pub fn reset_grace_periods(&mut self, at: Duration) {
        self.reset = self.reset.max(at);
    }

    pub fn forget(&mut self, node: &str) {
        if let Some(record) = self.nodes.remove(node) {
            self.deadlines.remove(&(record.deadline, record.name));
        }
    }

    /// Returns the nodes that may be overdue; no other node is. All nodes get a new grace period if no
    /// heartbeats have arrived recently and the checks were interrupted, as when this process wasn't the
    /// leader or the API server was down.
    pub fn check(&mut self, at: Duration) -> Vec<Arc<str>> {
        let away = self
            .checked
            .is_none_or(|checked| at.saturating_sub(checked) > self.gap / 2);
        if away && at.saturating_sub(self.last) > self.gap {
            self.reset_grace_periods(at);
        }
        self.checked = Some(at);
        self.reset_after_stall(at);
        if self
            .lease
            .is_some_and(|lease| at.saturating_sub(lease) > self.gap)
        {
            self.reset_grace_periods(self.status);
        }
        let passed = self.deadlines.iter().take_while(|(deadline, _)| *deadline <= at);
        passed.map(|(_, node)| Arc::clone(node)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{Heartbeat, Heartbeats};
    use jiff::Timestamp;
    use std::collections::BTreeMap;
    use std::time::Duration;

    const GAP: Duration = Duration::from_secs(6);

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn renewed(seconds: i64) -> Heartbeat {
        Heartbeat::Lease(Timestamp::from_second(seconds).ok())
    }

    impl Heartbeats {
        fn seen_at(&mut self, at: Duration) -> BTreeMap<String, Duration> {
            self.check(at);
            let seen = |node: &str| (node.to_owned(), self.last_seen(node).unwrap());
            self.nodes.keys().map(|node| seen(node)).collect()
        }
    }

    #[test]
    fn a_check_visits_only_the_nodes_that_are_late() {
        let mut heartbeats = Heartbeats::new(GAP);
        heartbeats.observe("lost", renewed(0), at(0));
        for second in [0, 12, 24] {
            for number in 0..5000 {
                let node = format!("n{number}");
                heartbeats.set_lease_duration(&node, at(48));
                heartbeats.observe(&node, renewed(second.try_into().unwrap()), at(second));
            }
        }
        assert_eq!(heartbeats.check(at(35)), ["lost".into()]);
        heartbeats.forget("lost");
        assert!(heartbeats.check(at(36)).is_empty());
        assert_eq!(heartbeats.check(at(49)).len(), 5000);
    }

    #[test]
    fn a_node_is_silent_while_others_are_heard() {
        let mut heartbeats = Heartbeats::new(GAP);
        heartbeats.observe("lost", renewed(0), at(0));
        for second in (0..30).step_by(3) {
            heartbeats.observe("well", renewed(second.try_into().unwrap()), at(second));
        }
        // A new leader receives everything again.
        heartbeats.observe("lost", renewed(0), at(28));
        let last_seen = heartbeats.seen_at(at(28));
        assert_eq!((last_seen["lost"], last_seen["well"]), (at(0), at(27)));
    }

    #[test]
    fn status_and_lease_are_signs_of_their_own() {
        let mut heartbeats = Heartbeats::new(GAP);
        heartbeats.observe("a", renewed(1), at(1));
        heartbeats.observe("a", Heartbeat::Status(None), at(2));
        assert_eq!(heartbeats.seen_at(at(2))["a"], at(2));
        heartbeats.observe("a", Heartbeat::Status(None), at(3));
        assert_eq!(heartbeats.seen_at(at(3))["a"], at(2));
    }

    #[test]
    fn a_status_counts_for_all_while_the_watch_of_leases_stands_still() {
        let mut heartbeats = Heartbeats::new(GAP);
        heartbeats.observe("a", renewed(0), at(0));
        heartbeats.observe("b", Heartbeat::Status(None), at(5));
        assert_eq!(heartbeats.seen_at(at(6))["a"], at(0));
        heartbeats.observe("b", Heartbeat::Status(Timestamp::from_second(9).ok()), at(9));
        assert_eq!(heartbeats.seen_at(at(10))["a"], at(9));
    }

    #[test]
    fn after_a_time_without_any_sign_all_nodes_count_as_heard_of() {
        let mut heartbeats = Heartbeats::new(GAP);
        for node in ["a", "b", "c"] {
            heartbeats.observe(node, renewed(1), at(1));
        }
        // The process was paused, or the API server was away.
        heartbeats.observe("a", renewed(40), at(40));
        assert!(
            heartbeats
                .seen_at(at(40))
                .values()
                .all(|last_seen| *last_seen == at(40))
        );
        // From here on, silence counts again.
        heartbeats.observe("a", renewed(43), at(43));
        assert_eq!(heartbeats.seen_at(at(43))["b"], at(40));
    }

    #[test]
    fn nobody_is_silent_while_the_store_takes_no_writes() {
        let silence = |store_works: bool| {
            let mut heartbeats = Heartbeats::new(GAP);
            heartbeats.observe("a", renewed(0), at(0));
            let silences = (0..30).map(|second| {
                if second % 3 == 0 && (store_works || second <= 3) {
                    heartbeats.observe_other_lease(at(second));
                }
                at(second) - heartbeats.seen_at(at(second))["a"]
            });
            silences.max()
        };
        assert_eq!((silence(true), silence(false)), (Some(at(29)), Some(at(9))));
    }

    #[test]
    fn the_pauses_of_a_kubelet_do_not_hide_the_silence_of_another_node() {
        let mut heartbeats = Heartbeats::new(GAP);
        heartbeats.observe("lost", renewed(0), at(0));
        heartbeats.set_lease_duration("kubelet", at(40));
        for second in [10, 20, 30] {
            heartbeats.observe("kubelet", renewed(second.try_into().unwrap()), at(second));
        }
        assert_eq!(heartbeats.seen_at(at(30))["lost"], at(0));
    }

    #[test]
    fn a_leader_that_was_away_and_heard_nothing_grants_fresh_grace_before_the_first_sign() {
        let mut heartbeats = Heartbeats::new(GAP);
        heartbeats.observe("a", renewed(1), at(1));
        assert_eq!(heartbeats.seen_at(at(2))["a"], at(1));
        assert_eq!(heartbeats.seen_at(at(30))["a"], at(30));
        // A process that has checked continuously knows that the nodes are silent.
        for second in 31..60 {
            assert_eq!(heartbeats.seen_at(at(second))["a"], at(30));
        }
    }
}
