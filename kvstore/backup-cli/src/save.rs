//! Saves a backup from a member: to `FILE.part`, checked and synced, then renamed
//! (etcd `client/v3/snapshot/v3_snapshot.go`).

use crate::client::Client;
use crate::repeat::repeat_read;
use kvstore_core::Revision;
use proto::etcdserverpb::{SnapshotRequest, SnapshotResponse};
use sha2::{Digest as _, Sha256};
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use tonic::{Status, Streaming};

/// The size of the SHA-256 that the last message of the stream contains.
const CHECKSUM_BYTES: usize = 32;

/// Why a backup was not saved.
#[derive(Debug, thiserror::Error)]
pub enum SaveError {
    #[error("the member refused to send a snapshot: {}", .0.message())]
    Rejected(Status),
    #[error("the snapshot stream was interrupted: {}", .0.message())]
    Broken(Status),
    #[error("the snapshot stream ended {0} bytes early")]
    Short(u64),
    #[error("the snapshot stream ended without a checksum")]
    NoChecksum,
    #[error("the checksum does not match: the backup was damaged in transit")]
    Damaged,
    #[error("failed to write {path}: {source}")]
    File { path: String, source: std::io::Error },
}

#[derive(Debug, Clone)]
pub struct SaveOptions {
    pub file: PathBuf,
}

/// A saved backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Saved {
    /// The size of the file.
    pub bytes: u64,
    /// The storage version reported by the member; empty before etcd 3.6.
    pub version: String,
}

/// Saves a backup of the member that `client` is connected to.
///
/// # Errors
/// When the request is rejected or the file can't be written.
/// In that case, no new file is left, and an existing one is unchanged.
pub async fn save(client: Client, options: &SaveOptions) -> Result<Saved, SaveError> {
    let part = Part::create(&options.file)?;
    let saved = save_into(client, &part.file, &part.path).await?;
    part.finish(&options.file)?;
    Ok(saved)
}

/// Like [`save`], but writes to an open file and doesn't sync it. `path` is only used in error messages.
///
/// # Errors
/// When the request is rejected or the file can't be written. The file is incomplete then.
pub async fn save_into(client: Client, file: &File, path: &Path) -> Result<Saved, SaveError> {
    SnapshotStream::open(client).await?.copy_to(file, path).await
}

/// A snapshot that a member has begun to send.
pub struct SnapshotStream {
    first: SnapshotResponse,
    rest: Streaming<SnapshotResponse>,
}

impl SnapshotStream {
    /// Asks for a snapshot, and waits for its first bytes.
    ///
    /// # Errors
    /// When the request is rejected or the stream ends.
    pub async fn open(client: Client) -> Result<Self, SaveError> {
        let response = repeat_read(move || {
            let mut client = client.clone();
            async move { client.snapshot(SnapshotRequest {}).await }
        })
        .await;
        let mut rest = response.map_err(SaveError::Rejected)?.into_inner();
        // A member sends empty messages while it prepares a large snapshot.
        while let Some(first) = rest.message().await.map_err(SaveError::Broken)? {
            if !first.blob.is_empty() {
                return Ok(Self { first, rest });
            }
        }
        Err(SaveError::NoChecksum)
    }

    /// The length that the member has announced for the file, with its checksum.
    pub fn length(&self) -> u64 {
        let known = self.first.blob.len() + CHECKSUM_BYTES;
        self.first.remaining_bytes.saturating_add(known as u64)
    }

    /// The newest revision with an event, if the member has announced it.
    pub fn revision(&self) -> Option<Revision> {
        self.first.header.as_ref().map(|header| Revision(header.revision))
    }

    /// Writes the file to `out`, and checks it meanwhile. `path` is only used in error messages.
    ///
    /// # Errors
    /// When the stream is incomplete or damaged, or `out` can't be written.
    pub async fn copy_to(mut self, mut out: impl Write, path: &Path) -> Result<Saved, SaveError> {
        let mut bytes = 0;
        let mut write = |blob: &[u8]| {
            bytes += blob.len() as u64;
            out.write_all(blob).map_err(|source| failed(path, source))
        };
        let mut digest = Sha256::new();
        // Hold back the newest message, because it is the checksum if the stream ends after it.
        let mut last = self.first;
        while let Some(message) = self.rest.message().await.map_err(SaveError::Broken)? {
            digest.update(&last.blob);
            write(&last.blob)?;
            last = message;
        }
        if last.remaining_bytes > 0 {
            return Err(SaveError::Short(last.remaining_bytes));
        }
        if last.blob.len() != CHECKSUM_BYTES {
            return Err(SaveError::NoChecksum);
        }
        if digest.finalize()[..] != last.blob[..] {
            return Err(SaveError::Damaged);
        }
        write(&last.blob)?;
        Ok(Saved {
            bytes,
            version: last.version,
        })
    }
}

/// The unfinished file, removed unless it is completed.
struct Part {
    path: PathBuf,
    file: File,
}

impl Part {
    fn create(target: &Path) -> Result<Self, SaveError> {
        // The rename would replace a device or a pipe, such as /dev/stdout.
        if target.metadata().is_ok_and(|found| !found.is_file()) {
            return Err(failed(target, std::io::Error::other("it isn't a regular file")));
        }
        let mut path = target.as_os_str().to_owned();
        path.push(".part");
        let path = PathBuf::from(path);
        // Remove a leftover file, which would keep its old mode. If that fails, so does the creation below.
        let _absent = std::fs::remove_file(&path);
        // Only the owner may read the file, because a backup contains all secrets of the cluster.
        let opened = File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&path);
        match opened {
            Ok(file) => Ok(Self { path, file }),
            Err(source) => Err(failed(&path, source)),
        }
    }

    fn finish(&self, target: &Path) -> Result<(), SaveError> {
        // Sync before the rename, or a crash could replace the previous backup with an incomplete one.
        self.file.sync_all().map_err(|source| failed(target, source))?;
        if !self.is_in_place() {
            return Err(failed(
                target,
                std::io::Error::other("another command is saving to it"),
            ));
        }
        disk::rename(&self.path, target).map_err(|source| failed(target, source))
    }

    /// Whether the path still names this file, and not the unfinished one of a later command.
    fn is_in_place(&self) -> bool {
        matches!((self.path.symlink_metadata(), self.file.metadata()), (Ok(named), Ok(own)) if named.ino() == own.ino())
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        if self.is_in_place() {
            // The next save removes a leftover.
            let _ = std::fs::remove_file(&self.path);
        }
    }
}

fn failed(path: &Path, source: std::io::Error) -> SaveError {
    SaveError::File {
        path: path.display().to_string(),
        source,
    }
}
