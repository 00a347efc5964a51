//! The progress of compaction on this disk, and the size of the store.

use kvstore_core::{CompactionStep, Meta, Read, Revision, StoredBytes, compaction_done};
use kvstore_storage::{Engine, StateView, StorageError};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

/// How long the size of the files is cached.
const SIZE_AGE: Duration = Duration::from_secs(1);
/// The number of recent compactions that are remembered (etcd `server/storage/mvcc/hash.go`,
/// `hashStorageMaxSize`).
const REMEMBERED: usize = 10;

/// The size of the store and the progress of compaction, shared by the state machine, the
/// compactor and the services.
pub struct MaintenanceState {
    added: AtomicU64,
    removed: AtomicU64,
    /// The revision up to which superseded versions have been removed from disk.
    compacted: watch::Sender<Revision>,
    /// The revisions of the recent compactions, each with the revision of the compaction before it.
    compactions: Mutex<VecDeque<(Revision, Revision)>>,
    /// Notified when there may be versions to remove from disk.
    pub wanted: Notify,
    /// The number of times that a snapshot has replaced the state. The lock is held during a replacement and
    /// while a compaction step is written, so that a step planned on the old state never reaches the new one.
    replacements: Mutex<u64>,
    /// The quota in bytes. A write that reaches it notifies `over_quota`.
    quota: AtomicU64,
    over_quota: Notify,
    size: Mutex<Option<(Instant, u64)>>,
}

impl MaintenanceState {
    pub fn read(view: &dyn Read, engine: &dyn Engine) -> Result<Self, StorageError> {
        let maintenance = Self {
            added: AtomicU64::new(0),
            removed: AtomicU64::new(0),
            compacted: watch::Sender::new(Revision::NONE),
            compactions: Mutex::default(),
            wanted: Notify::new(),
            replacements: Mutex::new(0),
            quota: AtomicU64::new(u64::MAX),
            over_quota: Notify::new(),
            size: Mutex::new(None),
        };
        maintenance.load(view, engine)?;
        Ok(maintenance)
    }

    fn load(&self, view: &dyn Read, engine: &dyn Engine) -> Result<(), StorageError> {
        let stored = match StoredBytes::read(view)? {
            Some(stored) => stored,
            // A store may have data but no size counters. The size of its files is then the estimate.
            None if Meta::read(view)?.revision > Revision::FIRST => StoredBytes {
                added: engine.size(),
                removed: 0,
            },
            None => StoredBytes::default(),
        };
        self.added.store(stored.added, Ordering::Release);
        self.removed.store(stored.removed, Ordering::Release);
        self.compacted.send_replace(compaction_done(view)?);
        Ok(())
    }

    /// Runs `install`, which replaces the whole state and returns the new state.
    /// Then reloads the size counters.
    pub fn replace<'a>(
        &self,
        install: impl FnOnce() -> Result<(Arc<StateView>, &'a Arc<dyn Engine>), StorageError>,
    ) -> Result<(), StorageError> {
        let mut replacements = self.replacements.lock();
        let (view, engine) = install()?;
        *replacements += 1;
        self.compactions.lock().clear();
        self.load(&*view, &**engine)
    }

    /// The number of times that the state has been replaced. Read it before planning a compaction step.
    pub fn replacements(&self) -> u64 {
        *self.replacements.lock()
    }

    /// Calls `write` to write a compaction step, unless a snapshot has replaced the state since the step was
    /// planned. `planned` is the value that `replacements` returned at that time.
    pub fn write_step(
        &self,
        step: &CompactionStep,
        planned: u64,
        write: impl FnOnce() -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let replacements = self.replacements.lock();
        if *replacements != planned {
            return Ok(());
        }
        write()?;
        self.removed.store(step.bytes_removed, Ordering::Release);
        self.compacted.send_replace(step.reached);
        Ok(())
    }

    /// Records a compaction at `revision`. `before` is the revision of the previous one.
    pub fn compaction(&self, revision: Revision, before: Revision) {
        let mut compactions = self.compactions.lock();
        compactions.push_back((revision, before));
        if compactions.len() > REMEMBERED {
            compactions.pop_front();
        }
    }

    /// If the store was recently compacted at `revision`, returns the revision of the compaction before that
    /// one. etcd keeps the hash that it computes during a compaction, and bases that hash on the previous
    /// compaction's revision.
    pub fn compaction_before(&self, revision: Revision) -> Option<Revision> {
        let compactions = self.compactions.lock();
        let found = compactions.iter().find(|(at, _)| *at == revision);
        found.map(|(_, before)| *before)
    }

    /// Subscribes to the revision up to which superseded versions have been removed from disk.
    pub fn compacted(&self) -> watch::Receiver<Revision> {
        self.compacted.subscribe()
    }

    /// Whether anybody waits for versions to be removed.
    pub fn is_compaction_awaited(&self) -> bool {
        self.compacted.receiver_count() > 0
    }

    pub fn added(&self) -> u64 {
        self.added.load(Ordering::Acquire)
    }

    pub fn removed(&self) -> u64 {
        self.removed.load(Ordering::Acquire)
    }

    pub fn set_added(&self, bytes: u64) {
        self.added.store(bytes, Ordering::Release);
        if self.in_use() >= self.quota.load(Ordering::Relaxed) {
            self.over_quota.notify_one();
        }
    }

    /// Sets the quota for stored versions, in bytes.
    pub fn set_quota(&self, bytes: u64) {
        self.quota.store(bytes, Ordering::Relaxed);
    }

    /// Waits for a write after which the store has reached its quota.
    pub async fn over_quota(&self) {
        self.over_quota.notified().await;
    }

    /// The size of the stored versions in bytes; see [`StoredBytes`].
    pub fn in_use(&self) -> u64 {
        let removed = self.removed();
        StoredBytes {
            added: self.added(),
            removed,
        }
        .kept()
    }

    /// Makes the next call of `file_bytes` ask the engine.
    pub fn forget_file_bytes(&self) {
        *self.size.lock() = None;
    }

    /// The size of the engine's files in bytes, cached for up to a second.
    pub fn file_bytes(&self, engine: &dyn Engine) -> u64 {
        let mut size = self.size.lock();
        match *size {
            Some((asked, bytes)) if asked.elapsed() < SIZE_AGE => bytes,
            _ => {
                let bytes = engine.size();
                *size = Some((Instant::now(), bytes));
                bytes
            }
        }
    }
}
