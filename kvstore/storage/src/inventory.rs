//! Tells the files of a store, of any release, from other files in its directories.

use std::ffi::OsStr;
use std::fs::{self, DirEntry};
use std::io;
use std::path::{Path, PathBuf};

/// A directory with this name inside the data directory marks an unfinished restore.
pub const UNFINISHED_RESTORE: &str = ".restoring";
/// This file exists while a store is being created.
pub const UNFINISHED_CREATION: &str = ".creating";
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
/// A file that is renamed when it is complete, in the data directory or in that of the log.
pub const DRAFT: &str = "RAFT-LOG.new";
/// The file that holds space for the time when the disk is full.
pub const RESERVE: &str = "RESERVE";

const NAMES: [&str; 11] = [
    UNFINISHED_RESTORE,
    UNFINISHED_CREATION,
    LOG_DIR,
    CURRENT,
    LOCK,
    LOG_NEWEST,
    LOG_END,
    DRAFT,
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

/// Whether a store gives this name to an entry of its data directory.
pub fn is_store_entry(name: &OsStr) -> bool {
    let name = name.to_str().unwrap_or_default();
    let is_numbered = |form| digits(name, form).is_some_and(|digits| digits.len() >= 6);
    NAMES.contains(&name) || NUMBERED.into_iter().any(is_numbered)
}

/// Whether `dir` has any file of a store, which may be damaged. A directory that can't be read may have one. An
/// interrupted creation doesn't count.
pub fn holds_store(dir: &Path) -> bool {
    let Ok(files) = store_files(dir) else {
        return true;
    };
    if dir.join(UNFINISHED_CREATION).exists() {
        let has_data = |file: &PathBuf| file.extension().is_some_and(|end| end == "sst" || end == "raft");
        return files.iter().any(has_data);
    }
    !files.is_empty() || dir.join(UNFINISHED_RESTORE).exists()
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

/// The files of the store in `dir` and in its default log directory. The first is `CURRENT`, without which the others
/// don't open.
pub fn store_files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = log_files(&dir.join(LOG_DIR))?;
    for entry in entries(dir)? {
        let name = entry.file_name();
        if is_store_entry(&name) && name != LOG_DIR && !entry.file_type()?.is_dir() {
            files.push(entry.path());
        }
    }
    files.sort_by_key(|file| !file.ends_with(CURRENT));
    Ok(files)
}

/// The files of the Raft log in `dir`.
pub fn log_files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let is_ours = |entry: &DirEntry| entry.file_name() == DRAFT || log_number(&entry.file_name()).is_some();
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

fn digits<'a>(name: &'a str, (before, after): (&str, &str)) -> Option<&'a str> {
    let digits = name.strip_prefix(before)?.strip_suffix(after)?;
    (!digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit())).then_some(digits)
}
