//! Copies a backup into another file, with changed keys and values, or with later events.

use bytes::Bytes;
use kvstore_backup::{ChecksumError, Database, FormatError, RevisionBump, digest_of, verify};
use proto::mvccpb::Event;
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
    #[error(transparent)]
    Extend(#[from] kvstore_backup::ExtendError),
    #[error("failed to write the copy")]
    Write(#[from] std::io::Error),
}

/// Writes a complete backup to the empty file `to`, which must be open for reading and writing. See
/// [`kvstore_backup::rewrite`] for what it contains.
///
/// # Errors
/// When `from` is damaged, or `to` can't be written.
/// A missing checksum is accepted, because a database file from a data directory has none.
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

/// Like [`rewrite`], but keeps everything and appends `events`. See [`kvstore_backup::extend`].
///
/// # Errors
/// When `from` is damaged, `to` can't be written, or the events don't continue `from` without a gap.
pub fn extend(
    from: File,
    to: &File,
    events: &mut dyn Iterator<Item = std::io::Result<Event>>,
    lease_ttl: i64,
) -> Result<(), RewriteError> {
    verify(&from)?;
    let (_, length) = kvstore_backup::extend(&Database::open(from)?, events, lease_ttl, BufWriter::new(to))?;
    Ok(to.write_all_at(&digest_of(to, length)?, length)?)
}
