//! The files in which the Raft log is stored.
//!
//! A file has a number and a fixed size. Its space is allocated when it is created, because a sync takes less
//! time if it doesn't have to store a new size or new blocks. For the same reason, a file that is no longer
//! needed is reused as the next one instead of being removed.
//!
//! The first write to an allocated block still changes the file's metadata, so its sync also commits the file
//! system's journal. That costs more than a small write itself. So small writes to a new file fill the next
//! blocks with zeros, which those blocks read as anyway.
//!
//! A file with a second name, as in a copy made with `cp -l`, is replaced and not overwritten.
//! Links aren't followed.
//!
//! The file `RAFT-END` says how far the log was durable. Syncing it would double the cost of a commit, so it
//! is exact after a crash of the process, but as old as the kernel's last write-back after a power failure. A
//! power failure can also tear it, so a wrong checksum is only logged. A read error or a wrong length refuses
//! the start.

use crate::inventory::{LOG_END, LOG_NEWEST, entries, log_name, log_number};
use crate::room::{Room, Shortage};
use parking_lot::Mutex;
use rustix::fs::{FallocateFlags, OFlags};
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A directory with numbered files. Writes become durable with [`LogFiles::sync`].
/// All other operations are durable when they return.
pub trait LogFiles: Send + Sync + 'static {
    /// The usual size of a new file. A file is larger only if a single frame needs more space.
    fn file_size(&self) -> u64;

    /// The numbers and sizes of all files, sorted by number.
    fn list(&self) -> io::Result<Vec<(u64, u64)>>;

    /// Creates a file, by reusing the file `used` if that is given. The content of the new file is undefined.
    ///
    /// # Errors
    /// When the disk fails or is full.
    fn create(&self, number: u64, size: u64, used: Option<u64>) -> io::Result<()>;

    fn remove(&self, number: u64) -> io::Result<()>;

    /// Reads `length` bytes.
    ///
    /// # Errors
    /// When the disk fails or the file is shorter.
    fn read(&self, number: u64, offset: u64, length: usize) -> io::Result<Vec<u8>>;

    /// # Errors
    /// When the disk fails or is full.
    fn write(&self, number: u64, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// Makes all writes to a file durable.
    fn sync(&self, number: u64) -> io::Result<()>;

    /// Records `number` as the newest file with durable content.
    /// The record is stored with the state, so that a loss of the log's files can be detected.
    fn record_newest(&self, number: u64) -> io::Result<()>;

    /// The file that [`LogFiles::record_newest`] recorded last.
    ///
    /// # Errors
    /// When the disk fails or the record is damaged.
    fn recorded_newest(&self) -> io::Result<Option<u64>>;

    /// Notes with the state that the file `number` is durable up to `offset`. The note isn't synced, so after
    /// a power failure it may name an earlier position, but never a later one.
    fn note_end(&self, _number: u64, _offset: u64) {}

    /// The file and offset that [`LogFiles::note_end`] noted, if that note has survived.
    ///
    /// # Errors
    /// When the disk fails, or the note has damage that no power failure causes.
    fn noted_end(&self) -> io::Result<Option<(u64, u64)>> {
        Ok(None)
    }

    /// What messages call the file.
    fn name(&self, number: u64) -> String {
        log_name(number)
    }
}

/// The size of a log file. It is large enough that new files are rare, and small enough for a
/// cluster on a laptop.
const FILE_SIZE: u64 = 8 << 20;
/// A small write fills a new file up to a multiple of this size.
const FILL_BYTES: u64 = 64 << 10;
/// Beside a larger write, the journal's commit is small.
const SMALL_WRITE_BYTES: usize = 8 << 10;

/// The files of the Raft log in a directory of the file system.
pub struct LogDir {
    path: PathBuf,
    /// The data directory, which holds the record of the newest file.
    store: PathBuf,
    /// `None` if the log is only read.
    room: Option<Arc<Room>>,
    open: Mutex<BTreeMap<u64, Arc<File>>>,
    end_note: Mutex<Option<File>>,
    unwritten: Mutex<Option<Unwritten>>,
}

/// The end of the newest file that has never been written.
struct Unwritten {
    number: u64,
    range: Range<u64>,
}

impl LogDir {
    /// Gives read access to the log directory `path`, which belongs to the data directory `store`.
    pub fn read_only(path: PathBuf, store: &Path) -> Self {
        Self {
            path,
            store: store.to_owned(),
            room: None,
            open: Mutex::default(),
            end_note: Mutex::default(),
            unwritten: Mutex::default(),
        }
    }

    /// Opens or creates the log directory for writing.
    pub fn open(path: PathBuf, store: &Path, room: Arc<Room>) -> io::Result<Self> {
        let is_new = !path.exists();
        crate::store_directory(&path)?;
        if is_new {
            disk::sync_parent(&path)?;
        }
        let dir = Self {
            room: Some(room),
            ..Self::read_only(path, store)
        };
        // The log continues in the newest file, or in the one before it if a crash has left the newest empty.
        for (number, _) in dir.list()?.into_iter().rev().take(2) {
            if dir.is_shared(number)? {
                let path = dir.path_of(number);
                disk::write(&path, &std::fs::read(&path)?, 0o600)?;
            }
        }
        Ok(dir)
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    fn path_of(&self, number: u64) -> PathBuf {
        self.path.join(log_name(number))
    }

    fn is_shared(&self, number: u64) -> io::Result<bool> {
        Ok(self.path_of(number).symlink_metadata()?.nlink() > 1)
    }

    fn options(&self) -> std::fs::OpenOptions {
        let mut options = File::options();
        options.read(true).write(self.room.is_some()).mode(0o600);
        options.custom_flags(OFlags::NOFOLLOW.bits().cast_signed());
        options
    }

    fn file(&self, number: u64) -> io::Result<Arc<File>> {
        if let Some(file) = self.open.lock().get(&number) {
            return Ok(Arc::clone(file));
        }
        let file = Arc::new(self.opening(|| self.options().open(self.path_of(number)))?);
        self.open.lock().insert(number, Arc::clone(&file));
        Ok(file)
    }

    /// Runs `attempt`, which may open a file, until the process has a descriptor for it.
    fn opening<T>(&self, mut attempt: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        match &self.room {
            Some(room) => room.wait_for_descriptor(attempt),
            None => attempt(),
        }
    }

    /// Runs `attempt`, which needs new blocks, until the disk has them.
    fn allocating<T>(&self, mut attempt: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        let room = self.room.as_ref().ok_or(io::ErrorKind::ReadOnlyFilesystem)?;
        room.wait_for_space(Shortage::of, || self.opening(&mut attempt))
    }

    /// Records a write, and returns what to fill with zeros after it.
    fn to_fill(&self, number: u64, offset: u64, length: usize) -> Option<Range<u64>> {
        let mut unwritten = self.unwritten.lock();
        let range = &mut unwritten.as_mut().filter(|file| file.number == number)?.range;
        let end = offset + length as u64;
        if end <= range.start {
            return None;
        }
        range.start = if length <= SMALL_WRITE_BYTES {
            end.next_multiple_of(FILL_BYTES).min(range.end).max(end)
        } else {
            end
        };
        Some(end..range.start).filter(|zeros| !zeros.is_empty())
    }

    fn write_end_note(&self, note: &[u8]) -> io::Result<()> {
        let mut slot = self.end_note.lock();
        let file = match &mut *slot {
            Some(file) => file,
            None => {
                let path = self.store.join(LOG_END);
                disk::write(&path, note, 0o600)?;
                slot.insert(self.options().open(path)?)
            }
        };
        file.write_all_at(note, 0)
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.opening(|| File::open(&self.path))?.sync_all()
    }
}

impl LogFiles for LogDir {
    fn file_size(&self) -> u64 {
        FILE_SIZE
    }

    fn list(&self) -> io::Result<Vec<(u64, u64)>> {
        files_in(&self.path)
    }

    fn create(&self, number: u64, size: u64, used: Option<u64>) -> io::Result<()> {
        let path = self.path_of(number);
        match used {
            Some(used) if self.is_shared(used)? => self.remove(used)?,
            Some(used) => {
                self.open.lock().remove(&used);
                self.allocating(|| std::fs::rename(self.path_of(used), &path))?;
            }
            None => {}
        }
        let file = self.allocating(|| self.options().create(true).truncate(false).open(&path))?;
        let length = file.metadata()?.len();
        *self.unwritten.lock() = (length < size).then_some(Unwritten {
            number,
            range: length..size,
        });
        if length < size {
            self.allocating(
                || match rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, size) {
                    // Some file systems can't preallocate space. The log works without it.
                    Err(rustix::io::Errno::OPNOTSUPP) => file.set_len(size),
                    outcome => Ok(outcome?),
                },
            )?;
            file.sync_all()?;
        }
        // The name must be durable before entries are acknowledged, and later syncs cover only the content.
        self.sync_dir()?;
        self.open.lock().insert(number, Arc::new(file));
        Ok(())
    }

    fn remove(&self, number: u64) -> io::Result<()> {
        self.open.lock().remove(&number);
        std::fs::remove_file(self.path_of(number))?;
        self.sync_dir()
    }

    fn read(&self, number: u64, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; length];
        self.file(number)?.read_exact_at(&mut bytes, offset)?;
        Ok(bytes)
    }

    fn write(&self, number: u64, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let file = self.file(number)?;
        self.allocating(|| file.write_all_at(bytes, offset))?;
        if let Some(zeros) = self.to_fill(number, offset, bytes.len()) {
            let bytes = vec![0; (zeros.end - zeros.start) as usize];
            self.allocating(|| file.write_all_at(&bytes, zeros.start))?;
        }
        Ok(())
    }

    fn sync(&self, number: u64) -> io::Result<()> {
        self.file(number)?.sync_data()
    }

    fn record_newest(&self, number: u64) -> io::Result<()> {
        let record = format!("{number:016x}\n");
        self.allocating(|| disk::write(&self.store.join(LOG_NEWEST), record.as_bytes(), 0o600))
    }

    fn recorded_newest(&self) -> io::Result<Option<u64>> {
        let path = self.store.join(LOG_NEWEST);
        let Some(record) = disk::read(&path)? else {
            return Ok(None);
        };
        let number = u64::from_str_radix(String::from_utf8_lossy(&record).trim_end(), 16);
        let damaged = |_| {
            io::Error::new(
                io::ErrorKind::InvalidData,
                format!("{} holds no number", path.display()),
            )
        };
        number.map(Some).map_err(damaged)
    }

    fn note_end(&self, number: u64, offset: u64) {
        // The earlier note stays true.
        if let Err(error) = self.write_end_note(end_note(number, offset).as_bytes()) {
            tracing::debug!(%error, "failed to note the end of the Raft log");
        }
    }

    fn noted_end(&self) -> io::Result<Option<(u64, u64)>> {
        let path = self.store.join(LOG_END);
        let refusal = |kind, what: &str| {
            let remedy = "remove it to start without a check of the log's end";
            io::Error::new(kind, format!("{}: {what} ({remedy})", path.display()))
        };
        let Some(note) = disk::read(&path).map_err(|error| refusal(error.kind(), &error.to_string()))? else {
            return Ok(None);
        };
        // The first note is synced, and the others overwrite it.
        // So a torn write can change any byte, but not the length.
        if note.len() != end_note(0, 0).len() {
            return Err(refusal(io::ErrorKind::InvalidData, "its length is wrong"));
        }
        let position = position_in(&note);
        if position.is_none() {
            tracing::warn!(path = %path.display(), "failed to check the end of the Raft log: its note is torn or damaged");
        }
        Ok(position)
    }

    fn name(&self, number: u64) -> String {
        self.path_of(number).display().to_string()
    }
}

/// A position in the log and its checksum. All notes have the same length.
fn end_note(number: u64, offset: u64) -> String {
    let position = format!("{number:016x} {offset:016x}");
    format!("{position} {:08x}\n", crc32c::crc32c(position.as_bytes()))
}

/// The inverse of [`end_note`].
fn position_in(note: &[u8]) -> Option<(u64, u64)> {
    let note = str::from_utf8(note).ok()?;
    let mut numbers = note.split(' ').map(|word| u64::from_str_radix(word, 16).ok());
    let number = numbers.next()??;
    let offset = numbers.next()??;
    (note == end_note(number, offset)).then_some((number, offset))
}

/// The numbers and sizes of the files of the log in `dir`, in the order of their numbers.
pub fn files_in(dir: &Path) -> io::Result<Vec<(u64, u64)>> {
    let mut files = Vec::new();
    for entry in entries(dir)? {
        if let Some(number) = log_number(&entry.file_name()) {
            let file = entry.metadata()?;
            if !file.is_file() {
                let reason = format!("{} isn't a regular file", entry.path().display());
                return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
            }
            files.push((number, file.len()));
        }
    }
    files.sort_unstable();
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::{Arc, FILL_BYTES, LogDir, LogFiles as _, Room, SMALL_WRITE_BYTES};
    use proptest::prelude::*;

    fn open(dir: &tempfile::TempDir) -> LogDir {
        LogDir::open(
            dir.path().join("raft"),
            dir.path(),
            Arc::new(Room::new(dir.path())),
        )
        .unwrap()
    }

    #[test]
    fn only_small_writes_to_new_blocks_fill_ahead() {
        let dir = tempfile::tempdir().unwrap();
        let log = open(&dir);
        let size = 2 * FILL_BYTES - 5;
        log.create(1, size, None).unwrap();
        assert_eq!(log.to_fill(1, 0, 10), Some(10..FILL_BYTES));
        assert_eq!(log.to_fill(1, 10, 10), None);
        assert_eq!(log.to_fill(1, FILL_BYTES, SMALL_WRITE_BYTES + 1), None);
        assert_eq!(log.to_fill(1, size - 20, 10), Some(size - 10..size));
        log.create(2, size, Some(1)).unwrap();
        assert_eq!(log.to_fill(2, 0, 10), None, "a reused file");
        assert_eq!(open(&dir).to_fill(2, 0, 10), None, "a file of an earlier run");
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn zeros_overwrite_nothing(writes in prop::collection::vec((0..190_000_usize, 1..10_000_usize), 1..40)) {
            let dir = tempfile::tempdir().unwrap();
            let log = open(&dir);
            let mut expected = vec![0; 200_000];
            log.create(1, 200_000, None).unwrap();
            for (byte, (offset, length)) in (1..).zip(writes) {
                expected[offset..offset + length].fill(byte);
                log.write(1, offset as u64, &vec![byte; length]).unwrap();
            }
            prop_assert!(std::fs::read(log.path_of(1)).unwrap() == expected);
        }
    }
}
