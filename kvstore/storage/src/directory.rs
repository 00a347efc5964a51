//! The directories of a store, which other users of the machine must not read.

use crate::error::{StorageError, failed_to_open};
use rustix::fs::{FlockOperation, Mode, fcntl_lock, flock};
use rustix::io::Errno;
use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::Path;

/// Creates `path` with mode 0700, or removes the permissions of group and others from an existing directory.
///
/// A directory that belongs to another user, or is shared like `/tmp`, isn't changed.
/// As in etcd, only a warning is logged in that case.
pub fn store_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    let mode = Mode::from_raw_mode(path.metadata()?.mode());
    let private = mode - Mode::RWXG - Mode::RWXO;
    if mode != private && (mode.contains(Mode::SVTX) || rustix::fs::chmod(path, private).is_err()) {
        tracing::warn!(path = %path.display(), "failed to make the directory private; the recommended mode is 0700");
    }
    Ok(())
}

/// Keeps other members out of a data directory. Taking it writes nothing.
pub struct DirectoryLock(File);

impl DirectoryLock {
    /// Locks `path`. RocksDB's own `lock_file` in it is checked too, because some file systems can't lock a
    /// directory, and not every caller opens the database.
    pub fn take(path: &Path, lock_file: &str) -> Result<Self, StorageError> {
        // A file system without such locks gives another error, and leaves the matter to RocksDB.
        let check = |outcome| match outcome {
            Err(Errno::WOULDBLOCK | Errno::ACCESS) => Err(StorageError::InUse(path.to_owned())),
            _ => Ok(()),
        };
        let lock = Self(File::open(path).map_err(failed_to_open(path))?);
        check(flock(&lock.0, FlockOperation::NonBlockingLockExclusive))?;
        if let Ok(file) = File::open(path.join(lock_file)) {
            check(fcntl_lock(file, FlockOperation::NonBlockingLockShared))?;
        }
        Ok(lock)
    }
}

impl Drop for DirectoryLock {
    fn drop(&mut self) {
        // Closing isn't enough while a child process that is being started shares the descriptor.
        let _closed_anyway = flock(&self.0, FlockOperation::Unlock);
    }
}
