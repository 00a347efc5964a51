//! The files in which the Raft log is stored.
//!
//! A file has a number and a fixed size. Its space is allocated when it is created, because a sync takes less time if
//! it doesn't have to store a new size or new blocks. For the same reason, a file that is no longer needed is reused as
//! the next one instead of being removed.

use parking_lot::Mutex;
use rustix::fs::FallocateFlags;
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A directory with numbered files. Writes become durable with [`LogFiles::sync`]. All other operations are durable
/// when they return.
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

    /// Records `number` as the newest file with durable content. The record is stored with the state, so that a loss of
    /// the log's files can be detected.
    fn record_newest(&self, number: u64) -> io::Result<()>;

    /// The file that [`LogFiles::record_newest`] recorded last.
    ///
    /// # Errors
    /// When the disk fails or the record is damaged.
    fn recorded_newest(&self) -> io::Result<Option<u64>>;
}

/// The size of a log file. It is large enough that new files are rare, and small enough for a cluster on a laptop.
const FILE_SIZE: u64 = 8 << 20;

const ENDING: &str = "raft";

/// The file in the store's directory that holds the number of the newest file of the log, in hexadecimal.
const NEWEST: &str = "RAFT-LOG";

/// The files of the Raft log in a directory of the file system.
pub struct LogDir {
    path: PathBuf,
    /// The data directory, which holds the record of the newest file.
    store: PathBuf,
    open: Mutex<BTreeMap<u64, Arc<File>>>,
}

impl LogDir {
    /// Opens or creates the log directory `path`, which belongs to the data directory `store`.
    pub fn open(path: PathBuf, store: &Path) -> io::Result<Self> {
        let is_new = !path.exists();
        crate::store_directory(&path)?;
        if is_new && let Some(parent) = path.parent() {
            File::open(parent)?.sync_all()?;
        }
        Ok(Self {
            path,
            store: store.to_owned(),
            open: Mutex::default(),
        })
    }

    fn path_of(&self, number: u64) -> PathBuf {
        self.path.join(format!("{number:016x}.{ENDING}"))
    }

    fn file(&self, number: u64) -> io::Result<Arc<File>> {
        if let Some(file) = self.open.lock().get(&number) {
            return Ok(Arc::clone(file));
        }
        let file = File::options()
            .read(true)
            .write(true)
            .open(self.path_of(number))?;
        let file = Arc::new(file);
        self.open.lock().insert(number, Arc::clone(&file));
        Ok(file)
    }

    fn sync_dir(&self) -> io::Result<()> {
        File::open(&self.path)?.sync_all()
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
        if let Some(used) = used {
            self.open.lock().remove(&used);
            std::fs::rename(self.path_of(used), &path)?;
        }
        let file = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(&path)?;
        if file.metadata()?.len() < size {
            match rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, size) {
                // Some file systems can't preallocate space. The log works without it.
                Err(rustix::io::Errno::OPNOTSUPP) => file.set_len(size)?,
                outcome => outcome?,
            }
            file.sync_all()?;
        }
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
        self.file(number)?.write_all_at(bytes, offset)
    }

    fn sync(&self, number: u64) -> io::Result<()> {
        self.file(number)?.sync_data()
    }

    fn record_newest(&self, number: u64) -> io::Result<()> {
        let record = self.store.join(NEWEST);
        let draft = record.with_extension("new");
        let mut options = File::options();
        let file = options
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&draft)?;
        file.write_all_at(format!("{number:016x}\n").as_bytes(), 0)?;
        file.sync_all()?;
        std::fs::rename(draft, record)?;
        File::open(&self.store)?.sync_all()
    }

    fn recorded_newest(&self) -> io::Result<Option<u64>> {
        match std::fs::read_to_string(self.store.join(NEWEST)) {
            Ok(text) => u64::from_str_radix(text.trim_end(), 16)
                .map(Some)
                .map_err(|_| io::Error::new(io::ErrorKind::InvalidData, format!("{NEWEST} is damaged"))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// The numbers and sizes of the files of the log in `dir`, in the order of their numbers.
pub(crate) fn files_in(dir: &Path) -> io::Result<Vec<(u64, u64)>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        if let Some(number) = number_of(&entry.path()) {
            files.push((number, entry.metadata()?.len()));
        }
    }
    files.sort_unstable();
    Ok(files)
}

fn number_of(path: &Path) -> Option<u64> {
    let named = path.extension().is_some_and(|ending| ending == ENDING);
    let stem = path.file_stem()?.to_str().filter(|_| named)?;
    u64::from_str_radix(stem, 16).ok()
}
