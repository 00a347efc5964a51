//! Tells the files of a store, of any release, from other files in its directories.
//!
//! No directory is the store's as a whole, because operators keep other files there, so only names of its own
//! are removed. RocksDB deletes files with names like its own, and a member refuses to start beside one that
//! it can recognize as foreign. It can't tell an empty `000123.log` or any `000123.sst` from the remains of a
//! crash, and a file that appears later is lost if the disk then fills up.

use crate::directory::{DirectoryLock, store_directory};
use crate::error::StorageError;
use crate::reserve::{self, RESERVE};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, DirEntry};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

/// A directory with this name inside the data directory marks an unfinished restore.
pub const UNFINISHED_RESTORE: &str = ".restoring";
/// This file exists while a store is being created.
pub const UNFINISHED_CREATION: &str = ".trireme-creating";
/// The content of that file.
pub const CREATION_MARK: &[u8] = b"Trireme is creating a store in this directory.\n";
/// This file says that a read or write has failed, so the next start verifies everything.
pub const FAILED: &str = ".trireme-failed";
/// The default directory of the Raft log.
pub const LOG_DIR: &str = "raft";
/// The file that names RocksDB's manifest.
pub const CURRENT: &str = "CURRENT";
/// The file that RocksDB locks.
pub const LOCK: &str = "LOCK";
/// The file that holds the number of the newest file of the log, in hexadecimal.
pub const LOG_NEWEST: &str = "RAFT-LOG";
/// The file that says up to where the log was durable.
pub const LOG_END: &str = "RAFT-END";

/// What precedes the number in the name of a directory with a store that was set aside.
const SET_ASIDE: &str = "damaged-";

/// What is added to a name while `disk::write` writes the file, and while RocksDB deletes it.
const TEMPORARY: [&str; 2] = [".trireme.new", ".trash"];

const NAMES: [&str; 12] = [
    UNFINISHED_RESTORE,
    UNFINISHED_CREATION,
    FAILED,
    LOG_DIR,
    CURRENT,
    LOCK,
    LOG_NEWEST,
    LOG_END,
    "RAFT-LOG.new",
    RESERVE,
    "IDENTITY",
    "LOG",
];

/// What precedes and follows the number in the names of RocksDB's files (`file/filename.cc`).
const NUMBERED: [(&str, &str); 7] = [
    ("", ".sst"),
    ("", ".log"),
    ("", ".dbtmp"),
    ("MANIFEST-", ""),
    ("OPTIONS-", ""),
    ("OPTIONS-", ".dbtmp"),
    ("LOG.old.", ""),
];

/// RocksDB uses up these numbers before it makes its first table or write-ahead log.
const UNUSED_NUMBERS: [&str; 3] = ["000000.", "000001.", "000002."];

/// Whether a store gives this name to an entry of its data directory.
pub fn is_store_entry(name: &OsStr) -> bool {
    let name = final_name(name);
    let is_numbered = |(before, after)| digits(name, before, after).is_some_and(|digits| digits.len() >= 6);
    let is_unused = |number| matches!(name.strip_prefix(number), Some("log" | "sst"));
    NAMES.contains(&name)
        || NUMBERED.into_iter().any(is_numbered) && !UNUSED_NUMBERS.into_iter().any(is_unused)
}

/// Whether `dir` has any file of a store, which may be damaged. A directory that can't be read may have one.
/// An interrupted creation doesn't count. Nor does [`FAILED`], which can outlive the store that it marks.
pub fn holds_store(dir: &Path) -> bool {
    let Ok(files) = store_files(dir) else {
        return true;
    };
    if is_being_created(dir) {
        // A creation writes one table and no log. With more, the mark is a stray copy.
        let count = |ending: &str| {
            files
                .iter()
                .filter(|file| file.extension() == Some(ending.as_ref()))
                .count()
        };
        return count("sst") > 1 || count("raft") > 0 || dir.join(LOG_NEWEST).exists();
    }
    let is_mark = |file: &PathBuf| file.file_name().map(final_name) == Some(FAILED);
    !files.iter().all(is_mark) || dir.join(UNFINISHED_RESTORE).exists()
}

/// Whether `dir` has the mark of a creation. It is written only where no file has one of a store's names.
pub fn is_being_created(dir: &Path) -> bool {
    fs::read(dir.join(UNFINISHED_CREATION)).is_ok_and(|content| content == CREATION_MARK)
}

/// Removes the store in `dir`. Other files stay, and so does `dir`.
///
/// # Errors
/// When a file can't be removed. What remains doesn't open as a store.
pub fn remove_store(dir: &Path) -> io::Result<()> {
    store_files(dir)?.iter().try_for_each(fs::remove_file)?;
    // This fails for a link, a mount point or a directory with other files, which all stay.
    let _kept = fs::remove_dir(dir.join(LOG_DIR));
    // The mark of an unfinished restore goes last, so that an interrupted removal is repeated.
    let restore = dir.join(UNFINISHED_RESTORE);
    if restore.symlink_metadata().is_ok_and(|found| found.is_dir()) {
        remove_store(&restore)?;
        fs::remove_dir(restore)?;
    }
    Ok(())
}

/// Moves the files of the store in `dir`, whose log may be in `log`, to a new directory `damaged-N` inside
/// it, and returns that. A log on another file system gets such a directory there.
///
/// # Errors
/// When a member uses the store, or a file can't be moved. What remains doesn't open as a store.
pub fn set_store_aside(dir: &Path, log: Option<&Path>) -> Result<PathBuf, StorageError> {
    let _lock = DirectoryLock::take(dir, LOCK)?;
    let moved = || {
        if reserve::is_own(dir) {
            disk::remove_file(&dir.join(RESERVE))?;
        }
        let mut files = store_files(dir)?;
        files.extend(log.map(log_files).transpose()?.unwrap_or_default());
        let places = [dir, &dir.join(LOG_DIR), log.unwrap_or(dir)];
        let is_free = |name: &String| {
            places
                .iter()
                .all(|place| place.join(name).symlink_metadata().is_err())
        };
        let mut names = (1..u32::MAX).map(|number| format!("{SET_ASIDE}{number}"));
        let name = names.find(is_free).ok_or(io::ErrorKind::AlreadyExists)?;
        let aside = dir.join(&name);
        // A file is listed twice if `log` names the default directory.
        for file in files.iter().filter(|file| file.symlink_metadata().is_ok()) {
            let move_into = |target: PathBuf| {
                store_directory(&target)?;
                disk::rename(file, &target.join(file.file_name().unwrap_or_default()))
            };
            let is_log = file.file_name().and_then(log_number).is_some();
            match move_into(if is_log {
                aside.join(LOG_DIR)
            } else {
                aside.clone()
            }) {
                Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
                    move_into(file.with_file_name(&name))?
                }
                moved => moved?,
            }
        }
        io::Result::Ok(aside)
    };
    moved().map_err(|error| StorageError::Io {
        operation: "move the store's files aside",
        reason: format!("{}: {error}", dir.display()),
    })
}

/// A store that [`set_store_aside`] has moved.
#[derive(Debug)]
pub struct SetAside {
    pub path: PathBuf,
    /// The size of its files.
    pub bytes: u64,
}

/// The stores that were set aside in `dir`, the latest first.
///
/// # Errors
/// When a directory can't be read.
pub fn stores_set_aside(dir: &Path) -> io::Result<Vec<SetAside>> {
    let mut found = BTreeMap::new();
    for entry in entries(dir)? {
        let name = entry.file_name();
        let number = name
            .to_str()
            .and_then(|name| digits(name, SET_ASIDE, "")?.parse::<u32>().ok());
        let path = entry.path();
        // A link or a mount point leads to another disk, where the files take no room from this store.
        if let Some(number) = number
            && entry.file_type()?.is_dir()
            && !disk::is_mount_point(&path)?
        {
            let files = store_files(&path)?;
            let sizes = files.iter().map(|file| Ok(file.symlink_metadata()?.len()));
            let bytes = sizes.sum::<io::Result<u64>>()?;
            found.insert(number, SetAside { path, bytes });
        }
    }
    Ok(found.into_values().rev().collect())
}

/// A file in `dir` that no store has written, but that RocksDB would take for its own and delete,
/// such as `1.log`.
pub fn endangered_file(dir: &Path) -> io::Result<Option<PathBuf>> {
    let is_claimed = |name: &str| {
        let mut forms = NUMBERED.into_iter().chain([("", ".ldb"), ("", ".blob")]);
        name.ends_with(".trash") || forms.any(|(before, after)| digits(name, before, after).is_some())
    };
    let is_endangered =
        |entry: &DirEntry| entry.file_name().to_str().is_some_and(is_claimed) && !is_own(entry);
    Ok(entries(dir)?
        .into_iter()
        .find(is_endangered)
        .map(|entry| entry.path()))
}

/// Like [`is_store_entry`], but also tells RocksDB's write-ahead logs from other logs, such as
/// `20261228.log`. They are empty, or their seventh byte is the type of a first record, which no
/// text contains.
fn is_own(entry: &DirEntry) -> bool {
    let is_other_log = |path: PathBuf| {
        let mut header = [u8::MAX; 7];
        let mut read = || fs::File::open(&path)?.read(&mut header);
        path.extension().is_some_and(|ending| ending == "log")
            && read().is_ok_and(|length| length > 0)
            && header[6] > 2
    };
    let name = entry.file_name();
    if name == RESERVE {
        return entry.path().parent().is_some_and(reserve::is_own);
    }
    // A draft of the mark precedes the store, and the next creation replaces it.
    if final_name(&name) == UNFINISHED_CREATION {
        return name == UNFINISHED_CREATION;
    }
    is_store_entry(&name) && !is_other_log(entry.path())
}

/// The files of the store in `dir` and in its default log directory.
/// The first is `CURRENT`, without which the others don't open.
pub fn store_files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = log_files(&dir.join(LOG_DIR))?;
    for entry in entries(dir)? {
        if is_own(&entry) && entry.file_name() != LOG_DIR && !entry.file_type()?.is_dir() {
            files.push(entry.path());
        }
    }
    files.sort_by_key(|file| !file.ends_with(CURRENT));
    Ok(files)
}

/// The files of the Raft log in `dir`.
pub fn log_files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let is_ours = |entry: &DirEntry| log_number(final_name(&entry.file_name()).as_ref()).is_some();
    let ours = entries(dir)?.into_iter().filter(is_ours);
    Ok(ours.map(|entry| entry.path()).collect())
}

/// The name of a file of the Raft log.
pub fn log_name(number: u64) -> String {
    format!("{number:016x}.raft")
}

/// The inverse of [`log_name`].
pub fn log_number(name: &OsStr) -> Option<u64> {
    let name = name.to_str()?;
    let number = u64::from_str_radix(name.get(..16)?, 16).ok()?;
    (name == log_name(number)).then_some(number)
}

/// The entries of `dir`; none if there is no such directory.
pub fn entries(dir: &Path) -> io::Result<Vec<DirEntry>> {
    use io::ErrorKind::{NotADirectory, NotFound};
    match fs::read_dir(dir) {
        Err(error) if matches!(error.kind(), NotFound | NotADirectory) => Ok(Vec::new()),
        entries => entries?.collect(),
    }
}

fn final_name(name: &OsStr) -> &str {
    let name = name.to_str().unwrap_or_default();
    TEMPORARY
        .iter()
        .find_map(|end| name.strip_suffix(end))
        .unwrap_or(name)
}

fn digits<'a>(name: &'a str, before: &str, after: &str) -> Option<&'a str> {
    let digits = name.strip_prefix(before)?.strip_suffix(after)?;
    (!digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit())).then_some(digits)
}
