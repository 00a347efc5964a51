//! Tracks the deadlines of leases, on every member.
//!
//! Leases age by a clock that only a working leader advances. It puts readings of that clock into the log,
//! alone or with renewals, and each member derives the deadlines from them. So a new leader continues where
//! the last one stopped, whereas etcd's gives every lease its whole time again (`server/lease/lessor.go`,
//! `Promote`).
//!
//! Invariants:
//! - The clock never runs faster than real time. A lease counts from a reading that was taken after its
//!   client's call, so it never ends early.
//! - The clock stops at most [`term::HORIZON`] after the last committed reading, whatever causes the outage.
//! - A member that may have missed a renewal forgets the lease's deadline. The lease then has its whole time
//!   again, unless another member knows better.
//! - Deadlines are local to a member. They are neither hashed nor sent in snapshots, so members of release
//!   0.4.0, which skip the readings, keep an equal state.

mod ledger;
mod records;
mod term;

pub use ledger::LeaseChange;

use crate::status;
use bytes::Bytes;
use kvstore_core::{Command, LeaseId, Overlay, Read, ReadError};
use ledger::Ledger;
use parking_lot::Mutex;
use prost::Message as _;
use proto::etcdserverpb::LeaseClockRequest;
use proto::raftpb::{LeaseDeadlinesResponse, LogId};
use std::time::Duration;
use support::{Bug, InjectedBug};
use term::Term;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use tokio::time::Instant;
use tonic::Status;

/// The deadlines of all leases, and the clock while this member is the leader.
pub struct Lessor {
    state: Mutex<State>,
    changed: Notify,
    loaded: Notify,
    injected_bug: InjectedBug,
}

struct State {
    ledger: Ledger,
    term: Option<Term>,
}

/// The remaining time of a lease in whole seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Remaining {
    pub remaining: i64,
    pub granted: i64,
}

/// This member isn't the leader, or no longer that of the same term.
#[derive(Debug, PartialEq, Eq)]
pub struct NotLeader;

impl From<NotLeader> for Status {
    fn from(NotLeader: NotLeader) -> Self {
        status::not_leader()
    }
}

/// The command with which a leader begins `term`: the first reading of its clock.
///
/// It takes the place of Raft's blank entry. A term that begins with a blank one has a leader of release
/// 0.4.0, which renews leases without the log. No later entry could tell the two apart, because a leader may
/// die before it writes one.
pub fn opening(term: u64) -> Bytes {
    encode(LeaseClockRequest {
        term,
        ..LeaseClockRequest::default()
    })
}

/// Encodes a reading of the clock as a command.
pub fn encode(reading: LeaseClockRequest) -> Bytes {
    let command = Command {
        lease_clock: Some(reading),
        ..Command::default()
    };
    command.encode_to_vec().into()
}

/// Methods for every member.
impl Lessor {
    pub fn open(view: &dyn Read, injected_bug: InjectedBug) -> Result<Self, ReadError> {
        Ok(Self {
            state: Mutex::new(State {
                ledger: records::load(view)?,
                term: None,
            }),
            changed: Notify::new(),
            loaded: Notify::new(),
            injected_bug,
        })
    }

    /// Loads the leases again, after a snapshot has replaced the state.
    pub fn reload(&self, view: &dyn Read) -> Result<(), ReadError> {
        let ledger = records::load(view)?;
        *self.state.lock() = State { ledger, term: None };
        self.changed.notify_waiters();
        self.loaded.notify_one();
        Ok(())
    }

    /// Waits for a call of [`Lessor::reload`], which may have come since the last wait.
    pub fn reloaded(&self) -> Notified<'_> {
        self.loaded.notified()
    }

    /// Applies the changes of the entries up to the index `applied`, and adds the new deadlines to `batch`.
    pub fn apply(&self, changes: Vec<(LogId, LeaseChange)>, applied: u64, batch: &mut Overlay<'_>) {
        let mut state = self.state.lock();
        let has_changes = !changes.is_empty();
        if has_changes {
            // A reading lets the clock run further from now on, but not for the time that it has stood still.
            let _ = state.leading();
        }
        for (entry, change) in changes {
            if let (LeaseChange::Revoked(id), Some(term)) = (&change, &mut state.term) {
                term.revoking.remove(id);
            }
            state.ledger.apply(entry, change);
        }
        state.ledger.applied = applied;
        records::save(&mut state.ledger, batch);
        drop(state);
        if has_changes {
            self.changed.notify_waiters();
        }
    }

    /// Waits for the next change of a lease or of the leadership.
    /// To miss no change, create the future before checking the leases, and await it afterwards.
    pub fn changed(&self) -> Notified<'_> {
        self.changed.notified()
    }

    /// The index of the last entry that the deadlines reflect.
    pub fn applied(&self) -> u64 {
        self.state.lock().ledger.applied
    }

    pub fn has_leases(&self) -> bool {
        !self.state.lock().ledger.is_empty()
    }

    /// All leases, in the order of their expiry.
    pub fn by_expiry(&self) -> Vec<LeaseId> {
        let mut leases: Vec<_> = self.state.lock().ledger.expiries().collect();
        leases.sort_unstable();
        leases.into_iter().map(|(_, _, id)| id).collect()
    }

    /// At most `limit` deadlines for another member, beginning after the lease `after`.
    pub fn page(&self, after: Option<LeaseId>, limit: usize) -> LeaseDeadlinesResponse {
        self.state.lock().ledger.page(after, limit)
    }

    /// Takes over the earlier deadlines in another member's page, whose index must have been applied.
    pub fn merge(&self, page: &LeaseDeadlinesResponse) {
        self.state.lock().ledger.merge(page);
        self.changed.notify_waiters();
    }
}

/// Methods for the leader.
impl Lessor {
    /// Starts the clock of `term`. All entries of earlier terms must have been applied.
    pub fn promote(&self, term: u64) {
        let mut state = self.state.lock();
        state.ledger.clock.observe(term, Duration::ZERO);
        state.term = Some(Term::begin(
            state.ledger.clock,
            term,
            Instant::now(),
            self.injected_bug,
        ));
        if self.injected_bug.is(Bug::LeasesStartAgain) {
            let applied = state.ledger.applied;
            state.ledger.forget_deadlines(applied);
        }
        drop(state);
        self.changed.notify_waiters();
    }

    /// Stops the clock, when this member is no longer the leader.
    pub fn demote(&self) {
        self.state.lock().term = None;
        self.changed.notify_waiters();
    }

    /// Reads the clock. Once the reading is committed, it renews the leases `renewed`.
    pub fn read_clock(&self, renewed: &[LeaseId]) -> Result<LeaseClockRequest, NotLeader> {
        let mut state = self.state.lock();
        let (ledger, term) = state.leading()?;
        Ok(LeaseClockRequest {
            term: term.number,
            elapsed_nanos: ledger::nanos(term.elapsed),
            applied: ledger.applied,
            renewed: renewed.iter().map(|id| id.0).collect(),
        })
    }

    /// The times to live of leases whose renewal has been applied in `term`; 0 where there is no lease.
    ///
    /// A renewal can't save a lease whose revocation has begun. As in etcd, its client is told only when the
    /// keys are gone.
    pub async fn renewed(&self, term: u64, ids: &[LeaseId]) -> Result<Vec<i64>, NotLeader> {
        loop {
            let changed = self.changed();
            {
                let mut state = self.state.lock();
                let (ledger, current) = state.leading()?;
                if current.number != term {
                    return Err(NotLeader);
                }
                if !ids.iter().any(|id| current.revoking.contains(id)) {
                    let ttl = |id: &LeaseId| ledger.get(*id).map_or(0, |lease| lease.ttl);
                    return Ok(ids.iter().map(ttl).collect());
                }
            }
            changed.await;
        }
    }

    pub fn remaining(&self, id: LeaseId) -> Result<Option<Remaining>, NotLeader> {
        let mut state = self.state.lock();
        let (ledger, term) = state.leading()?;
        Ok(ledger.get(id).map(|lease| {
            let left = lease.deadline.map(|deadline| term.time_until(ledger, deadline));
            let seconds = left.and_then(|left| i64::try_from(left.as_secs()).ok());
            Remaining {
                // Some time has passed since the grant, and etcd rounds down.
                remaining: seconds.unwrap_or(i64::MAX).min(lease.ttl - 1),
                granted: lease.ttl,
            }
        }))
    }

    /// How soon a lease needs a reading of the clock, to begin or to end; `None` if there are no leases.
    pub fn next_reading(&self) -> Result<Option<Duration>, NotLeader> {
        let mut state = self.state.lock();
        let (ledger, term) = state.leading()?;
        Ok(term.next_reading(ledger))
    }

    /// Lets the leases expire that were due at the last committed reading.
    /// If that reading came too late, there was an outage, and a grace period begins.
    pub fn confirm(&self, after_outage: bool) -> Result<(), NotLeader> {
        let mut state = self.state.lock();
        let (ledger, term) = state.leading()?;
        term.confirm(ledger.clock, after_outage);
        if after_outage && self.injected_bug.is(Bug::LeasesStartAgain) {
            ledger.forget_deadlines(ledger.applied);
        }
        Ok(())
    }

    /// At most `limit` expired leases, in the order in which they should be revoked.
    pub fn expired(&self, limit: usize) -> Result<Vec<LeaseId>, NotLeader> {
        let mut state = self.state.lock();
        let (ledger, term) = state.leading()?;
        Ok(term.expired(ledger, limit))
    }

    /// Keeps those of `ids` that are still expired. They can't be renewed any more, and the caller must
    /// revoke them.
    pub fn begin_revoking(&self, ids: &mut Vec<LeaseId>) -> Result<(), NotLeader> {
        let mut state = self.state.lock();
        let (ledger, term) = state.leading()?;
        ids.retain(|id| term.begin_revoking(ledger, *id));
        Ok(())
    }
}

impl State {
    /// The ledger and this leader's term, whose clock is brought up to date.
    fn leading(&mut self) -> Result<(&mut Ledger, &mut Term), NotLeader> {
        let clock = self.ledger.clock;
        let term = self.term.as_mut().filter(|term| term.number == clock.term);
        let term = term.ok_or(NotLeader)?;
        term.advance(clock, Instant::now());
        Ok((&mut self.ledger, term))
    }
}

#[cfg(test)]
mod tests;
