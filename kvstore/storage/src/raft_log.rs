//! Stores the Raft log and the vote in files, separately from the state.
//!
//! Changes are collected in memory, written together and synced together.
//! Adding entries never waits for the disk.
//!
//! Invariants:
//! - After a crash, the log reflects a prefix of the changes made to it.
//!   That prefix contains at least all changes before the last successful [`RaftLog::sync`].
//! - An entry is removed from disk only when the result of applying it is durable.
//!   So after a crash, the log continues where the state ends.
//! - A file is complete and durable before the next one begins.
//! - The newest file with durable content is recorded with the state before a sync returns.
//!   A log that has lost some or all of its files is therefore detected.
//! - After a failed read, write or sync, the log accepts no more changes.
//! - What a start can read is written again before it counts as durable.

mod compression;
mod frame;
mod giving_up;
mod index;
mod inspection;
mod migrations;
mod recovery;

pub use inspection::{Inspected, inspect};
pub use migrations::{FORMAT, FORMAT_KEY, decode_entry, encode_entry};

use crate::applied;
use crate::engine::Engine;
use crate::error::StorageError;
use crate::log_files::LogFiles;
use index::{Index, Part};
use kvstore_core::{APPLIED_KEY, Space};
use parking_lot::{Mutex, MutexGuard};
use prost::Message as _;
use proto::raftpb::{Entry, LogFrame, LogId, Vote};
use std::io;
use std::sync::Arc;

/// A frame holds at most this many bytes of entries, unless a single entry is larger.
/// Reading an entry reads its whole frame.
const MAX_FRAME: usize = 64 << 10;

/// When the log has more files than this, the state is flushed to disk so that the oldest file
/// can be removed.
const MAX_FILES: usize = 8;

/// A bug that a simulation injects to prove that its checks detect such a bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum LogBug {
    #[default]
    None,
    /// Entries are removed before the result of applying them is durable.
    PurgesTooEarly,
    /// The oldest file is reused although its entries are still needed.
    ReusesTooEarly,
    /// A lost log is mistaken for an empty one.
    IgnoresLoss,
}

/// The Raft log: its entries, the vote, and the last purged and last committed log ids. Clones share one log.
#[derive(Clone)]
pub struct RaftLog {
    shared: Arc<Shared>,
}

struct Shared {
    engine: Arc<dyn Engine>,
    files: Arc<dyn LogFiles>,
    index: Mutex<Index>,
    /// Held during writes and syncs, and always taken before `index`.
    disk: Mutex<Disk>,
    bug: LogBug,
}

#[derive(Default)]
struct Disk {
    /// The file with writes that aren't durable.
    unsynced: Option<u64>,
    /// A file that is no longer needed and will be reused as the next one.
    spare: Option<u64>,
    /// The oldest log file, if a flush of the state has already been started so that this file
    /// can be removed.
    flushed_for: Option<u64>,
    /// The file that is recorded as the newest.
    recorded: Option<u64>,
}

impl RaftLog {
    /// Opens the log that belongs to the state on `engine`. Only one log may be open for an engine at a time.
    ///
    /// # Errors
    /// When the disk fails, or the log is lost, is damaged or doesn't continue the state.
    pub fn open(engine: &Arc<dyn Engine>) -> Result<Self, StorageError> {
        Self::open_with(engine, LogBug::None)
    }

    /// Like [`RaftLog::open`], with an injected bug.
    ///
    /// # Errors
    /// The same as for [`RaftLog::open`].
    pub fn open_with(engine: &Arc<dyn Engine>, bug: LogBug) -> Result<Self, StorageError> {
        let files = engine.log_files();
        let is_v1 = migrations::is_v1(&**engine)?;
        if is_v1 {
            // Remove any files that an interrupted conversion from storage format 1 has left.
            for (number, _) in files.list().map_err(failed("list the Raft log files"))? {
                files.remove(number).map_err(failed("remove a Raft log file"))?;
            }
        }
        let recorded = files
            .recorded_newest()
            .map_err(failed("read the number of the newest Raft log file"))?;
        let ignored = is_v1 || cfg!(feature = "simulation") && bug == LogBug::IgnoresLoss;
        let recorded = recorded.filter(|_| !ignored);
        let (mut index, empty) = recovery::scan(&*files, recorded)?;
        recovery::prepare(&*files, &mut index, empty)?;
        let log = Self::new(engine, index, recorded, bug);
        if is_v1 {
            migrations::convert(&**engine, &log)?;
        }
        log.align_with_state()?;
        Ok(log)
    }

    fn new(engine: &Arc<dyn Engine>, index: Index, recorded: Option<u64>, bug: LogBug) -> Self {
        Self {
            shared: Arc::new(Shared {
                engine: Arc::clone(engine),
                files: engine.log_files(),
                index: Mutex::new(index),
                disk: Mutex::new(Disk {
                    recorded,
                    ..Disk::default()
                }),
                bug,
            }),
        }
    }

    /// Adds entries at their indexes.
    ///
    /// # Errors
    /// When the disk has failed.
    pub fn append(&self, entries: impl IntoIterator<Item = Entry>) -> Result<(), StorageError> {
        let mut index = self.index()?;
        let mut frame = LogFrame::default();
        let mut bytes = 0;
        for entry in entries {
            let length = entry.encoded_len();
            if bytes > 0 && bytes + length > MAX_FRAME {
                compression::compress(&mut frame);
                index.record(std::mem::take(&mut frame));
                bytes = 0;
            }
            bytes += length;
            frame.entries.push(entry);
        }
        if !frame.entries.is_empty() {
            compression::compress(&mut frame);
            index.record(frame);
        }
        Ok(())
    }

    /// Reads the entries from `start` (inclusive) to `end` (exclusive), up to about `max_bytes`
    /// but at least one.
    ///
    /// # Errors
    /// When the disk fails or a record is damaged.
    pub fn read(&self, start: u64, end: u64, max_bytes: usize) -> Result<Vec<Entry>, StorageError> {
        'again: loop {
            let (parts, written) = {
                let index = self.index()?;
                (index.parts(start, end, max_bytes), index.written())
            };
            if parts.iter().any(|part| part.end() > written) {
                self.write()?;
                continue;
            }
            let mut entries = Vec::new();
            let mut bytes = 0;
            for part in parts {
                let found = match self.read_part(&part) {
                    Ok(found) => found,
                    // The entries were removed in the meantime, and their file may have been reused.
                    Err(_) if !self.index()?.contains(&part) => continue 'again,
                    Err(error) => return Err(error),
                };
                for entry in found {
                    let at = entry.id.unwrap_or_default().index;
                    let length = entry.encoded_len();
                    if at < start.max(part.first) || at > part.last {
                        continue;
                    }
                    if at >= end || (bytes > 0 && bytes + length > max_bytes) {
                        return Ok(entries);
                    }
                    bytes += length;
                    entries.push(entry);
                }
            }
            return Ok(entries);
        }
    }

    /// The id of the last entry in the log.
    pub fn last(&self) -> Option<LogId> {
        self.lock_index().last
    }

    /// The id of the last entry that was removed from the start of the log.
    pub fn purged(&self) -> Option<LogId> {
        self.lock_index().purged
    }

    pub fn vote(&self) -> Option<Vote> {
        self.lock_index().vote
    }

    /// The last entry known to be committed. After a restart, this may be an earlier entry than
    /// before the restart.
    pub fn committed(&self) -> Option<LogId> {
        self.lock_index().committed
    }

    /// Remembers the last committed entry. It is stored with the next change.
    pub fn set_committed(&self, id: Option<LogId>) {
        self.lock_index().committed = id;
    }

    /// Removes all entries after `last`; with `None`, removes all entries.
    ///
    /// # Errors
    /// When the disk has failed.
    pub fn truncate_after(&self, last: Option<LogId>) -> Result<(), StorageError> {
        self.index()?.truncate(last);
        Ok(())
    }

    /// Removes all entries up to `id`. On disk, they stay until the state is durable, so they may reappear
    /// after a restart.
    pub fn purge(&self, id: LogId) -> Result<(), StorageError> {
        let beyond = {
            let mut index = self.index()?;
            index.purge(id);
            index.tail() < id.index
        };
        // The purge goes beyond the last entry when a snapshot has replaced the state.
        // Record where the log continues.
        if beyond {
            // The state becomes durable first, or a crash could leave a gap between it and the log.
            if self.durable_state()?.is_none_or(|state| state.index < id.index) {
                self.shared.engine.sync()?;
            }
            self.index()?.record_purge(id);
        }
        Ok(())
    }

    /// The index up to which entries must be purged, so that the log takes about `bytes`.
    /// The newest `files` files stay in any case. `None` if the log is small enough.
    pub fn excess(&self, bytes: u64, files: usize) -> Option<u64> {
        let allowed = usize::try_from(bytes / self.shared.files.file_size()).unwrap_or(usize::MAX);
        let index = self.lock_index();
        let old = index.files().iter().rev().skip(allowed.max(files));
        old.map(|file| file.highest).max()
    }

    /// Removes the files of purged entries now, and flushes the state if that is needed.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn shrink(&self) -> Result<(), StorageError> {
        let Some(oldest) = self.index()?.oldest_of_several() else {
            return Ok(());
        };
        let covers = |id: Option<LogId>| id.is_some_and(|id| id.index >= oldest.highest);
        if !covers(self.purged()) {
            return Ok(());
        }
        if !covers(self.durable_state()?) {
            self.shared.engine.sync()?;
        }
        self.sync()
    }

    /// Stores the vote.
    ///
    /// # Errors
    /// When the disk has failed.
    pub fn set_vote(&self, vote: Vote) -> Result<(), StorageError> {
        let mut index = self.index()?;
        index.vote = Some(vote);
        index.record(LogFrame {
            vote: Some(vote),
            ..LogFrame::default()
        });
        Ok(())
    }

    /// Passes all changes to the operating system. They aren't durable yet.
    pub fn write(&self) -> Result<(), StorageError> {
        self.write_waiting(&mut self.disk())
    }

    /// Returns when every change made before the call is durable.
    pub fn sync(&self) -> Result<(), StorageError> {
        let mut disk = self.disk();
        self.sync_written(&mut disk)?;
        self.remove_old_files(&mut disk)
    }

    fn sync_written(&self, disk: &mut Disk) -> Result<(), StorageError> {
        self.write_waiting(disk)?;
        let written = self.index()?.written();
        if let Some(file) = disk.unsynced {
            self.checked("sync the Raft log", self.shared.files.sync(file))?;
            disk.unsynced = None;
            // Both records follow the sync. If they were ahead of the log after a crash, it would count as
            // lost.
            if disk.recorded != Some(file) {
                self.checked(
                    "record the number of the newest Raft log file",
                    self.shared.files.record_newest(file),
                )?;
                disk.recorded = Some(file);
            }
            self.shared.files.note_end(written.file, written.offset);
        }
        self.index()?.set_durable(written);
        Ok(())
    }

    fn write_waiting(&self, disk: &mut Disk) -> Result<(), StorageError> {
        let (waiting, end) = {
            let mut index = self.index()?;
            (index.take_waiting(), index.end())
        };
        let files = &self.shared.files;
        for chunk in waiting {
            if let Some(size) = chunk.creates {
                // Sync the previous file first, because recovery accepts a torn end only in the newest one.
                if let Some(before) = disk.unsynced.take() {
                    self.checked("sync the Raft log", files.sync(before))?;
                }
                let created = files.create(chunk.file, size, disk.spare.take());
                self.checked("create a Raft log file", created)?;
            }
            disk.unsynced = Some(chunk.file);
            self.checked(
                "write the Raft log",
                files.write(chunk.file, chunk.offset, &chunk.bytes),
            )?;
        }
        self.index()?.set_written(end);
        Ok(())
    }

    /// Removes files whose entries have all been purged and applied durably.
    fn remove_old_files(&self, disk: &mut Disk) -> Result<(), StorageError> {
        let (oldest, files, purged) = {
            let index = self.index()?;
            let Some(oldest) = index.oldest_of_several() else {
                return Ok(());
            };
            (oldest, index.files().len(), index.purged)
        };
        let bug = if cfg!(feature = "simulation") {
            self.shared.bug
        } else {
            LogBug::None
        };
        let early = bug == LogBug::ReusesTooEarly;
        let Some(purged) = purged.filter(|purged| purged.index >= oldest.highest || early) else {
            return Ok(());
        };
        let durable = match bug {
            LogBug::None | LogBug::IgnoresLoss => self.durable_state()?,
            LogBug::PurgesTooEarly | LogBug::ReusesTooEarly => Some(purged),
        };
        let upto = durable.map(|state| if state.index < purged.index { state } else { purged });
        let Some(upto) = upto.filter(|upto| upto.index >= oldest.highest || early) else {
            if files > MAX_FILES && disk.flushed_for != Some(oldest.number) {
                disk.flushed_for = Some(oldest.number);
                Arc::clone(&self.shared.engine).start_flush();
            }
            return Ok(());
        };
        // The purge must be durable before its files go, so that recovery knows where the log begins.
        self.index()?.record_purge(upto);
        self.sync_written(disk)?;
        let removed = self.index()?.remove_files(upto.index, early);
        for number in removed {
            // Remove files from oldest to newest, so that the remaining numbers have no gap.
            if let Some(older) = disk.spare.replace(number) {
                self.checked("remove a Raft log file", self.shared.files.remove(older))?;
            }
        }
        Ok(())
    }

    /// Restarts the log after the last applied entry if the log doesn't contain that entry. After
    /// a crash, the state can be ahead of the log, because this member applies entries that a
    /// quorum has committed even before they are durable in its own log. The log may then end
    /// with entries that a later leader has replaced.
    fn align_with_state(&self) -> Result<(), StorageError> {
        let Some(state) = self.continued_state()? else {
            return Ok(());
        };
        let purged = self.purged().unwrap_or_default();
        let known = state.index == purged.index
            || self
                .read(state.index, state.index + 1, usize::MAX)?
                .first()
                .is_some_and(|entry| entry.id == Some(state));
        if !known {
            tracing::info!(
                index = state.index,
                "the Raft log is behind the applied state; continuing the log after the last applied entry"
            );
            self.truncate_after(None)?;
            self.purge(state)?;
            self.sync()?;
        }
        Ok(())
    }

    /// The id of the last applied entry. Fails if the log begins later.
    fn continued_state(&self) -> Result<Option<LogId>, StorageError> {
        let state = applied::applied(&*self.shared.engine.view())?.log_id;
        match self.purged() {
            Some(purged) if state.is_none_or(|state| state.index < purged.index) => Err(StorageError::Gap {
                state: state.unwrap_or_default().index,
                log: purged.index,
            }),
            _ => Ok(state),
        }
    }

    /// The id of the last entry that has been applied durably.
    fn durable_state(&self) -> Result<Option<LogId>, StorageError> {
        let record = self.shared.engine.durable(Space::Meta, APPLIED_KEY)?;
        Ok(applied::decode(record)?.log_id)
    }

    fn read_part(&self, part: &Part) -> Result<Vec<Entry>, StorageError> {
        let corrupt = |reason: &str| StorageError::CorruptLog {
            index: part.first,
            reason: reason.to_owned(),
        };
        let read = self.shared.files.read(part.file, part.offset, part.length);
        let bytes = self.checked("read the Raft log", read)?.into();
        let frame = frame::parse(&bytes, part.file).ok_or_else(|| corrupt("checksum mismatch"))?;
        let message = LogFrame::decode(frame.message).map_err(|error| corrupt(&error.to_string()))?;
        compression::entries(message).map_err(|error| corrupt(&error.to_string()))
    }

    fn lock_index(&self) -> MutexGuard<'_, Index> {
        self.shared.index.lock()
    }

    /// Locks the index. Fails if the disk has failed before.
    fn index(&self) -> Result<MutexGuard<'_, Index>, StorageError> {
        let index = self.lock_index();
        match &index.failure {
            Some(reason) => Err(StorageError::Poisoned(reason.clone())),
            None => Ok(index),
        }
    }

    fn disk(&self) -> MutexGuard<'_, Disk> {
        self.shared.disk.lock()
    }

    /// Poisons the log if `outcome` is an error, because the contents of the disk are unknown afterwards.
    fn checked<T>(&self, operation: &'static str, outcome: io::Result<T>) -> Result<T, StorageError> {
        outcome.map_err(|error| {
            tracing::error!(operation, %error, "disk failure; stopping the store");
            self.lock_index().failure.get_or_insert_with(|| error.to_string());
            failed(operation)(error)
        })
    }
}

fn failed(operation: &'static str) -> impl Fn(io::Error) -> StorageError {
    move |error| match error.kind() {
        io::ErrorKind::InvalidData => StorageError::Damaged(error.to_string()),
        _ => StorageError::Io {
            operation,
            reason: error.to_string(),
        },
    }
}
