//! Saves a backup from a member: to `FILE.part`, checked and synced, then renamed
//! (etcd `client/v3/snapshot/v3_snapshot.go`).

use crate::client::Client;
use crate::repeat::repeat_read;
use proto::etcdserverpb::SnapshotRequest;
use sha2::{Digest as _, Sha256};
use std::fs::File;
use std::io::Write as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use tonic::Status;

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
pub async fn save_into(client: Client, mut file: &File, path: &Path) -> Result<Saved, SaveError> {
    let mut write = |bytes: &[u8]| match file.write_all(bytes) {
        Ok(()) => Ok(bytes.len() as u64),
        Err(source) => Err(failed(path, source)),
    };
    let response = repeat_read(move || {
        let mut client = client.clone();
        async move { client.snapshot(SnapshotRequest {}).await }
    })
    .await;
    let mut messages = response.map_err(SaveError::Rejected)?.into_inner();
    let mut digest = Sha256::new();
    // Hold back the newest message, because it is the checksum if the stream ends after it.
    let mut last: Option<(Vec<u8>, u64)> = None;
    let mut saved = Saved {
        bytes: 0,
        version: String::new(),
    };
    while let Some(message) = messages.message().await.map_err(SaveError::Broken)? {
        saved.version = message.version;
        if let Some((blob, _)) = last.replace((message.blob.to_vec(), message.remaining_bytes)) {
            digest.update(&blob);
            saved.bytes += write(&blob)?;
        }
    }
    let (checksum, remaining) = last.ok_or(SaveError::NoChecksum)?;
    if remaining > 0 {
        return Err(SaveError::Short(remaining));
    }
    if checksum.len() != CHECKSUM_BYTES {
        return Err(SaveError::NoChecksum);
    }
    if digest.finalize()[..] != checksum[..] {
        return Err(SaveError::Damaged);
    }
    saved.bytes += write(&checksum)?;
    Ok(saved)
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
