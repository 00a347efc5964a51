//! Purges the log by the rules of [`crate::retention`].

use super::types::{Raft, TypeConfig};
use crate::member_error::MemberError;
use crate::retention::Marks;
use crate::store::Store;
use kvstore_core::MemberId;
use kvstore_storage::RaftLog;
use openraft::alias::LogIdOf;
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::Fatal;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use support::{Bug, InjectedBug};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

const INTERVAL: Duration = Duration::from_millis(250);
/// The log may take one part in this many of the free space, whatever is to be kept.
const DISK_PART: u64 = 4;
/// Nobody needs the entries of a member without peers, and each start reads them.
const LONE_BYTES: u64 = 32 << 20;
/// A member is hopeless when it lags by this many times the state's size.
/// If its link is faster than new writes, less than the state's size is written during a snapshot.
const HOPELESS_STATES: u64 = 2;
/// No member is hopeless that lags by fewer files of the log than this.
const HOPELESS_FILES: usize = 32;

/// The task that purges a member's log.
pub struct LogPurger {
    pub raft: Raft,
    pub log: RaftLog,
    pub store: Arc<Store>,
    /// The number of entries to keep.
    pub entries: u64,
    /// The number of bytes to keep, if the state is at least as large.
    pub bytes: u64,
    pub injected_bug: InjectedBug,
}

/// The indexes that Raft reports.
struct Progress {
    applied: u64,
    /// Raft purges only what its latest snapshot covers.
    snapshot: u64,
    purged: u64,
    /// Empty unless this member leads.
    matched: BTreeMap<MemberId, u64>,
    has_peers: bool,
}

impl LogPurger {
    /// Runs until `cancel` is cancelled.
    ///
    /// # Errors
    /// When Raft has stopped, or the disk fails.
    pub async fn run(self, cancel: CancellationToken) -> Result<(), MemberError> {
        cancel.run_until_cancelled(self.keep()).await.unwrap_or(Ok(()))
    }

    async fn keep(&self) -> Result<(), MemberError> {
        let stopped = |error: Fatal<TypeConfig>| MemberError::Raft(error.into());
        let mut asked = 0;
        let mut was_overrun = false;
        loop {
            tokio::select! {
                biased;
                () = self.store.retention.grown.notified() => {}
                () = sleep(INTERVAL) => {}
            }
            let progress = self.progress();
            let marks = self.marks(&progress);
            let forced = marks.forced().min(progress.snapshot);
            // A purge waits until all streams have passed it.
            // It would wait forever if its index kept moving ahead.
            let is_waiting = progress.purged < asked;
            let upto = if is_waiting {
                forced
            } else {
                marks.due().min(progress.snapshot)
            };
            if upto > asked {
                self.raft.trigger().purge_log(upto).await.map_err(stopped)?;
                asked = upto;
            }
            self.store.retention.force(forced);
            let is_overrun = marks.pinned.is_some_and(|pinned| pinned < forced);
            if is_overrun && !was_overrun {
                tracing::warn!(
                    "failed to keep the Raft log for a member that is catching up: its link is slower than new \
                     writes, or this disk is short of space"
                );
            }
            was_overrun = is_overrun;
            if marks.by_disk > 0 {
                // Raft takes snapshots and purges in the background, so a later round finishes the work.
                if progress.snapshot < marks.by_disk.min(progress.applied) {
                    self.raft.trigger().snapshot().await.map_err(stopped)?;
                }
                let log = self.log.clone();
                spawn_blocking(move || log.shrink()).await??;
            }
        }
    }

    fn progress(&self) -> Progress {
        let index = |id: Option<LogIdOf<TypeConfig>>| id.map_or(0, |id| id.index);
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let followers = metrics.replication.iter().flatten();
        Progress {
            applied: index(metrics.last_applied),
            snapshot: index(metrics.snapshot),
            purged: index(metrics.purged),
            matched: followers.map(|(member, id)| (*member, index(*id))).collect(),
            has_peers: metrics.membership_config.nodes().count() > 1,
        }
    }

    fn marks(&self, progress: &Progress) -> Marks {
        let excess = |bytes, files| self.log.excess(bytes, files).unwrap_or(0);
        let state = self.store.maintenance.in_use();
        let level = progress.applied.saturating_sub(self.entries / 2);
        let pinned = self
            .store
            .retention
            .advance(&progress.matched, level, Instant::now());
        let is_for_peers = progress.has_peers && !self.injected_bug.is(Bug::LogPurgedDuringSnapshot);
        // Beyond the state's size, a snapshot is cheaper than the entries.
        let bytes = if is_for_peers { self.bytes.min(state) } else { 0 };
        // Even on a short disk, a follower that is a little behind must not need a snapshot,
        // which takes far more space.
        let files = if progress.has_peers { 2 } else { 1 };
        let room = self.store.budget.disk().map(|disk| {
            if progress.has_peers {
                disk.free_for_log / DISK_PART
            } else {
                (disk.free_for_log / DISK_PART).min(LONE_BYTES)
            }
        });
        Marks {
            by_count: progress.snapshot.saturating_sub(self.entries),
            by_bytes: excess(bytes, 0),
            pinned: pinned.filter(|_| is_for_peers),
            hopeless: excess(state.saturating_mul(HOPELESS_STATES), HOPELESS_FILES),
            by_disk: room.map_or(0, |bytes| excess(bytes, files)),
        }
    }
}
