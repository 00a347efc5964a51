//! The deadlines of all leases, as they follow from the log. This module reads no clock and does no I/O.

use crate::reply::Reply;
use kvstore_core::{Command, LeaseId, Response};
use proto::etcdserverpb::LeaseClockRequest;
use proto::raftpb::{LeaseDeadline, LeaseDeadlinesResponse, LogId};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;
use std::time::Duration;

/// What a log entry means for the deadlines.
#[derive(Debug)]
pub enum LeaseChange {
    Granted {
        id: LeaseId,
        ttl: i64,
    },
    Revoked(LeaseId),
    Reading(LeaseClockRequest),
    /// From here on, leases may have been renewed without an entry in the log.
    Unrecorded,
}

impl LeaseChange {
    pub fn of(command: &Command, reply: &Reply) -> Option<Self> {
        match reply.as_ref().ok()? {
            Response::LeaseGrant(granted) => Some(Self::Granted {
                id: LeaseId(granted.id),
                ttl: granted.ttl,
            }),
            Response::LeaseRevoke(_) => Some(Self::Revoked(LeaseId(command.lease_revoke?.id))),
            _ => command.lease_clock.clone().map(Self::Reading),
        }
    }
}

/// The clock by which leases age, as far as committed readings show it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LeaseClock {
    /// The time on which deadlines lie. Each member has its own origin.
    pub now: Duration,
    /// The latest term with a reading.
    pub term: u64,
    /// The highest reading of that term.
    pub elapsed: Duration,
}

impl LeaseClock {
    /// Takes in a committed reading. Those of one term may reach the log out of order.
    pub fn observe(&mut self, term: u64, elapsed: Duration) {
        if (term, elapsed) > (self.term, self.elapsed) {
            if term == self.term {
                self.now = self.at(elapsed);
            }
            (self.term, self.elapsed) = (term, elapsed);
        }
    }

    /// The time at a reading of the same term that isn't committed yet.
    pub fn at(self, elapsed: Duration) -> Duration {
        self.now + elapsed.saturating_sub(self.elapsed)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lease {
    /// The granted time to live in seconds.
    pub ttl: i64,
    /// `None` until a reading that was taken after `changed` starts the lease's time.
    pub deadline: Option<Duration>,
    /// No later log entry than this one has granted or renewed the lease.
    pub changed: u64,
}

impl Lease {
    fn whole_time(self) -> Duration {
        Duration::from_secs(self.ttl.unsigned_abs())
    }

    /// Leases whose times to live differ by less than a factor of two may share a queue.
    fn queue(self) -> u32 {
        self.ttl.max(1).ilog2()
    }
}

#[derive(Debug, Default)]
pub struct Ledger {
    pub clock: LeaseClock,
    /// The index of the last applied entry.
    pub applied: u64,
    /// The leases whose stored deadline is out of date.
    pub unsaved: BTreeSet<LeaseId>,
    leases: BTreeMap<LeaseId, Lease>,
    /// The leases without a deadline, by [`Lease::changed`].
    waiting: BTreeSet<(u64, LeaseId)>,
    /// The other leases, by [`Lease::queue`] and deadline.
    queues: BTreeMap<u32, BTreeSet<(Duration, LeaseId)>>,
}

impl Ledger {
    pub fn get(&self, id: LeaseId) -> Option<Lease> {
        self.leases.get(&id).copied()
    }

    pub fn is_empty(&self) -> bool {
        self.leases.is_empty()
    }

    /// Whether a lease waits for its deadline.
    pub fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub fn apply(&mut self, entry: LogId, change: LeaseChange) {
        match change {
            LeaseChange::Granted { id, ttl } => {
                let lease = Lease {
                    ttl,
                    deadline: None,
                    changed: entry.index,
                };
                self.insert(id, lease);
            }
            LeaseChange::Revoked(id) => self.remove(id),
            LeaseChange::Reading(reading) if reading.term == entry.term => self.read(entry.index, &reading),
            // The reading has waited in a queue while its leader lost one election and won another.
            LeaseChange::Reading(_) => {}
            LeaseChange::Unrecorded => self.forget_deadlines(entry.index),
        }
    }

    fn read(&mut self, index: u64, reading: &LeaseClockRequest) {
        self.clock
            .observe(reading.term, Duration::from_nanos(reading.elapsed_nanos));
        let now = self.clock.now;
        // A lease that was granted after the reading was taken would lose the time in between.
        while let Some(&(changed, id)) = self.waiting.first()
            && changed <= reading.applied
        {
            self.update(id, |lease| lease.deadline = Some(now + lease.whole_time()));
        }
        for id in &reading.renewed {
            self.update(LeaseId(*id), |lease| {
                lease.deadline = lease.deadline.map(|_| now + lease.whole_time());
                lease.changed = index;
            });
        }
    }

    /// Treats all leases as renewed by the entry at `index`, at an unknown time.
    pub fn forget_deadlines(&mut self, index: u64) {
        let ids: Vec<LeaseId> = self.leases.keys().copied().collect();
        for id in ids {
            self.update(id, |lease| (lease.deadline, lease.changed) = (None, index));
        }
    }

    /// The leases whose deadline isn't after `time`. The queues take turns, beginning with the shortest
    /// leases, so that a lock doesn't wait behind a mass expiry and no queue starves.
    pub fn due(&self, time: Duration) -> impl Iterator<Item = LeaseId> {
        let queues = self.queues.values();
        let mut turns: VecDeque<_> = queues
            .map(|queue| queue.range(..=(time, LeaseId(i64::MAX))))
            .collect();
        std::iter::from_fn(move || {
            loop {
                let mut queue = turns.pop_front()?;
                if let Some((_, id)) = queue.next() {
                    turns.push_back(queue);
                    return Some(*id);
                }
            }
        })
    }

    /// The first deadline after `time`.
    pub fn next_deadline(&self, time: Duration) -> Option<Duration> {
        let later = (Bound::Excluded((time, LeaseId(i64::MAX))), Bound::Unbounded);
        let firsts = self.queues.values().filter_map(|queue| queue.range(later).next());
        firsts.map(|(deadline, _)| *deadline).min()
    }

    /// All leases, with keys that sort them by their expiry.
    pub fn expiries(&self) -> impl Iterator<Item = (Duration, u64, LeaseId)> {
        self.leases.iter().map(|(id, lease)| {
            let deadline = lease.deadline.unwrap_or(self.clock.now + lease.whole_time());
            (deadline, lease.changed, *id)
        })
    }

    pub fn page(&self, after: Option<LeaseId>, limit: usize) -> LeaseDeadlinesResponse {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let leases = self.leases.range((from, Bound::Unbounded));
        let deadlines = leases.filter_map(|(id, lease)| {
            Some(LeaseDeadline {
                id: id.0,
                remaining_nanos: nanos(lease.deadline?.saturating_sub(self.clock.now)),
            })
        });
        LeaseDeadlinesResponse {
            applied: self.applied,
            term: self.clock.term,
            elapsed_nanos: nanos(self.clock.elapsed),
            leases: deadlines.take(limit).collect(),
            ..LeaseDeadlinesResponse::default()
        }
    }

    pub fn merge(&mut self, page: &LeaseDeadlinesResponse) {
        // Readings that the other member has counted already would count a second time here.
        if page.applied > self.applied {
            return;
        }
        self.clock
            .observe(page.term, Duration::from_nanos(page.elapsed_nanos));
        for theirs in &page.leases {
            let id = LeaseId(theirs.id);
            let deadline = self.clock.now + Duration::from_nanos(theirs.remaining_nanos);
            let is_better = |lease: Lease| {
                lease.changed <= page.applied && lease.deadline.is_none_or(|ours| deadline < ours)
            };
            if self.get(id).is_some_and(is_better) {
                self.update(id, |lease| lease.deadline = Some(deadline));
            }
        }
    }

    pub fn insert(&mut self, id: LeaseId, lease: Lease) {
        self.remove(id);
        self.leases.insert(id, lease);
        if let Some(deadline) = lease.deadline {
            self.queues
                .entry(lease.queue())
                .or_default()
                .insert((deadline, id));
            self.unsaved.insert(id);
        } else {
            self.waiting.insert((lease.changed, id));
        }
    }

    fn remove(&mut self, id: LeaseId) {
        let Some(lease) = self.leases.remove(&id) else {
            return;
        };
        if let Some(deadline) = lease.deadline {
            self.queues
                .entry(lease.queue())
                .or_default()
                .remove(&(deadline, id));
            self.unsaved.insert(id);
        } else {
            self.waiting.remove(&(lease.changed, id));
        }
    }

    fn update(&mut self, id: LeaseId, change: impl FnOnce(&mut Lease)) {
        if let Some(mut lease) = self.get(id) {
            change(&mut lease);
            self.insert(id, lease);
        }
    }
}

/// 64 bits hold 584 years, which is twice the longest time to live.
pub fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}
