//! RocksDB as an engine: one database, one column family for each space.
//!
//! Each space of the state has two column families, called sides. One side holds the state, and the other is
//! the staging area for snapshots. A record says which is which, so a single write swaps them.
//!
//! Recent writes are kept in memory, without a write-ahead log, because the Raft log can restore them. All
//! column families are written to files together, so a crash leaves the state as it was after one of the
//! writes. Databases of format 1 have a write-ahead log, which is read once.

mod log_location;
mod migrations;
mod opening;
mod options;
mod reclaim;
mod scan;
mod scrub;
mod side;
#[cfg(test)]
mod stall_tests;

pub use opening::verify_store;
pub use options::RocksOptions;

use bytes::Bytes;
use kvstore_core::{Batch, Cursor, Read, ReadError, Space};
use kvstore_storage::layout::{self, DirectoryLock, FAILED, LogDir, Room, Shortage, endangered_file};
use kvstore_storage::{Depth, DiskSpace, Engine, LogFiles, SharedRead, StorageError, SyncStyle};
use opening::LockedStore;
use parking_lot::Mutex;
use rocksdb::{
    ColumnFamily, DB, DBRawIterator, ErrorKind, FlushOptions, ReadOptions, ReadTier, SnapshotWithThreadMode,
    WriteBatch, WriteOptions,
};
use self_cell::self_cell;
use side::Side;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Once};

/// The key of the record that says which of the two sets of column families holds the state.
/// A missing record means the first set. The record isn't part of a snapshot.
const SIDE_KEY: &[u8] = b"side";

/// The end of a range deletion. It sorts after nearly all keys.
const LATE: &[u8] = &[0xff; 64];

/// The most bytes that RocksDB adds to a batch, and to each of its records.
const FRAMING: usize = 12;

const TABLE_BYTES: &str = "rocksdb.total-sst-files-size";
const MEMTABLE_BYTES: &str = "rocksdb.cur-size-all-mem-tables";

/// An engine that stores its data in a RocksDB database.
pub struct RocksEngine {
    db: DB,
    log_files: Arc<LogDir>,
    state: side::Current,
    poison: Mutex<Option<String>>,
    room: Arc<Room>,
    /// The limit of all memtables, in bytes.
    write_buffers: u64,
    /// Whether a flush that [`Engine::start_flush`] began is running.
    flushing: AtomicBool,
    is_writable: bool,
    marked: Once,
    /// Whether all blocks were read before the database was opened.
    is_scrubbed: bool,
    /// The last field, so that it is released after the database has closed.
    _lock: Arc<DirectoryLock>,
}

impl Drop for RocksEngine {
    /// When RocksDB closes, it deletes unknown files with names like its own.
    /// The next start names them instead.
    fn drop(&mut self) {
        let dir = self.db.path();
        if !matches!(
            (endangered_file(dir), migrations::wal_damage(dir)),
            (Ok(None), Ok(None))
        ) {
            // This fails only for a database that is open for reading, which deletes nothing.
            let _read_only = self.db.disable_file_deletions();
        }
    }
}

impl RocksEngine {
    /// Verifies and opens the store in `path`, or creates one if `path` has no file of a store.
    ///
    /// # Errors
    /// When it is in use, damaged, or of another format.
    pub fn open(path: &Path, options: RocksOptions) -> Result<Self, StorageError> {
        Self::open_with_log(path, None, options)
    }

    /// Like [`RocksEngine::open`], with the Raft log in the directory `log`. The store records that path.
    ///
    /// # Errors
    /// The same as for [`RocksEngine::open`], and when the store's log is somewhere else.
    pub fn open_with_log(
        path: &Path,
        log: Option<&Path>,
        options: RocksOptions,
    ) -> Result<Self, StorageError> {
        let (store, _) = LockedStore::verify(path, log, Depth::Whole, options)?;
        store.into_engine()
    }

    /// Reads which of the two sets of column families holds the state.
    fn find_state(&self) -> Result<(), StorageError> {
        if let Some(record) = self.view().get(Space::RaftState, SIDE_KEY)? {
            let side = Side::parse(&record)
                .ok_or_else(|| ReadError::corrupt(Space::RaftState, "invalid side marker"))?;
            self.state.set(side);
        }
        Ok(())
    }

    fn total(&self, property: &str) -> u64 {
        total(&self.db, property)
    }

    /// Whether space is short and the memtables are so full that a write may start a flush, which
    /// needs the reserve.
    fn needs_flush(&self) -> bool {
        self.room.was_short() && self.total(MEMTABLE_BYTES) > self.write_buffers / 4
    }

    fn family(&self, space: Space, side: Side) -> Result<&ColumnFamily, ReadError> {
        let name = side.family(space);
        self.db
            .cf_handle(name)
            .ok_or_else(|| ReadError::Io(format!("no column family {name}")))
    }

    /// Adds the deletion of everything in `family` to `writes`.
    fn delete_all(&self, family: &ColumnFamily, writes: &mut WriteBatch) {
        writes.delete_range_cf(family, &[][..], LATE);
        // A range delete needs an end, so the few keys that sort after that end are deleted individually.
        let mut rest = self.db.raw_iterator_cf(family);
        rest.seek(LATE);
        while let Some(key) = rest.key() {
            writes.delete_cf(family, key);
            rest.next();
        }
    }

    fn is_empty(&self, family: &ColumnFamily) -> bool {
        let mut iterator = self.db.raw_iterator_cf(family);
        iterator.seek_to_first();
        !iterator.valid()
    }

    fn write_to(&self, side: Side, batch: &Batch) -> Result<(), StorageError> {
        self.write_encoded(|| self.encode(side, batch))
    }

    fn encode(&self, side: Side, batch: &Batch) -> Result<WriteBatch, StorageError> {
        let sizes = batch
            .0
            .iter()
            .map(|write| FRAMING + write.key.len() + write.value.as_ref().map_or(0, Bytes::len));
        let mut writes = WriteBatch::with_capacity_bytes(FRAMING + sizes.sum::<usize>());
        // Writes in a batch are grouped by space, so each column family is looked up once.
        let mut at: Option<(Space, &ColumnFamily)> = None;
        for write in &batch.0 {
            let family = match at {
                Some((space, family)) if space == write.space => family,
                _ => self.family(write.space, side)?,
            };
            at = Some((write.space, family));
            match &write.value {
                Some(value) => writes.put_cf(family, &write.key, value),
                None => writes.delete_cf(family, &write.key),
            }
        }
        Ok(writes)
    }

    /// Writes what `encode` returns. RocksDB consumes a batch even if it refuses it, so each
    /// attempt needs its own.
    fn write_encoded(
        &self,
        encode: impl Fn() -> Result<WriteBatch, StorageError>,
    ) -> Result<(), StorageError> {
        self.guarded("write a batch", || match encode() {
            Ok(writes) if self.needs_flush() => self
                .room
                .lend(|| self.db.write_opt(writes, &without_log()).map(Ok)),
            Ok(writes) => self.db.write_opt(writes, &without_log()).map(Ok),
            Err(error) => Ok(Err(error)),
        })?
    }

    /// Runs `operation` unless an earlier one has failed, and records a failure. A full disk is none: RocksDB
    /// keeps its memtables, refuses writes, and flushes to new files when there is space.
    fn guarded<T>(
        &self,
        name: &'static str,
        operation: impl FnMut() -> Result<T, rocksdb::Error>,
    ) -> Result<T, StorageError> {
        let poison = || self.poison.lock();
        if let Some(reason) = poison().as_ref() {
            return Err(StorageError::Poisoned(reason.clone()));
        }
        // RocksDB takes an exceeded quota for a broken disk and never resumes, so waiting would be in vain.
        let shortage = |error: &rocksdb::Error| is_disk_full(error).then_some(Shortage::Disk);
        self.room.wait_for_space(shortage, operation).map_err(|error| {
            let reason = error.to_string();
            self.poison(name, &reason);
            StorageError::Io {
                operation: name,
                reason,
            }
        })
    }

    fn poison(&self, operation: &'static str, reason: &str) {
        tracing::error!(operation, reason, "disk failure; stopping the store");
        // The mark comes first, because the process may end as soon as the failure is known.
        self.marked.call_once(|| {
            let mark = self.db.path().join(FAILED);
            if self.is_writable
                && let Err(error) = disk::write(&mark, format!("{reason}\n").as_bytes(), 0o600)
            {
                tracing::warn!(path = %mark.display(), %error, "failed to mark the store for a full check");
            }
        });
        self.poison.lock().get_or_insert_with(|| reason.to_owned());
    }

    /// Poisons the engine after a failed read, because any other data may be missing too.
    fn unreadable(&self, error: &rocksdb::Error) -> ReadError {
        let reason = error.to_string();
        match error.kind() {
            ErrorKind::Corruption => {
                self.poison(
                    "read the state",
                    &StorageError::Damaged(reason.clone()).to_string(),
                );
            }
            _ => self.poison("read the state", &reason),
        }
        ReadError::Io(reason)
    }
}

impl Engine for RocksEngine {
    fn view(&self) -> Box<dyn Read + '_> {
        Box::new(RocksView::new(self))
    }

    fn shared_view(self: Arc<Self>) -> Box<dyn SharedRead> {
        Box::new(SharedView::new(self, |engine| RocksView::new(engine)))
    }

    fn durable(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        let mut options = ReadOptions::default();
        options.set_read_tier(ReadTier::Persisted);
        self.db
            .get_cf_opt(self.family(space, self.state.get())?, key, &options)
            .map(|found| found.map(Bytes::from))
            .map_err(|error| self.unreadable(&error))
    }

    fn write(&self, batch: &Batch) -> Result<(), StorageError> {
        self.write_to(self.state.get(), batch)
    }

    fn is_stalled(&self) -> bool {
        obstacle(&self.db).is_some_and(|error| error.kind() == ErrorKind::Incomplete || is_disk_full(&error))
    }

    fn write_and_cut(&self, batch: &Batch, space: Space, from: &[u8], to: &[u8]) -> Result<(), StorageError> {
        let side = self.state.get();
        self.write_encoded(|| {
            let mut writes = self.encode(side, batch)?;
            writes.delete_range_cf(self.family(space, side)?, from, to);
            Ok(writes)
        })
    }

    fn clear_stage(&self) -> Result<(), StorageError> {
        let stage = self.state.get().other();
        let mut used = Vec::new();
        for space in Space::STATE {
            let family = self.family(space, stage)?;
            // A compaction would keep, and even copy, all that an older view could see. RocksDB doesn't know
            // that the views of the state never read this side.
            if !self.state.is_read(stage) {
                self.guarded("remove the staging area's files", || {
                    self.db.delete_file_in_range_cf(family, &[][..], LATE)
                })?;
            }
            if !self.is_empty(family) {
                used.push(family);
            }
        }
        if used.is_empty() {
            return Ok(());
        }
        self.write_encoded(|| {
            let mut writes = WriteBatch::default();
            for family in &used {
                self.delete_all(family, &mut writes);
            }
            Ok(writes)
        })?;
        for family in used {
            // Deleted ranges are skipped without reading them, so this is cheap and frees the
            // space immediately.
            self.db.compact_range_cf(family, None::<&[u8]>, None::<&[u8]>);
        }
        Ok(())
    }

    fn stage(&self, batch: &Batch) -> Result<(), StorageError> {
        self.write_to(self.state.get().other(), batch)
    }

    fn promote_stage(&self) -> Result<(), StorageError> {
        let stage = self.state.get().other();
        // One sync makes both the staged data and the record that promotes it durable.
        let mut promotion = Batch::default();
        promotion.put(Space::RaftState, SIDE_KEY, stage.record());
        self.write(&promotion)?;
        self.sync()?;
        // Readers switch after the sync, so that a crash can't take back a state that they have seen.
        self.state.set(stage);
        Ok(())
    }

    fn sync(&self) -> Result<(), StorageError> {
        self.guarded("flush the state to disk", || self.room.lend(|| flush(&self.db)))
    }

    fn start_flush(self: Arc<Self>) {
        // Flush on a separate thread, because RocksDB may wait for a compaction before it begins.
        let started = std::thread::Builder::new()
            .name("state-flush".to_owned())
            .spawn(move || {
                self.flushing.store(true, Ordering::Relaxed);
                // The error can be ignored here, because it poisons the engine.
                drop(self.sync());
                self.flushing.store(false, Ordering::Relaxed);
            });
        if let Err(error) = started {
            tracing::warn!(%error, "failed to start the thread that flushes the state; old Raft log files are kept for now");
        }
    }

    fn log_files(&self) -> Arc<dyn LogFiles> {
        Arc::clone(&self.log_files) as Arc<dyn LogFiles>
    }

    fn sync_style(&self) -> SyncStyle {
        SyncStyle::Thread
    }

    fn size(&self) -> u64 {
        self.total(TABLE_BYTES) + self.total(MEMTABLE_BYTES)
    }

    fn disk_space(&self) -> Option<DiskSpace> {
        Some(DiskSpace {
            room: self.room.left()?.saturating_sub(self.total(MEMTABLE_BYTES)),
            reserve: self.room.reserve(),
            files: self.total(TABLE_BYTES),
            free_for_log: layout::available(self.log_files.path()).unwrap_or(u64::MAX),
        })
    }

    fn keep_reserve(self: Arc<Self>) {
        let is_working = |property| {
            self.db
                .property_int_value(property)
                .is_ok_and(|count| count > Some(0))
        };
        // The order is that in which the work proceeds, so that none is missed between two steps.
        self.room.keep(|| {
            self.needs_flush()
                || self.total("rocksdb.num-immutable-mem-table") > 0
                || is_working("rocksdb.num-running-flushes")
                || self.total("rocksdb.compaction-pending") > 0
                || is_working("rocksdb.num-running-compactions")
        });
        // After the flush, the reserve can be taken back.
        if self.needs_flush() && !self.flushing.load(Ordering::Relaxed) {
            self.start_flush();
        }
    }

    fn reclaim(&self, keep_going: &mut dyn FnMut() -> bool) -> Result<(), StorageError> {
        self.guarded("reclaim disk space", || {
            self.room.lend(|| reclaim::reclaim(&self.db, keep_going))
        })
    }

    fn scrub(&self, keep_going: &mut dyn FnMut() -> bool) -> Result<(), StorageError> {
        if self.is_scrubbed {
            return Ok(());
        }
        match scrub::scrub(&self.db, keep_going) {
            Ok(true) => tracing::info!(bytes = self.total(TABLE_BYTES), "verified the store's tables"),
            Ok(false) => {}
            Err(error) if error.kind() == ErrorKind::IOError => return Err(self.unreadable(&error).into()),
            Err(error) => {
                self.poison("verify the state", error.as_ref());
                return Err(StorageError::Damaged(error.into_string()));
            }
        }
        Ok(())
    }

    fn failure(&self) -> Option<StorageError> {
        let poison = self.poison.lock();
        poison.clone().map(StorageError::Poisoned)
    }
}

/// The sum of a property over all column families.
fn total(db: &DB, property: &str) -> u64 {
    let value = |name| db.property_int_value_cf(db.cf_handle(name)?, property).ok()?;
    side::families()
        .into_iter()
        .filter_map(|(_, name)| value(name))
        .sum()
}

/// RocksDB's C interface reports the cause of an error only as text.
fn is_disk_full(error: &rocksdb::Error) -> bool {
    // glibc and musl word `EDQUOT` differently.
    ["No space left on device", "Disk quota exceeded", "Quota exceeded"]
        .iter()
        .any(|cause| error.as_ref().contains(cause))
}

/// The error that a write would get if it couldn't wait.
fn obstacle(db: &DB) -> Option<rocksdb::Error> {
    let mut options = without_log();
    options.set_no_slowdown(true);
    db.write_opt(WriteBatch::default(), &options).err()
}

/// Writes all recent data to files. Column families must never be flushed one by one: after a crash, they
/// would show different states.
fn flush(db: &DB) -> Result<(), rocksdb::Error> {
    // RocksDB resumes after a full disk only when no flush is queued, and each one takes a second to fail.
    if let Some(error) = obstacle(db).filter(is_disk_full) {
        return Err(error);
    }
    let families = side::families();
    let families: Vec<_> = families
        .iter()
        .filter_map(|(_, name)| db.cf_handle(name))
        .collect();
    db.flush_cfs_opt(&families, &FlushOptions::default())
}

/// The options for all writes: RocksDB's write-ahead log is disabled.
fn without_log() -> WriteOptions {
    let mut options = WriteOptions::default();
    options.disable_wal(true);
    options
}

struct RocksView<'a> {
    snapshot: SnapshotWithThreadMode<'a, DB>,
    side: Side,
    _reading: Arc<()>,
    engine: &'a RocksEngine,
}

impl<'a> RocksView<'a> {
    fn new(engine: &'a RocksEngine) -> Self {
        // Retry if the state moved to the other set of column families while the RocksDB snapshot
        // was being taken.
        loop {
            let side = engine.state.get();
            let _reading = engine.state.read(side);
            let snapshot = engine.db.snapshot();
            if side == engine.state.get() {
                return Self {
                    snapshot,
                    side,
                    _reading,
                    engine,
                };
            }
        }
    }
}

self_cell! {
    /// A view together with its engine.
    struct SharedView {
        owner: Arc<RocksEngine>,
        #[covariant]
        dependent: RocksView,
    }
}

impl Read for SharedView {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        self.borrow_dependent().get(space, key)
    }

    fn cursor(&self, space: Space) -> Box<dyn Cursor + '_> {
        self.borrow_dependent().cursor(space)
    }

    fn scan(&self, space: Space) -> Box<dyn Cursor + '_> {
        self.borrow_dependent().scan(space)
    }
}

impl Read for RocksView<'_> {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        let family = self.engine.family(space, self.side)?;
        self.snapshot
            .get_cf(family, key)
            .map(|found| found.map(Bytes::from))
            .map_err(|error| self.engine.unreadable(&error))
    }

    fn cursor(&self, space: Space) -> Box<dyn Cursor + '_> {
        Box::new(RocksCursor {
            engine: self.engine,
            iterator: self
                .engine
                .family(space, self.side)
                .map(|family| self.snapshot.raw_iterator_cf(family)),
        })
    }

    fn scan(&self, space: Space) -> Box<dyn Cursor + '_> {
        Box::new(scan::Scan::new(self, space))
    }
}

struct RocksCursor<'a> {
    engine: &'a RocksEngine,
    iterator: Result<DBRawIterator<'a>, ReadError>,
}

impl RocksCursor<'_> {
    fn moved(&mut self, step: impl FnOnce(&mut DBRawIterator<'_>)) -> Result<(), ReadError> {
        let iterator = self.iterator.as_mut().map_err(|error| error.clone())?;
        step(iterator);
        // A valid iterator has had no error, so check the status only if the iterator is invalid.
        if iterator.valid() {
            return Ok(());
        }
        iterator.status().map_err(|error| self.engine.unreadable(&error))
    }
}

impl Cursor for RocksCursor<'_> {
    fn seek(&mut self, key: &[u8]) -> Result<(), ReadError> {
        self.moved(|iterator| iterator.seek(key))
    }

    fn seek_back(&mut self, key: &[u8]) -> Result<(), ReadError> {
        self.moved(|iterator| iterator.seek_for_prev(key))
    }

    fn retreat(&mut self) -> Result<(), ReadError> {
        self.moved(|iterator| {
            if iterator.valid() {
                iterator.prev();
            }
        })
    }

    fn advance(&mut self) -> Result<(), ReadError> {
        self.moved(|iterator| {
            if iterator.valid() {
                iterator.next();
            }
        })
    }

    fn entry(&self) -> Option<(&[u8], &[u8])> {
        self.iterator.as_ref().ok()?.item()
    }
}
