//! Creates a store, or verifies and opens one.
//!
//! Opening a database for writing replaces its manifest and deletes the files that the manifest doesn't name.
//! So everything that can refuse a store happens before, on a database that is open only for reading.
//! Only the blocks of a large store are [verified later](Depth::Bounded).

use super::log_location::LogLocation;
use super::migrations::{has_torn_end, wal_damage};
use super::options::{REWRITE_DELAY, RocksOptions, Sizes, database_options, families};
use super::scrub::scrub;
use super::{RocksEngine, TABLE_BYTES, is_disk_full, side, total};
use kvstore_core::{Batch, Space};
use kvstore_storage::layout::{
    self, CREATION_MARK, CURRENT, DirectoryLock, FAILED, FORMAT, FORMAT_KEY, LOCK, LOG_DIR, LogDir, Room,
    UNFINISHED_CREATION, failed_to_open, inspect, outdated,
};
use kvstore_storage::{
    Backend, Depth, Engine, StorageError, StoreContents, UNFINISHED_RESTORE, VerifiedStore, holds_store,
    store_directory,
};
use parking_lot::Mutex;
use rocksdb::{DB, DBRecoveryMode, ErrorKind};
use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Once};

/// The key that holds the path of the Raft log, if the log is outside the data directory.
const LOG_DIR_KEY: &[u8] = b"log_folder";
/// Tables up to this total size are read at every start, which takes about a tenth of a second.
const SMALL_STORE_BYTES: u64 = 32 << 20;

/// A locked data directory that holds a sound store, or no file of one.
pub struct LockedStore {
    path: PathBuf,
    /// The directory that the user has named for the log.
    log: Option<PathBuf>,
    recorded: LogLocation,
    sizes: Sizes,
    room: Arc<Room>,
    lock: Arc<DirectoryLock>,
    is_scrubbed: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    Read,
    Write,
    Create,
}

/// Reads and checks all files of the store in `path`, and changes none.
///
/// # Errors
/// When the store is absent, in use, damaged, or of another format.
pub fn verify_store(path: &Path) -> Result<(), StorageError> {
    let mut store = LockedStore::lock(path, RocksOptions::default())?;
    let (db, manifest) = store.read_state(Depth::Whole)?;
    store.log.clone_from(&store.recorded.outside);
    store.read_log(db, manifest).map(drop)
}

impl Backend for RocksOptions {
    fn verify(
        &self,
        path: &Path,
        log: Option<&Path>,
        depth: Depth,
    ) -> Result<(Box<dyn VerifiedStore>, Option<StoreContents>), StorageError> {
        let (store, contents) = LockedStore::verify(path, log, depth, *self)?;
        Ok((Box::new(store), contents))
    }
}

impl VerifiedStore for LockedStore {
    fn open(self: Box<Self>) -> Result<Arc<dyn Engine>, StorageError> {
        Ok(Arc::new(self.into_engine()?))
    }
}

impl LockedStore {
    /// See [`Backend::verify`].
    pub fn verify(
        path: &Path,
        log: Option<&Path>,
        depth: Depth,
        options: RocksOptions,
    ) -> Result<(Self, Option<StoreContents>), StorageError> {
        if !path.exists() {
            let made = store_directory(path).and_then(|()| disk::sync_parent(path));
            made.map_err(failed_to_open(path))?;
        }
        let mut store = Self::lock(path, options)?;
        store.log = log
            .map(std::path::absolute)
            .transpose()
            .map_err(failed_to_open(path))?;
        if !holds_store(path) {
            store.recorded.is_new = true;
            store.recorded.choose(path, store.log.as_deref())?;
            return Ok((store, None));
        }
        let (db, manifest) = store.read_state(depth)?;
        let contents = store.read_log(db, manifest)?;
        Ok((store, Some(contents)))
    }

    /// See [`VerifiedStore::open`].
    pub fn into_engine(self) -> Result<RocksEngine, StorageError> {
        self.room.lend(|| self.open_for_writing())
    }

    fn open_for_writing(&self) -> Result<RocksEngine, StorageError> {
        let failed = failed_to_open::<io::Error>(&self.path);
        let is_new = self.recorded.is_new;
        store_directory(&self.path).map_err(&failed)?;
        if is_new {
            self.begin_creation().map_err(&failed)?;
        }
        let db = self.database(if is_new { Access::Create } else { Access::Write })?;
        for (space, name) in side::families() {
            if matches!(space, Space::History | Space::Live)
                && let Some(family) = db.cf_handle(name)
            {
                db.set_options_cf(family, &[("bottommost_file_compaction_delay", REWRITE_DELAY)])
                    .map_err(|error| self.refusal(&error))?;
            }
        }
        let dir = self.log.clone().unwrap_or_else(|| self.path.join(LOG_DIR));
        let log = LogDir::open(dir.clone(), &self.path, Arc::clone(&self.room));
        // A mark that stays only makes each start verify everything.
        let mark = self.path.join(FAILED);
        if let Err(error) = disk::remove_file(&mark) {
            tracing::warn!(path = %mark.display(), %error, "failed to remove the mark of an earlier failure");
        }
        let engine = self.engine(db, log.map_err(failed_to_open(&dir))?, Access::Write)?;
        // A crash may have left part of a snapshot.
        engine.clear_stage()?;
        let mut records = Batch::default();
        if is_new {
            records.put(Space::RaftState, FORMAT_KEY, vec![FORMAT]);
        }
        // The log's directory must be durable before anything is written to the log.
        match &self.log {
            same if *same == self.recorded.outside => {}
            Some(dir) => records.put(
                Space::RaftState,
                LOG_DIR_KEY,
                dir.clone().into_os_string().into_vec(),
            ),
            None => records.delete(Space::RaftState, LOG_DIR_KEY),
        }
        if !records.is_empty() {
            engine.write(&records)?;
            engine.sync()?;
        }
        // The mark goes after the sync, so that a store without its records never looks complete.
        if layout::is_being_created(&self.path) {
            disk::remove_file(&self.path.join(UNFINISHED_CREATION)).map_err(&failed)?;
        }
        Ok(engine)
    }

    fn lock(path: &Path, options: RocksOptions) -> Result<Self, StorageError> {
        let lock = Arc::new(DirectoryLock::take(path, LOCK)?);
        if path.join(UNFINISHED_RESTORE).exists() {
            return Err(failed_to_open(path)(
                "restoring a snapshot into this directory was interrupted: restore it again",
            ));
        }
        if let Some(file) = layout::endangered_file(path).map_err(failed_to_open(path))? {
            return Err(endangered(path, &file));
        }
        let room = Arc::new(Room::new(path));
        Ok(Self {
            path: path.to_owned(),
            log: None,
            recorded: LogLocation::default(),
            sizes: Sizes::new(options, room.total),
            room,
            lock,
            is_scrubbed: true,
        })
    }

    /// Marks the directory, and removes what an interrupted creation has left.
    fn begin_creation(&self) -> io::Result<()> {
        let mark = self.path.join(UNFINISHED_CREATION);
        if layout::is_being_created(&self.path) {
            let files = layout::store_files(&self.path)?;
            return files
                .iter()
                .filter(|file| **file != mark)
                .try_for_each(|file| disk::remove_file(file));
        }
        disk::write(&mark, CREATION_MARK, 0o600)
    }

    /// Opens the database for reading, and checks its format and its tables.
    /// Also returns its manifest.
    fn read_state(&mut self, depth: Depth) -> Result<(DB, PathBuf), StorageError> {
        let manifest = self.manifest()?;
        let db = self.database(Access::Read)?;
        let record = |key| {
            let family = db.cf_handle(Space::RaftState.name());
            family
                .map_or(Ok(None), |family| db.get_cf(family, key))
                .map_err(|error| self.refusal(&error))
        };
        match record(FORMAT_KEY)?.as_deref() {
            Some([1]) => {}
            // Later formats write no write-ahead log, so none of theirs can be torn.
            Some([2..=FORMAT]) => {
                if let Some(damage) = wal_damage(&self.path).map_err(failed_to_open(&self.path))? {
                    return Err(endangered(&self.path, &damage.file));
                }
            }
            None => return Err(outdated(&manifest, "the state is empty")),
            Some(found) => {
                return Err(StorageError::Format {
                    what: "the store",
                    found: found.first().copied().unwrap_or(0).into(),
                    expected: FORMAT.into(),
                });
            }
        }
        self.recorded.outside = record(LOG_DIR_KEY)?.map(|path| OsString::from_vec(path).into());
        // Without the mark, a damaged member would serve for a while after each start, and then stop again.
        let mark = self.path.join(FAILED).symlink_metadata();
        let has_failed = !mark.is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
        self.is_scrubbed =
            depth == Depth::Whole || has_failed || total(&db, TABLE_BYTES) <= SMALL_STORE_BYTES;
        if self.is_scrubbed {
            scrub(&db, &mut || true).map_err(|error| self.refusal(&error))?;
        }
        Ok((db, manifest))
    }

    fn read_log(&self, db: DB, manifest: PathBuf) -> Result<StoreContents, StorageError> {
        let dir = self.recorded.choose(&self.path, self.log.as_deref())?;
        let log = LogDir::read_only(dir, &self.path);
        let engine: Arc<dyn Engine> = Arc::new(self.engine(db, log, Access::Read)?);
        match inspect(&engine) {
            Ok(log) => Ok(StoreContents {
                engine,
                log,
                manifest,
            }),
            Err(gap @ StorageError::Gap { .. }) => Err(outdated(&manifest, &gap.to_string())),
            Err(error) => Err(error),
        }
    }

    /// The manifest that `CURRENT` names.
    fn manifest(&self) -> Result<PathBuf, StorageError> {
        let current = self.path.join(CURRENT);
        let damaged = |how: &str| StorageError::Damaged(format!("{} {how}", current.display()));
        let content = disk::read(&current).map_err(failed_to_open(&current))?;
        let content = content
            .ok_or_else(|| damaged("is missing (it has one line, the name of the newest MANIFEST file)"))?;
        let name = str::from_utf8(&content)
            .ok()
            .and_then(|line| line.strip_suffix('\n'));
        let name = name
            .filter(|name| name.starts_with("MANIFEST-"))
            .ok_or_else(|| damaged("names no MANIFEST file"))?;
        let manifest = self.path.join(name);
        if !manifest.exists() {
            return Err(damaged(&format!("names {name}, which is missing")));
        }
        Ok(manifest)
    }

    fn database(&self, access: Access) -> Result<DB, StorageError> {
        let open = |recovery| {
            let mut options = database_options(self.sizes)?;
            options.set_wal_recovery_mode(recovery);
            options.create_if_missing(access == Access::Create);
            options.create_missing_column_families(access == Access::Create);
            match access {
                Access::Read => {
                    DB::open_cf_descriptors_read_only(&options, &self.path, families(self.sizes), false)
                }
                Access::Write | Access::Create => {
                    DB::open_cf_descriptors(&options, &self.path, families(self.sizes))
                }
            }
        };
        let opened = match open(DBRecoveryMode::TolerateCorruptedTailRecords) {
            Err(error) if error.kind() == ErrorKind::Corruption && has_torn_end(&self.path)? => {
                open(DBRecoveryMode::PointInTime)
            }
            opened => opened,
        };
        opened.map_err(|error| self.refusal(&error))
    }

    fn engine(&self, db: DB, log: LogDir, access: Access) -> Result<RocksEngine, StorageError> {
        let engine = RocksEngine {
            db,
            log_files: Arc::new(log),
            state: side::Current::default(),
            poison: Mutex::new(None),
            room: Arc::clone(&self.room),
            write_buffers: self.sizes.write_buffers as u64,
            flushing: AtomicBool::new(false),
            is_writable: access != Access::Read,
            marked: Once::new(),
            is_scrubbed: self.is_scrubbed,
            _lock: Arc::clone(&self.lock),
        };
        engine.find_state()?;
        Ok(engine)
    }

    /// Tells damage from other errors, such as missing permissions, which need another remedy.
    fn refusal(&self, error: &rocksdb::Error) -> StorageError {
        if is_disk_full(error) {
            return failed_to_open(&self.path)(format!("{error}; free a few MiB on this disk"));
        }
        let is_missing = error.as_ref().contains("No such file");
        match self.manifest() {
            Ok(manifest) if is_missing || error.kind() != ErrorKind::IOError => {
                StorageError::Damaged(format!("{} or a file that it lists: {error}", manifest.display()))
            }
            _ => failed_to_open(&self.path)(error),
        }
    }
}

fn endangered(dir: &Path, file: &Path) -> StorageError {
    failed_to_open(dir)(format!(
        "RocksDB would delete {}, which isn't the store's: move it elsewhere",
        file.display()
    ))
}
