//! Tracks the deadlines of leases. Only the leader does this.
//!
//! A new leader gives every lease its full time to live again. It can't know how much was left,
//! and a lease that lives too long is safe, while one that expires too early isn't (etcd
//! `server/lease/lessor.go`, `Promote`). The same happens after a time without a quorum, in which
//! etcd's leader would have stepped down.

use kvstore_core::{LeaseId, LeaseRecord};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use tokio::time::Instant;

/// A lease with its deadline.
#[derive(Debug, Clone, Copy)]
struct Running {
    ttl: i64,
    deadline: Instant,
}

#[derive(Default)]
struct Clock {
    leases: BTreeMap<LeaseId, Running>,
    deadlines: BTreeSet<(Instant, LeaseId)>,
    /// The time that clients get to find the leader, in addition to the time to live.
    extra: Duration,
    /// The end of the last outage that the deadlines allow for.
    outage: Option<Instant>,
    /// The revocation of the leases up to this one may be in the log already.
    revoking: Option<(Instant, LeaseId)>,
}

impl Clock {
    fn set(&mut self, id: LeaseId, ttl: i64, extra: Duration) {
        self.remove(id);
        let deadline = Instant::now() + seconds(ttl) + extra;
        self.leases.insert(id, Running { ttl, deadline });
        self.deadlines.insert((deadline, id));
    }

    fn remove(&mut self, id: LeaseId) {
        if let Some(running) = self.leases.remove(&id) {
            self.deadlines.remove(&(running.deadline, id));
        }
    }
}

/// The result of a renewal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Renewal {
    /// Renewed for this many seconds.
    Renewed(i64),
    /// There is no such lease.
    Missing,
    /// The lease has expired and is about to be revoked. Ask again.
    Expiring,
    /// This member isn't the leader, so it doesn't track deadlines.
    NotLeader,
}

/// The remaining time of a lease in whole seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Remaining {
    pub remaining: i64,
    pub granted: i64,
}

/// The deadlines of all leases while this member is the leader; empty otherwise.
#[derive(Default)]
pub struct Lessor {
    clock: Mutex<Option<Clock>>,
    changed: Notify,
}

impl Lessor {
    /// Starts tracking the leases returned by `load`. Each expires after its time to live plus `extra`.
    pub fn promote<E>(
        &self,
        extra: Duration,
        load: impl FnOnce() -> Result<Vec<LeaseRecord>, E>,
    ) -> Result<(), E> {
        // Load under the lock, so that a concurrent grant waits and is added afterwards.
        let mut clock = self.clock.lock();
        let mut fresh = Clock {
            extra,
            ..Clock::default()
        };
        for LeaseRecord { id, ttl } in load()? {
            fresh.set(id, ttl, extra);
        }
        *clock = Some(fresh);
        drop(clock);
        self.changed.notify_waiters();
        Ok(())
    }

    /// Stops tracking leases, when this member is no longer the leader.
    pub fn demote(&self) {
        *self.clock.lock() = None;
        self.changed.notify_waiters();
    }

    pub fn granted(&self, id: LeaseId, ttl: i64) {
        if let Some(clock) = self.clock.lock().as_mut() {
            clock.set(id, ttl, Duration::ZERO);
        }
        self.changed.notify_waiters();
    }

    pub fn revoked(&self, id: LeaseId) {
        if let Some(clock) = self.clock.lock().as_mut() {
            clock.remove(id);
        }
        self.changed.notify_waiters();
    }

    pub fn renew(&self, id: LeaseId) -> Renewal {
        let mut clock = self.clock.lock();
        let Some(clock) = clock.as_mut() else {
            return Renewal::NotLeader;
        };
        match clock.leases.get(&id).copied() {
            None => Renewal::Missing,
            Some(running) if running.deadline <= Instant::now() => Renewal::Expiring,
            Some(running) => {
                clock.set(id, running.ttl, Duration::ZERO);
                Renewal::Renewed(running.ttl)
            }
        }
    }

    /// The remaining time of a lease; `Err` if this member isn't the leader.
    pub fn remaining(&self, id: LeaseId) -> Result<Option<Remaining>, Renewal> {
        let clock = self.clock.lock();
        let clock = clock.as_ref().ok_or(Renewal::NotLeader)?;
        Ok(clock.leases.get(&id).map(|running| Remaining {
            remaining: i64::try_from(
                running
                    .deadline
                    .saturating_duration_since(Instant::now())
                    .as_secs(),
            )
            .unwrap_or(i64::MAX),
            granted: running.ttl,
        }))
    }

    /// The leases in the order of their expiry; `None` if this member isn't the leader.
    pub fn by_expiry(&self) -> Option<Vec<LeaseId>> {
        let clock = self.clock.lock();
        let deadlines = clock.as_ref()?.deadlines.iter();
        Some(deadlines.map(|(_, id)| *id).collect())
    }

    /// Gives each lease its whole time to live from the end of an outage.
    /// A lease that is being revoked stays expired, because a renewal couldn't save it.
    pub fn restart_after(&self, outage: Instant) {
        let mut clock = self.clock.lock();
        let Some(clock) = clock.as_mut().filter(|clock| clock.outage < Some(outage)) else {
            return;
        };
        clock.outage = Some(outage);
        for (id, running) in &mut clock.leases {
            let deadline = outage + seconds(running.ttl) + clock.extra;
            // A lease that was granted or renewed after the outage has lost no time.
            let has_lost_time = running.deadline <= outage + seconds(running.ttl);
            if has_lost_time && Some((running.deadline, *id)) > clock.revoking {
                clock.deadlines.remove(&(running.deadline, *id));
                clock.deadlines.insert((deadline, *id));
                running.deadline = deadline;
            }
        }
    }

    pub fn next_deadline(&self) -> Option<Instant> {
        let clock = self.clock.lock();
        clock.as_ref()?.deadlines.first().map(|(deadline, _)| *deadline)
    }

    /// Returns at most `limit` expired leases, which the caller must revoke.
    pub fn begin_revoking(&self, limit: usize) -> Vec<LeaseId> {
        let mut clock = self.clock.lock();
        let Some(clock) = clock.as_mut() else {
            return Vec::new();
        };
        let now = Instant::now();
        let expired = clock
            .deadlines
            .iter()
            .take_while(|(deadline, _)| *deadline <= now)
            .take(limit);
        clock.revoking = clock.revoking.max(expired.clone().last().copied());
        expired.map(|(_, id)| *id).collect()
    }

    /// Waits for the next grant, revocation or change of leadership.
    /// To miss no change, create the future before checking the leases, and await it afterwards.
    pub fn changed(&self) -> Notified<'_> {
        self.changed.notified()
    }
}

fn seconds(ttl: i64) -> Duration {
    Duration::from_secs(u64::try_from(ttl).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::advance;

    #[tokio::test(start_paused = true)]
    async fn an_outage_restarts_all_leases_but_those_that_are_being_revoked() {
        let lessor = Lessor::default();
        lessor.promote(seconds(1), || Ok::<_, ()>(Vec::new())).unwrap();
        lessor.granted(LeaseId(1), 2);
        lessor.granted(LeaseId(2), 5);
        advance(seconds(3)).await;
        assert_eq!(lessor.begin_revoking(9), [LeaseId(1)]);
        advance(seconds(20)).await;
        lessor.restart_after(Instant::now());
        assert_eq!(lessor.renew(LeaseId(1)), Renewal::Expiring);
        advance(seconds(5)).await;
        assert_eq!(lessor.begin_revoking(9), [LeaseId(1)]);
        advance(seconds(1)).await;
        assert_eq!(lessor.begin_revoking(9), [LeaseId(1), LeaseId(2)]);
    }
}
