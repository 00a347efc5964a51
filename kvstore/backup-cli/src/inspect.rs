//! Inspects a backup.

use kvstore_backup::{
    BackupStatus, ChecksumError, Database, FormatError, HashHistoryError, HistoryHash, StatusError,
    hash_history, status, verify,
};
use kvstore_core::Revision;
use std::fs::File;
use std::path::Path;

/// Why a backup can't be inspected.
#[derive(Debug, thiserror::Error)]
pub enum InspectError {
    #[error("failed to open {path}: {source}")]
    Open { path: String, source: std::io::Error },
    #[error("snapshot file integrity check failed: {0}")]
    Checksum(#[from] ChecksumError),
    #[error("snapshot file integrity check failed: {0}")]
    Format(#[from] FormatError),
    #[error("snapshot file integrity check failed: {0}")]
    Status(#[from] StatusError),
    #[error(transparent)]
    Hash(#[from] HashHistoryError),
}

/// Summarizes a backup. Verifies the checksum if there is one.
///
/// # Errors
/// When the file is damaged or isn't a backup.
pub fn snapshot_status(path: &Path) -> Result<BackupStatus, InspectError> {
    Ok(status(&open(path)?)?)
}

/// The hash of the history up to `revision`; 0 is the newest.
///
/// # Errors
/// When the file is damaged or isn't a backup, or doesn't contain the revision.
pub fn history_hash(path: &Path, revision: Revision) -> Result<HistoryHash, InspectError> {
    Ok(hash_history(&open(path)?, revision)?)
}

fn open(path: &Path) -> Result<Database<File>, InspectError> {
    let file = File::open(path).map_err(|source| InspectError::Open {
        path: path.display().to_string(),
        source,
    })?;
    // A missing checksum is accepted, because a database file copied from a data directory has none.
    verify(&file)?;
    Ok(Database::open(file)?)
}
