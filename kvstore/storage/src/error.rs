//! Storage errors.

use kvstore_core::ReadError;

/// The disk failed or contains invalid data. Retrying doesn't help: the member must stop.
#[derive(Debug, Clone, thiserror::Error)]
pub enum StorageError {
    #[error("failed to open {path}: {reason}")]
    Open { path: String, reason: String },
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
    #[error("corrupt log record {index}: {reason}")]
    CorruptLog { index: u64, reason: String },
    #[error("Raft log file {0:016x} is missing")]
    MissingLogFile(u64),
    #[error(
        "the Raft log is missing or incomplete, and acknowledged writes would be lost: {missing}; if the log is on \
         another disk, mount it; if it is gone for good, remove the data directory and let the member join again, or \
         restore a backup"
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
