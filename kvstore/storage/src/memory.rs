//! The simulated disk. It outlives the member, and loses unsynced writes in a crash.
//!
//! The simulation keeps a [`MemoryDisk`] for each node, and the node opens an engine on it at every boot.
//! Opening shows what a power failure leaves behind: writes after the last sync are gone, except for those
//! that [`MemoryDisk::survive`] has kept, because a disk may have written more than it was asked to.
//!
//! The disk can be made slow, hung, full, failing, unreadable or damaged. [`MemoryDisk::ignore_syncs`] and
//! [`MemoryDisk::tear`] break the guarantees of an [`Engine`].
//! No store can work on such a disk: they exist to prove that a simulation notices.

mod disk_state;
mod files;
mod view;

use crate::engine::{Engine, SharedRead, SyncStyle};
use crate::error::StorageError;
use crate::log_files::LogFiles;
use crate::room::{DiskSpace, MAX_RESERVE};
use bytes::Bytes;
use disk_state::DiskState;
use files::MemoryFiles;
use kvstore_core::{Batch, Read, ReadError, Space};
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use std::time::Duration;
use view::{MemoryView, UNREADABLE};

/// Why an operation on the simulated disk has failed.
#[derive(Debug, thiserror::Error)]
enum DiskError {
    /// Has the operating system's message.
    #[error("No space left on device (os error 28)")]
    Full,
    #[error("the disk was reopened by a later boot")]
    Reopened,
    #[error("simulated failure")]
    Failing,
}

/// A disk that outlives the engines opened on it.
#[derive(Clone, Default)]
pub struct MemoryDisk {
    disk_state: Arc<Mutex<DiskState>>,
}

/// What was durable on a disk at one moment, like the snapshot of a virtual machine.
#[derive(Clone)]
pub struct DiskCopy {
    state: Box<disk_state::Spaces>,
    files: files::Files,
}

impl MemoryDisk {
    pub fn new() -> Self {
        Self::default()
    }

    /// Simulates a boot: drops unsynced writes and returns a new engine.
    /// `sync_latency` is the duration of a sync in simulated time.
    pub fn open(&self, sync_latency: Duration) -> MemoryEngine {
        self.lock().files.lose_unsynced();
        self.reopen(sync_latency)
    }

    /// Like [`MemoryDisk::open`], for a new process on a machine that has kept running.
    /// All writes to the Raft log are still readable, whether they are durable or not.
    pub fn reopen(&self, sync_latency: Duration) -> MemoryEngine {
        let mut disk_state = self.lock();
        disk_state.lose_memory();
        disk_state.boot += 1;
        MemoryEngine {
            disk: self.clone(),
            boot: disk_state.boot,
            sync_latency,
            poison: Mutex::new(None),
        }
    }

    /// Makes the first `writes` unsynced writes durable, as a real disk may do before a power failure. The
    /// Raft log keeps all of its unsynced writes if `writes` covers all unsynced writes, none if `writes` is
    /// zero, and arbitrary sectors otherwise.
    pub fn survive(&self, writes: usize) {
        let mut disk_state = self.lock();
        let everything = writes >= disk_state.pending.len() + disk_state.files.unsynced();
        if writes > 0 {
            disk_state.files.survive(everything, writes);
        }
        disk_state.persist(writes);
    }

    /// The number of writes that a crash would lose now.
    pub fn unsynced(&self) -> usize {
        let disk_state = self.lock();
        disk_state.pending.len() + disk_state.files.unsynced()
    }

    /// Makes every write and sync fail until [`MemoryDisk::heal`].
    pub fn fail(&self) {
        self.lock().faults.failing = true;
    }

    /// Like [`MemoryDisk::fail`], after this number of further operations.
    pub fn fail_after(&self, operations: usize) {
        self.lock().faults.fails_after = Some(operations);
    }

    /// Makes the syncs of the Raft log fail until [`MemoryDisk::heal`]. Its writes still succeed.
    pub fn fail_syncs(&self) {
        self.lock().faults.syncs_fail = true;
    }

    /// Makes every read fail.
    pub fn fail_reads(&self) {
        self.lock().faults.unreadable = true;
    }

    /// Limits the size of keys and values on the disk; `None` removes the limit.
    /// A write that doesn't fit fails, and so does everything after it until the next boot.
    pub fn limit(&self, capacity: Option<u64>) {
        self.lock().faults.capacity = capacity;
    }

    /// Sets the room that measurements of the disk report. It limits no write.
    /// A member measures only a disk that has had this set when the member started.
    pub fn report_room(&self, bytes: u64) {
        self.lock().room = Some(bytes);
    }

    /// Limits the room for a snapshot to `bytes`, less the keys and values of the state.
    pub fn limit_snapshots(&self, bytes: u64) {
        self.lock().room_for_states = Some(bytes);
    }

    /// Bytes of keys, values and files on the disk, unsynced ones included.
    pub fn used(&self) -> u64 {
        let disk_state = self.lock();
        disk_state.bytes + disk_state.files.bytes()
    }

    /// Adds this duration to every sync, including the next one.
    pub fn slow_down(&self, extra: Duration) {
        self.lock().faults.extra_latency = extra;
    }

    /// Begins or ends a time in which no sync of the Raft log returns.
    pub fn hang_syncs(&self, hang: bool) {
        self.lock().syncs_hang = hang;
    }

    /// Begins or ends a write stall of the state, in which no entry is applied.
    pub fn hang_applies(&self, hang: bool) {
        self.lock().applies_hang = hang;
    }

    /// The number of snapshots that were installed on this disk.
    pub fn installed_snapshots(&self) -> u64 {
        self.lock().promotions
    }

    /// Deletes everything, as if the disk had been replaced.
    pub fn wipe(&self) {
        self.lock().wipe();
    }

    /// Deletes the files of the Raft log and keeps the state, as if the log's disk weren't mounted.
    pub fn lose_log(&self) {
        self.lock().files.lose();
    }

    /// Copies what is durable.
    pub fn copy(&self) -> DiskCopy {
        let disk_state = self.lock();
        DiskCopy {
            state: Box::new(disk_state.durable.clone()),
            files: disk_state.files.clone(),
        }
    }

    /// Replaces the contents of the disk with `copy`. Engines that were opened earlier can no longer write.
    pub fn put_back(&self, copy: &DiskCopy) {
        let mut disk_state = self.lock();
        disk_state.wipe();
        disk_state.durable.clone_from(&copy.state);
        disk_state.files = copy.files.clone();
        disk_state.lose_unsynced();
    }

    /// Ends all injected faults but hangs, so that the disk works at the next boot.
    /// An engine that has seen a failure stays closed, and lost or damaged data isn't repaired.
    pub fn heal(&self) {
        self.lock().faults = disk_state::Faults::default();
    }

    /// The keys of `space` in order, so that a test can choose a record to damage.
    pub fn keys(&self, space: Space) -> Vec<Bytes> {
        self.lock().current[space.number()].keys().cloned().collect()
    }

    /// Changes a stored value without the engine's knowledge; `false` if there is no such record.
    /// Readers don't notice it, as with damage that checksums don't detect.
    pub fn corrupt(&self, space: Space, key: &[u8], damage: impl Fn(&mut Vec<u8>)) -> bool {
        let mut disk_state = self.lock();
        let disk_state = &mut *disk_state;
        let mut found = false;
        for spaces in [&mut disk_state.durable, &mut disk_state.current] {
            let records = &mut spaces[space.number()];
            if let Some(value) = records.get(key) {
                let mut bytes = value.to_vec();
                damage(&mut bytes);
                records.insert_mut(Bytes::copy_from_slice(key), bytes.into());
                found = true;
            }
        }
        found
    }

    /// Makes syncs report success without making anything durable.
    /// No store survives a crash on such a disk, so a simulation must detect it.
    pub fn ignore_syncs(&self, ignore: bool) {
        self.lock().faults.ignores_syncs = ignore;
    }

    /// Like [`MemoryDisk::survive`], but half of the next write survives too, as in a log without checksums.
    /// No store can cope with that.
    pub fn tear(&self, writes: usize) {
        let mut disk_state = self.lock();
        disk_state.persist(writes);
        if let Some(disk_state::Pending::Batch(next)) = disk_state.pending.first_mut() {
            let half = next.0.len() / 2;
            next.0.truncate(half);
            disk_state.persist(1);
        }
    }

    fn view(&self) -> MemoryView {
        MemoryView {
            spaces: self.lock().current.clone(),
            disk: self.clone(),
        }
    }

    fn is_unreadable(&self) -> bool {
        self.lock().faults.unreadable
    }

    fn lock(&self) -> MutexGuard<'_, DiskState> {
        self.disk_state.lock()
    }
}

/// An engine on a simulated disk. It is valid until the disk is opened again, which simulates a reboot.
pub struct MemoryEngine {
    disk: MemoryDisk,
    boot: u64,
    sync_latency: Duration,
    poison: Mutex<Option<String>>,
}

impl MemoryEngine {
    /// Runs `operation` on the disk if this engine may still use it. A failure poisons the engine.
    fn guarded(
        &self,
        name: &'static str,
        operation: impl FnOnce(&mut DiskState) -> Result<(), DiskError>,
    ) -> Result<(), StorageError> {
        let mut poison = self.poison.lock();
        if let Some(reason) = poison.as_ref() {
            return Err(StorageError::Poisoned(reason.clone()));
        }
        let mut disk_state = self.disk.lock();
        let outcome = if disk_state.boot != self.boot {
            Err(DiskError::Reopened)
        } else if disk_state.faults.fails_next() {
            Err(DiskError::Failing)
        } else {
            operation(&mut disk_state)
        };
        outcome.map_err(|reason| {
            *poison = Some(reason.to_string());
            StorageError::Io {
                operation: name,
                reason: reason.to_string(),
            }
        })
    }
}

impl Engine for MemoryEngine {
    fn view(&self) -> Box<dyn Read + '_> {
        Box::new(self.disk.view())
    }

    fn shared_view(self: Arc<Self>) -> Box<dyn SharedRead> {
        Box::new(self.disk.view())
    }

    fn durable(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        if self.disk.is_unreadable() {
            return Err(ReadError::Io(UNREADABLE.to_owned()));
        }
        Ok(self.disk.lock().durable[space.number()].get(key).cloned())
    }

    fn write(&self, batch: &Batch) -> Result<(), StorageError> {
        self.guarded("write a batch", |disk_state| {
            if disk_state.take(batch) {
                Ok(())
            } else {
                Err(DiskError::Full)
            }
        })
    }

    fn is_stalled(&self) -> bool {
        self.disk.lock().applies_hang
    }

    fn write_and_cut(&self, batch: &Batch, space: Space, from: &[u8], to: &[u8]) -> Result<(), StorageError> {
        self.guarded("write a batch", |disk_state| {
            let mut whole = batch.clone();
            for key in disk_state.keys_between(space, from, to) {
                whole.delete(space, key);
            }
            if disk_state.take(&whole) {
                Ok(())
            } else {
                Err(DiskError::Full)
            }
        })
    }

    fn clear_stage(&self) -> Result<(), StorageError> {
        self.guarded("clear the staging area", |disk_state| {
            disk_state.stage = Default::default();
            Ok(())
        })
    }

    fn stage(&self, batch: &Batch) -> Result<(), StorageError> {
        self.guarded("write to the staging area", |disk_state| {
            if disk_state.take_staged(batch) {
                Ok(())
            } else {
                Err(DiskError::Full)
            }
        })
    }

    fn promote_stage(&self) -> Result<(), StorageError> {
        self.guarded("install a staged snapshot", |disk_state| {
            disk_state.promote();
            if !disk_state.faults.ignores_syncs {
                disk_state.persist(usize::MAX);
            }
            Ok(())
        })
    }

    fn sync(&self) -> Result<(), StorageError> {
        self.guarded("sync the state", |disk_state| {
            if !disk_state.faults.ignores_syncs {
                disk_state.persist(usize::MAX);
            }
            Ok(())
        })
    }

    fn start_flush(self: Arc<Self>) {
        // The error can be ignored here, because it poisons the engine.
        let _ = self.sync();
    }

    fn log_files(&self) -> Arc<dyn LogFiles> {
        Arc::new(MemoryFiles {
            disk: self.disk.clone(),
            boot: self.boot,
        })
    }

    fn sync_style(&self) -> SyncStyle {
        let disk_state = self.disk.lock();
        if disk_state.syncs_hang {
            return SyncStyle::HANGING;
        }
        SyncStyle::Simulated(self.sync_latency + disk_state.faults.extra_latency)
    }

    fn size(&self) -> u64 {
        self.disk.used()
    }

    fn disk_space(&self) -> Option<DiskSpace> {
        let room = self.disk.lock().room?;
        Some(DiskSpace {
            room,
            reserve: MAX_RESERVE,
            files: self.size(),
            free_for_log: room,
        })
    }

    fn stage_space(&self) -> Option<DiskSpace> {
        let disk_state = self.disk.lock();
        let limit = disk_state.room_for_states?;
        Some(DiskSpace {
            room: limit.saturating_sub(disk_state.bytes + disk_state.staged_bytes()),
            reserve: 0,
            files: disk_state.bytes,
            free_for_log: u64::MAX,
        })
    }

    fn failure(&self) -> Option<StorageError> {
        let poison = self.poison.lock();
        let unreadable = self.disk.is_unreadable();
        let reason = poison
            .clone()
            .or_else(|| unreadable.then(|| UNREADABLE.to_owned()));
        reason.map(StorageError::Poisoned)
    }
}
