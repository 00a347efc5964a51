//! Measures the disk for the [budget](crate::budget), and frees space when it runs short.

use crate::budget::{Fullness, headroom};
use crate::consensus::Consensus;
use crate::member_error::MemberError;
use crate::reclaimer::Reclaimer;
use crate::stall::Cause;
use crate::store::Store;
use kvstore_core::MemberId;
use kvstore_storage::{DiskSpace, SyncStyle};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

const INTERVAL: Duration = Duration::from_millis(250);
/// Fewer compacted bytes than this aren't worth rewriting files.
const MIN_GARBAGE: u64 = 1 << 20;
/// How long the deletions of a compaction stay in memory at most.
const FLUSH_INTERVAL: Duration = Duration::from_secs(3600);
/// The time between two attempts of a leader without room to hand over.
const HANDOVER_INTERVAL: Duration = Duration::from_secs(10);

/// Keeps a member within its disk.
pub struct DiskMonitor {
    pub consensus: Consensus,
    pub reclaimer: Reclaimer,
    /// The configured upper limit of the budget.
    pub cap: Option<u64>,
}

impl DiskMonitor {
    /// Sets the first budget. Returns the task that renews it, unless the disk has no known size.
    pub fn start(self, cancel: CancellationToken) -> Option<impl Future<Output = Result<(), MemberError>>> {
        let disk = self.consensus.store().engine().disk_space();
        self.renew(disk);
        // The loops are separate, because freeing space may have to wait for the reserve.
        disk.map(|_| async move {
            tokio::select! {
                biased;
                () = cancel.cancelled() => Ok(()),
                failed = self.measure() => failed,
                () = self.reclaim() => Ok(()),
                () = flush_deletions(self.consensus.store()) => Ok(()),
                () = self.hand_over() => Ok(()),
            }
        })
    }

    fn renew(&self, disk: Option<DiskSpace>) {
        let consensus = &self.consensus;
        let store = self.consensus.store();
        let is_other_voter = |id: &MemberId| *id != consensus.id && consensus.is_voter(*id);
        let others: Vec<MemberId> = consensus.members().into_keys().filter(is_other_voter).collect();
        store
            .budget
            .renew(disk, store.maintenance.in_use(), self.cap, &others);
    }

    async fn measure(&self) -> Result<(), MemberError> {
        let store = self.consensus.store();
        let mut logged = Fullness::HasRoom;
        loop {
            let engine = Arc::clone(store.engine());
            let measured = match engine.sync_style() {
                // A thread would make a simulation depend on real time.
                SyncStyle::Simulated(_) => engine.disk_space(),
                SyncStyle::Thread => {
                    let measuring = spawn_blocking(move || {
                        Arc::clone(&engine).keep_reserve();
                        engine.disk_space()
                    });
                    measuring.await?
                }
            };
            if let Some(disk) = measured {
                self.renew(Some(disk));
                let fullness = store.budget.fullness();
                let previous = std::mem::replace(&mut logged, fullness);
                if previous != fullness {
                    log(fullness, disk);
                }
                self.stand_aside(previous == Fullness::Outgrown);
            }
            sleep(INTERVAL).await;
        }
    }

    /// Keeps an outgrown member out of elections, and its clients from waiting for entries that it refuses.
    fn stand_aside(&self, was_outgrown: bool) {
        let Store { budget, stalls, .. } = self.consensus.store();
        let is_outgrown = budget.is_outgrown();
        stalls.set_refusing(Cause::NoRoom, is_outgrown && !budget.can_follow());
        let is_stalled = stalls.current().is_some();
        let mut rule = self.consensus.contact().hand_over.lock();
        if is_outgrown && !rule.stays_out() {
            rule.handed_over(Instant::now());
        } else if was_outgrown && !is_outgrown && !is_stalled {
            rule.worked();
        }
    }

    /// Rewrites files once compacted versions take a good part of what is left.
    /// With more space, RocksDB's own pace is enough.
    async fn reclaim(&self) {
        let store = self.consensus.store();
        let mut reclaimed = 0;
        loop {
            sleep(INTERVAL).await;
            // A snapshot replaces the counter, so it may also fall.
            let removed = store.maintenance.removed();
            let is_due = |disk: DiskSpace| {
                removed.abs_diff(reclaimed).min(disk.files) >= MIN_GARBAGE.max(headroom(disk) / 2)
            };
            if store.budget.disk().is_some_and(is_due) && self.reclaimer.start() {
                reclaimed = removed;
            }
        }
    }

    async fn hand_over(&self) {
        let mut tried: Option<Instant> = None;
        loop {
            sleep(INTERVAL).await;
            let budget = &self.consensus.store().budget;
            if budget.can_lead() && !budget.is_outgrown()
                || tried.is_some_and(|at| at.elapsed() < HANDOVER_INTERVAL)
            {
                continue;
            }
            if self.consensus.view().is_leader
                && let Some(next) = self.consensus.fit_successor().await
            {
                tried = Some(Instant::now());
                if let Err(status) = self
                    .consensus
                    .transfer_leader(next, self.consensus.failover_time())
                    .await
                {
                    tracing::warn!(%status, "failed to transfer leadership away from a full disk");
                }
            }
        }
    }
}

fn log(fullness: Fullness, DiskSpace { room, .. }: DiskSpace) {
    match fullness {
        Fullness::HasRoom => tracing::info!(room, "the store's disk has space again"),
        Fullness::Full => tracing::warn!(
            room,
            "the store's disk is full, so it refuses to grow: free space or inodes, or delete keys and compact"
        ),
        Fullness::Outgrown => tracing::warn!(
            room,
            "this member's disk is full, and the others go on without it: free space or inodes"
        ),
    }
}

/// Deletions free no space until they are in a file, and a quiet store may never fill its write buffers.
async fn flush_deletions(store: &Store) {
    let mut flushed = 0;
    loop {
        sleep(FLUSH_INTERVAL).await;
        let removed = store.maintenance.removed();
        if std::mem::replace(&mut flushed, removed) != removed {
            Arc::clone(store.engine()).start_flush();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Arc, Duration, FLUSH_INTERVAL, Store, flush_deletions};
    use kvstore_core::{Batch, CompactionStep, Revision, Space};
    use kvstore_storage::MemoryDisk;
    use support::InjectedBug;

    #[tokio::test(start_paused = true)]
    async fn an_idle_store_flushes_what_a_compaction_has_deleted() {
        let disk = MemoryDisk::new();
        let engine = Arc::new(disk.open(Duration::ZERO));
        let store = Store::open(engine, Duration::from_secs(300), InjectedBug::NONE).unwrap();
        for bytes_removed in [0, 1] {
            let mut step = CompactionStep {
                batch: Batch::default(),
                reached: Revision::FIRST,
                finished: true,
                bytes_removed,
            };
            step.batch.delete(Space::History, "old");
            store.write_step(&step, 0).unwrap();
            tokio::time::timeout(FLUSH_INTERVAL * 2, flush_deletions(&store))
                .await
                .unwrap_err();
            assert_eq!(disk.unsynced() == 0, bytes_removed > 0);
        }
    }
}
