//! What only the leader knows about leases: its running clock, the grace period, and the revocations that it
//! has begun. This module gets the time as an argument.

use super::ledger::{LeaseClock, Ledger};
use kvstore_core::LeaseId;
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;
use support::{Bug, InjectedBug};
use tokio::time::Instant;

/// The clock stops this long after the last committed reading. So leases age at most this much in an outage.
/// It exceeds the interval of readings by a second, which a commit may take without slowing the clock.
pub const HORIZON: Duration = Duration::from_millis(2_500);
/// After an election or an outage, clients have this long to reconnect before a lease ends.
pub const GRACE_PERIOD: Duration = Duration::from_secs(3);

pub struct Term {
    pub number: u64,
    /// How far the clock has run in this term.
    pub elapsed: Duration,
    /// The leases whose revocation may be in the log already.
    pub revoking: BTreeSet<LeaseId>,
    /// When `elapsed` was last brought up to date.
    advanced: Instant,
    /// The time up to which the store is known to have worked. No later deadline has passed.
    confirmed: Duration,
    /// Deadlines in this range wait for its end. They don't move, so grace periods don't add up.
    grace: Range<Duration>,
    injected_bug: InjectedBug,
}

impl Term {
    pub fn begin(clock: LeaseClock, number: u64, now: Instant, injected_bug: InjectedBug) -> Self {
        let mut term = Self {
            number,
            elapsed: clock.elapsed,
            revoking: BTreeSet::new(),
            advanced: now,
            confirmed: clock.now,
            grace: Range::default(),
            injected_bug,
        };
        term.confirm(clock, true);
        term
    }

    /// Lets the clock run until `now`, or to its horizon.
    pub fn advance(&mut self, committed: LeaseClock, now: Instant) {
        self.elapsed += now - std::mem::replace(&mut self.advanced, now);
        if self.minds_outages() {
            self.elapsed = self.elapsed.min(committed.elapsed + HORIZON);
        }
    }

    pub fn confirm(&mut self, committed: LeaseClock, after_outage: bool) {
        self.confirmed = committed.now;
        if !self.minds_outages() {
            self.confirmed = committed.at(self.elapsed);
        } else if after_outage {
            // The outage may have begun up to a horizon before this reading.
            self.grace = committed.now.saturating_sub(HORIZON)..committed.now + GRACE_PERIOD;
        }
    }

    /// How long it takes until a lease with this deadline ends.
    pub fn time_until(&self, ledger: &Ledger, deadline: Duration) -> Duration {
        let end = if self.grace.contains(&deadline) {
            self.grace.end
        } else {
            deadline
        };
        end.saturating_sub(ledger.clock.at(self.elapsed))
    }

    pub fn next_reading(&self, ledger: &Ledger) -> Option<Duration> {
        if ledger.is_empty() {
            return None;
        }
        if ledger.has_waiting() {
            return Some(Duration::ZERO);
        }
        let deadline = ledger.next_deadline(self.expired_until());
        Some(deadline.map_or(Duration::MAX, |deadline| self.time_until(ledger, deadline)))
    }

    /// Failed revocations come first, because renewals of their leases wait for them.
    pub fn expired(&self, ledger: &Ledger, limit: usize) -> Vec<LeaseId> {
        let due = ledger.due(self.expired_until());
        let due = due.filter(|id| !self.revoking.contains(id));
        self.revoking.iter().copied().chain(due).take(limit).collect()
    }

    /// Returns whether the lease has to be revoked.
    pub fn begin_revoking(&mut self, ledger: &Ledger, id: LeaseId) -> bool {
        let deadline = ledger.get(id).and_then(|lease| lease.deadline);
        if deadline.is_some_and(|deadline| deadline <= self.expired_until()) {
            self.revoking.insert(id);
        }
        self.revoking.contains(&id)
    }

    /// The latest deadline that has passed.
    fn expired_until(&self) -> Duration {
        if self.injected_bug.is(Bug::LeaseCutByNewLeader) && self.elapsed < HORIZON / 10 {
            Duration::MAX
        } else if self.grace.contains(&self.confirmed) {
            self.grace.start
        } else {
            self.confirmed
        }
    }

    fn minds_outages(&self) -> bool {
        !self.injected_bug.is(Bug::ExpiryWithoutQuorum) && !self.injected_bug.is(Bug::ExpiryByExLeader)
    }
}
