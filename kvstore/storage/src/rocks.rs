//! RocksDB as an engine: one database, one column family for each space.
//!
//! Each space of the state has two column families, called sides. One side holds the state, and the other is the
//! staging area for snapshots. A record says which is which, so a single write swaps them.
//!
//! Recent writes are kept in memory, without a write-ahead log, because the Raft log can restore them. All column
//! families are written to files together, so a crash leaves the state as it was after one of the writes. Databases of
//! format 1 have a write-ahead log, which is read once.

mod log_location;
mod reclaim;
mod side;
#[cfg(test)]
mod stall_tests;
mod wal;

use crate::engine::{Engine, SharedRead, SyncStyle};
use crate::error::StorageError;
use crate::inventory::UNFINISHED_RESTORE;
use crate::log_files::{LogDir, LogFiles};
use crate::raft_log::{FORMAT, FORMAT_KEY};
use bytes::Bytes;
use kvstore_core::{Batch, Cursor, Read, ReadError, Space};
use log_location::LogLocation;
use parking_lot::Mutex;
use rocksdb::{
    BlockBasedOptions, Cache, ColumnFamily, ColumnFamilyDescriptor, DB, DBCompressionType, DBRawIterator,
    DBRecoveryMode, ErrorKind, FlushOptions, Options, ReadOptions, ReadTier, SnapshotWithThreadMode,
    WriteBatch, WriteOptions,
};
use self_cell::self_cell;
use side::Side;
use std::error::Error;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The key of the record that says which of the two sets of column families holds the state. A missing record means the
/// first set. The record isn't part of a snapshot.
const SIDE_KEY: &[u8] = b"side";

/// The key that holds the path of the Raft log, if the log is outside the data directory.
const LOG_DIR_KEY: &[u8] = b"log_folder";

/// The read-ahead size of scans.
const SCAN_READAHEAD: usize = 1 << 20;

/// The end of a range deletion. It sorts after nearly all keys.
const LATE: &[u8] = &[0xff; 64];

/// How many seconds RocksDB waits before it rewrites a last-level file to drop overwritten records that no view needs.
/// Without a delay, RocksDB would write a small store's files twice: once with and once without these records.
const REWRITE_DELAY: &str = "3600";

/// Limits of the memory that RocksDB uses.
#[derive(Debug, Clone, Copy)]
pub struct RocksOptions {
    /// The size of the cache for decoded blocks.
    pub block_cache: usize,
    /// The total size of all memtables, which hold recent writes until they are flushed to table files.
    pub write_buffers: usize,
}

impl Default for RocksOptions {
    /// The defaults are small, because the whole control plane shares the machine. A busy store with gigabytes of data
    /// benefits from a larger cache.
    fn default() -> Self {
        Self {
            block_cache: 32 << 20,
            write_buffers: 32 << 20,
        }
    }
}

/// An engine that stores its data in a RocksDB database.
pub struct RocksEngine {
    db: DB,
    log_files: Arc<LogDir>,
    state: side::Current,
    poison: Mutex<Option<String>>,
}

impl RocksEngine {
    /// Opens or creates the database in `path`.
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
        if path.join(UNFINISHED_RESTORE).exists() {
            return Err(failed_to_open(path)(
                "restoring a snapshot into this directory was interrupted: restore it again",
            ));
        }
        crate::store_directory(path).map_err(failed_to_open(path))?;
        let cache = Cache::new_lru_cache(options.block_cache);
        let open = |recovery| {
            let mut database = database_options(options);
            database.set_wal_recovery_mode(recovery);
            let families = side::families().into_iter().map(|(space, name)| {
                let family = family_options(space, &cache, options.write_buffers);
                ColumnFamilyDescriptor::new(name, family)
            });
            DB::open_cf_descriptors(&database, path, families)
        };
        let db = match open(DBRecoveryMode::TolerateCorruptedTailRecords) {
            Ok(db) => db,
            Err(error) if error.kind() == ErrorKind::Corruption => {
                check_torn_end(path, &error)?;
                open(DBRecoveryMode::PointInTime).map_err(failed_to_open(path))?
            }
            Err(error) => return Err(failed_to_open(path)(error)),
        };
        for (space, name) in side::families() {
            if matches!(space, Space::History | Space::Live)
                && let Some(family) = db.cf_handle(name)
            {
                db.set_options_cf(family, &[("bottommost_file_compaction_delay", REWRITE_DELAY)])
                    .map_err(failed_to_open(path))?;
            }
        }
        let log = log.map(std::path::absolute).transpose();
        let log = log.map_err(failed_to_open(path))?;
        let location = read_log_location(&db).map_err(failed_to_open(path))?;
        let dir = location.choose(path, log.as_deref())?;
        let log_files = LogDir::open(dir, path).map_err(failed_to_open(path))?;
        let engine = Self {
            db,
            log_files: Arc::new(log_files),
            state: side::Current::default(),
            poison: Mutex::new(None),
        };
        engine.check_format()?;
        engine.find_state()?;
        if location.outside != log {
            engine.save_log_location(log.as_deref())?;
        }
        Ok(engine)
    }

    /// Records the log's directory durably. This must happen before anything is written to the log.
    fn save_log_location(&self, outside: Option<&Path>) -> Result<(), StorageError> {
        let mut record = Batch::default();
        match outside {
            Some(dir) => record.put(
                Space::RaftState,
                LOG_DIR_KEY,
                dir.as_os_str().as_encoded_bytes().to_vec(),
            ),
            None => record.delete(Space::RaftState, LOG_DIR_KEY),
        }
        self.write(&record)?;
        self.sync()
    }

    /// Rejects unknown formats. Format 1 is accepted, and converted when the Raft log is opened.
    fn check_format(&self) -> Result<(), StorageError> {
        match self.view().get(Space::RaftState, FORMAT_KEY)?.as_deref() {
            None | Some([1..=FORMAT]) => Ok(()),
            Some(found) => Err(StorageError::Format {
                what: "the store",
                found: found.first().copied().unwrap_or(0).into(),
                expected: FORMAT.into(),
            }),
        }
    }

    /// Reads which of the two sets of column families holds the state. Clears the other set, which may hold part of a
    /// snapshot after a crash.
    fn find_state(&self) -> Result<(), StorageError> {
        if let Some(record) = self.view().get(Space::RaftState, SIDE_KEY)? {
            let side = Side::parse(&record)
                .ok_or_else(|| ReadError::corrupt(Space::RaftState, "invalid side marker"))?;
            self.state.set(side);
        }
        self.clear_stage()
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
        let writes = self.encode(side, batch)?;
        self.write_encoded(writes)
    }

    fn encode(&self, side: Side, batch: &Batch) -> Result<WriteBatch, StorageError> {
        let mut writes = WriteBatch::default();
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

    fn write_encoded(&self, writes: WriteBatch) -> Result<(), StorageError> {
        self.guarded("write a batch", || self.db.write_opt(writes, &without_log()))
    }

    /// Runs `operation` unless an earlier one has failed, and records a failure.
    fn guarded<T>(
        &self,
        name: &'static str,
        operation: impl FnOnce() -> Result<T, rocksdb::Error>,
    ) -> Result<T, StorageError> {
        let poison = || self.poison.lock();
        if let Some(reason) = poison().as_ref() {
            return Err(StorageError::Poisoned(reason.clone()));
        }
        operation().map_err(|error| {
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
        let mut poison = self.poison.lock();
        poison.get_or_insert_with(|| reason.to_owned());
    }

    /// Poisons the engine after a failed read, because any other data may be missing too.
    fn unreadable(&self, error: &rocksdb::Error) -> ReadError {
        let reason = error.to_string();
        self.poison("read the state", &reason);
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
        let mut options = without_log();
        options.set_no_slowdown(true);
        let nothing = self.db.write_opt(WriteBatch::default(), &options);
        nothing.is_err_and(|error| error.kind() == ErrorKind::Incomplete)
    }

    fn write_and_cut(&self, batch: &Batch, space: Space, from: &[u8], to: &[u8]) -> Result<(), StorageError> {
        let side = self.state.get();
        let mut writes = self.encode(side, batch)?;
        writes.delete_range_cf(self.family(space, side)?, from, to);
        self.write_encoded(writes)
    }

    fn clear_stage(&self) -> Result<(), StorageError> {
        let stage = self.state.get().other();
        let mut writes = WriteBatch::default();
        let mut used = Vec::new();
        for space in Space::STATE {
            let family = self.family(space, stage)?;
            if !self.is_empty(family) {
                self.delete_all(family, &mut writes);
                used.push(family);
            }
        }
        if used.is_empty() {
            return Ok(());
        }
        self.write_encoded(writes)?;
        for family in used {
            // Deleted ranges are skipped without reading them, so this is cheap and frees the space immediately.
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
        self.state.set(stage);
        Ok(())
    }

    fn sync(&self) -> Result<(), StorageError> {
        self.guarded("flush the state to disk", || flush(&self.db))
    }

    fn start_flush(self: Arc<Self>) {
        // Flush on a separate thread, because RocksDB may wait for a compaction before it begins.
        let started = std::thread::Builder::new()
            .name("state-flush".to_owned())
            // The error can be ignored here, because it poisons the engine.
            .spawn(move || drop(self.sync()));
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
        side::families()
            .iter()
            .filter_map(|(_, name)| {
                let family = self.db.cf_handle(name)?;
                let size = |name| self.db.property_int_value_cf(family, name).ok().flatten();
                Some(size("rocksdb.total-sst-files-size")? + size("rocksdb.cur-size-all-mem-tables")?)
            })
            .sum()
    }

    fn reclaim(&self, keep_going: &mut dyn FnMut() -> bool) -> Result<(), StorageError> {
        self.guarded("reclaim disk space", || reclaim::reclaim(&self.db, keep_going))
    }

    fn failure(&self) -> Option<StorageError> {
        let poison = self.poison.lock();
        poison.clone().map(StorageError::Poisoned)
    }
}

fn failed_to_open<E: ToString>(path: &Path) -> impl Fn(E) -> StorageError {
    move |reason| StorageError::Open {
        path: path.display().to_string(),
        reason: reason.to_string(),
    }
}

/// Reads the location of the Raft log from the database.
fn read_log_location(db: &DB) -> Result<LogLocation, Box<dyn Error>> {
    let name = Space::RaftState.name();
    let family = db
        .cf_handle(name)
        .ok_or_else(|| format!("no column family {name}"))?;
    let outside = db.get_cf(family, LOG_DIR_KEY)?;
    let mut records = db.raw_iterator_cf(family);
    records.seek_to_first();
    Ok(LogLocation {
        outside: outside.map(|path| PathBuf::from(OsString::from_vec(path))),
        is_new: !records.valid(),
    })
}

/// For a database that RocksDB reports as corrupt, checks that the only damage is a torn last write. Such a write was
/// in progress during a power failure and was never acknowledged.
fn check_torn_end(path: &Path, reason: &rocksdb::Error) -> Result<(), StorageError> {
    let failed = failed_to_open(path);
    match wal::damage(path) {
        Ok(Some(damage)) if damage.followed => Err(failed(format!(
            "{} is damaged at byte {}, before records that were written later: {reason}",
            damage.file.display(),
            damage.offset
        ))),
        Ok(Some(damage)) => {
            let file = damage.file.display().to_string();
            tracing::warn!(
                file,
                offset = damage.offset,
                "dropping the torn end of the write-ahead log"
            );
            Ok(())
        }
        Ok(None) => Err(failed(reason.to_string())),
        Err(error) => Err(failed(format!(
            "{reason}; failed to read the write-ahead log: {error}"
        ))),
    }
}

fn database_options(options: RocksOptions) -> Options {
    let mut db = Options::default();
    db.create_if_missing(true);
    db.create_missing_column_families(true);
    db.set_db_write_buffer_size(options.write_buffers);
    db.set_atomic_flush(true);
    db.set_max_background_jobs(2);
    db.set_keep_log_file_num(4);
    db.set_bytes_per_sync(1 << 20);
    // Detects a write-ahead log of format 1 that is missing or shorter than when it was synced.
    db.set_track_and_verify_wals_in_manifest(true);
    db
}

fn family_options(space: Space, cache: &Cache, write_buffers: usize) -> Options {
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(cache);
    table.set_format_version(5);
    if matches!(space, Space::Live | Space::History | Space::Leases) {
        // A Bloom filter saves point lookups from reading levels that don't contain the key.
        table.set_bloom_filter(10.0, false);
    }
    let mut family = Options::default();
    family.set_block_based_table_factory(&table);
    if Space::STATE.contains(&space) {
        // Use the same compression on all levels, so that files can move to another level without being rewritten.
        family.set_compression_type(DBCompressionType::Lz4);
    }
    family.set_write_buffer_size(write_buffers / 2);
    family.set_level_compaction_dynamic_level_bytes(true);
    // Compaction of revisions and purging of the log delete long runs of records. Files full of deletions are
    // rewritten soon, which frees their space and keeps scans fast.
    family.add_compact_on_deletion_collector_factory(1024, 512, 0.5);
    family
}

/// Writes all recent data to files. Column families must never be flushed one by one: after a crash, they would show
/// different states.
fn flush(db: &DB) -> Result<(), rocksdb::Error> {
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
    engine: &'a RocksEngine,
}

impl<'a> RocksView<'a> {
    fn new(engine: &'a RocksEngine) -> Self {
        // Retry if the state moved to the other set of column families while the RocksDB snapshot was being taken.
        loop {
            let side = engine.state.get();
            let snapshot = engine.db.snapshot();
            if side == engine.state.get() {
                return Self {
                    snapshot,
                    side,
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
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        options.set_readahead_size(SCAN_READAHEAD);
        Box::new(RocksCursor {
            engine: self.engine,
            iterator: self
                .engine
                .family(space, self.side)
                .map(|family| self.snapshot.raw_iterator_cf_opt(family, options)),
        })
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
