//! Copies a backup into another file, with changed keys and values.

use bytes::Bytes;
use kvstore_backup::{ChecksumError, Database, FormatError, RevisionBump, digest_of, verify};
use std::fs::File;
use std::io::BufWriter;
use std::os::unix::fs::FileExt as _;

/// Why a backup can't be copied.
#[derive(Debug, thiserror::Error)]
pub enum RewriteError {
    #[error(transparent)]
    Checksum(#[from] ChecksumError),
    #[error(transparent)]
    Format(#[from] FormatError),
    #[error(transparent)]
    Copy(#[from] kvstore_backup::RewriteError),
    #[error("failed to write the copy")]
    Write(#[from] std::io::Error),
}

/// Writes a complete backup to the empty file `to`, which must be open for reading and writing. See
/// [`kvstore_backup::rewrite`] for what it contains.
///
/// # Errors
/// When `from` is damaged, or `to` can't be written. A missing checksum is accepted, because a database file from a
/// data directory has none.
pub fn rewrite(
    from: File,
    to: &File,
    bump: u64,
    change: impl FnMut(Bytes, Bytes) -> Option<(Bytes, Bytes)>,
) -> Result<(), RewriteError> {
    verify(&from)?;
    let (_, length) = kvstore_backup::rewrite(
        &Database::open(from)?,
        RevisionBump(bump),
        BufWriter::new(to),
        change,
    )?;
    Ok(to.write_all_at(&digest_of(to, length)?, length)?)
}
