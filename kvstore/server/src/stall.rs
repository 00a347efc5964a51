//! What it means that a member is stalled, and when the others can do without it.
//!
//! A member is stalled if work waits and hasn't moved for 3 s, or for twice `--election-timeout` if that is
//! longer. It reports that in its log, in `Status`, at `/health` and `/readyz`, and with the gauge
//! `trireme_store_stalled`, whose label `work` is `sync`, `apply` or `replication`. `/livez` still passes.
//! Lost large packets take about 6 s to find out. If the disk's reads hang too, the member may name no cause.
//!
//! If the others do better and are a quorum, it refuses its clients, ends their watches and stays out of
//! elections. If they are no quorum, it only refuses its clients, and only if one of them has newer data. If
//! all are equally slow, hung or full, nothing changes.
//!
//! A hung disk is noticed only at the next write. A follower can't name lost packets if only its own are
//! lost, or only those between it and the leader.

use crate::election::Voters;
use kvstore_core::MemberId;
use parking_lot::Mutex;
use proto::raftpb::InspectResponse;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;
use support::Fitness;
use tokio::sync::watch;

/// Another member does better only if it is this many times as fast. Equally slow members never are.
const CLEARLY: u32 = 4;

/// The kinds of work that can stand still.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Work {
    Sync,
    Apply,
    /// Entries don't travel between this member and a quorum, although small messages do.
    Replication,
}

impl Work {
    /// All kinds, with their labels in metrics.
    pub const ALL: [(Self, &str); 3] = [
        (Self::Sync, "sync"),
        (Self::Apply, "apply"),
        (Self::Replication, "replication"),
    ];
}

/// Work that has stood still for longer than a member's stall timeout.
#[derive(Debug, Clone)]
pub struct Stall {
    pub work: Work,
    pub standstill: Duration,
    /// The applied index when the work last moved.
    pub applied: u64,
    /// The directory that the work writes to.
    pub directory: Arc<str>,
}

impl Stall {
    /// How the member that sent `report` does at this work.
    pub fn fitness_of(&self, report: &InspectResponse) -> Fitness {
        let standstill = Duration::from_millis(report.standstill_ms.into());
        match self.work {
            _ if report.unfit || standstill * CLEARLY > self.standstill => Fitness::Stalled,
            // The tests have shown the fault on this member's links, and the other one has found
            // none on its own.
            Work::Replication => Fitness::Working,
            Work::Sync if report.applied >= self.applied => Fitness::Working,
            Work::Apply if report.applied > self.applied => Fitness::Working,
            // It hasn't reached this work yet, and may get stuck at it too.
            Work::Sync | Work::Apply => Fitness::Stalled,
        }
    }

    /// Whether the `others` can elect a leader and commit while the member `stalled` has this stall.
    pub fn leaves_quorum(
        &self,
        stalled: MemberId,
        voters: Voters<'_>,
        others: &BTreeMap<MemberId, Fitness>,
    ) -> bool {
        // A member that only fails to apply still votes and stores entries.
        voters.is_quorum(|id| {
            id == stalled && self.work == Work::Apply || others.get(&id) > Some(&Fitness::Stalled)
        })
    }
}

impl fmt::Display for Stall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let directory = &self.directory;
        match self.work {
            Work::Sync => write!(
                f,
                "the disk of {directory} is stalled: the log hasn't been synced"
            ),
            Work::Apply => write!(
                f,
                "the disk of {directory} is stalled or busy: no entry has been applied"
            ),
            Work::Replication => write!(
                f,
                "the network loses large packets (check the MTU): replication has been stalled"
            ),
        }?;
        write!(f, " for {} s", self.standstill.as_secs())
    }
}

/// Why a member refuses its clients.
#[derive(Debug, Clone, Copy)]
pub enum Cause {
    Stall,
    /// It can't store the entries that the others commit.
    NoRoom,
}

/// Whether this member is stalled, visible to every request.
#[derive(Default)]
pub struct Stalls {
    current: Mutex<Option<Stall>>,
    recent_standstill_ms: AtomicU32,
    /// For each [`Cause`], whether it holds.
    refusing: watch::Sender<[bool; 2]>,
    starved: AtomicBool,
}

impl Stalls {
    pub fn current(&self) -> Option<Stall> {
        self.current.lock().clone()
    }

    /// The longest time that a sync or an apply has stood still in the last seconds.
    pub fn recent_standstill_ms(&self) -> u32 {
        self.recent_standstill_ms.load(Ordering::Relaxed)
    }

    /// Records the present state, and returns the previous stall.
    pub fn replace(&self, stall: Option<Stall>, recent_standstill: Duration) -> Option<Stall> {
        let recent = u32::try_from(recent_standstill.as_millis()).unwrap_or(u32::MAX);
        self.recent_standstill_ms.store(recent, Ordering::Relaxed);
        std::mem::replace(&mut *self.current.lock(), stall)
    }

    /// Whether the others commit entries, and none has reached this member for long. It then has a leader,
    /// but its watchers get nothing. The cause needn't be this member's, so this is no [`Stall`].
    pub fn is_starved(&self) -> bool {
        self.starved.load(Ordering::Relaxed)
    }

    /// Returns the previous value.
    pub fn set_starved(&self, starved: bool) -> bool {
        self.starved.swap(starved, Ordering::Relaxed)
    }

    /// Whether this member refuses its clients, because others do better.
    pub fn is_refusing(&self) -> bool {
        self.refusing.borrow().contains(&true)
    }

    pub fn set_refusing(&self, cause: Cause, holds: bool) {
        self.refusing
            .send_if_modified(|causes| std::mem::replace(&mut causes[cause as usize], holds) != holds);
    }

    /// Returns when this member refuses its clients.
    pub async fn refusing(&self) {
        // This only fails if the sender is dropped, but `self` owns it.
        let _ = self
            .refusing
            .subscribe()
            .wait_for(|causes| causes.contains(&true))
            .await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stall(work: Work) -> Stall {
        Stall {
            work,
            standstill: Duration::from_secs(8),
            applied: 100,
            directory: "/data".into(),
        }
    }

    #[test]
    fn a_member_does_better_only_if_it_got_through_the_same_work_much_faster() {
        for (work, applied, standstill_ms, unfit, expected) in [
            (Work::Apply, 101, 250, false, Fitness::Working),
            (Work::Apply, 101, 7000, false, Fitness::Stalled),
            (Work::Apply, 100, 0, false, Fitness::Stalled),
            (Work::Sync, 100, 0, false, Fitness::Working),
            (Work::Sync, 99, 0, false, Fitness::Stalled),
            (Work::Sync, 100, 0, true, Fitness::Stalled),
            (Work::Replication, 99, 0, false, Fitness::Working),
        ] {
            let report = InspectResponse {
                applied,
                standstill_ms,
                unfit,
                ..InspectResponse::default()
            };
            assert_eq!(stall(work).fitness_of(&report), expected, "{work:?} {report:?}");
        }
    }

    #[test]
    fn a_member_that_cannot_store_entries_is_no_part_of_the_next_quorum() {
        let sets = [[1, 2, 3].map(MemberId).into()];
        let leaves = |work, third| {
            let others = [(MemberId(2), Fitness::Working), (MemberId(3), third)].into();
            stall(work).leaves_quorum(MemberId(1), Voters(&sets), &others)
        };
        assert!(leaves(Work::Sync, Fitness::Untried));
        assert!(!leaves(Work::Sync, Fitness::Stalled));
        assert!(!leaves(Work::Replication, Fitness::Stalled));
        assert!(leaves(Work::Apply, Fitness::Stalled));
    }
}
