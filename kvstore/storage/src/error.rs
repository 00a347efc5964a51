//! Storage errors.

use kvstore_core::ReadError;
use std::path::{Path, PathBuf};

/// What an operator does about a damaged store.
const REMEDY: &str = "put the intact file back; or, if the other members have a quorum, run `trireme kvstore rejoin` with \
                      this member's flags (on a machine from `init` or `join`: `trireme server rejoin`); \
                      or restore a backup";

/// The disk failed or contains invalid data. Retrying doesn't help: the member must stop.
#[derive(Debug, Clone, thiserror::Error)]
pub enum StorageError {
    #[error("failed to open {path}: {reason}")]
    Open { path: String, reason: String },
    #[error("another process uses the store in {0}: stop it first")]
    InUse(PathBuf),
    /// The text names the file.
    #[error("the store is damaged: {0}; {REMEDY}")]
    Damaged(String),
    #[error("failed to {operation}: {reason}")]
    Io { operation: &'static str, reason: String },
    #[error("the store is closed after an earlier failure: {0}")]
    Poisoned(String),
    #[error("{what} has format {found}, this release reads format {expected}")]
    Format {
        what: &'static str,
        found: u32,
        expected: u32,
    },
    #[error("corrupt log record {index}: {reason}; {REMEDY}")]
    CorruptLog { index: u64, reason: String },
    #[error("Raft log file {0:016x}.raft is missing; {REMEDY}")]
    MissingLogFile(u64),
    #[error(
        "the Raft log is missing or incomplete, and acknowledged writes would be lost: {missing}; if the log is on \
         another disk, mount it; otherwise {REMEDY}"
    )]
    LostLog { missing: String },
    #[error(
        "Raft log entries are missing: the state ends at entry {state}, but the log begins after entry {log}"
    )]
    Gap { state: u64, log: u64 },
    #[error("invalid snapshot: {0}")]
    Snapshot(String),
    #[error(transparent)]
    Read(#[from] ReadError),
}

impl From<StorageError> for std::io::Error {
    fn from(error: StorageError) -> Self {
        Self::other(error)
    }
}

pub fn failed_to_open<E: ToString>(path: &Path) -> impl Fn(E) -> StorageError {
    move |reason| StorageError::Open {
        path: path.display().to_string(),
        reason: reason.to_string(),
    }
}
