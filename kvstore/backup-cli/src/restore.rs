//! Restores a backup into the data directory of a member of a new cluster.
//!
//! Each member of the new cluster restores the same file with the same flags, except for its name.
//! All of them then start with the same state at the same position of a new log.

use disk::sync_parent;
use kvstore_backup::{
    Checked, ChecksumError, Database, FormatError, ImportError, RevisionBump, Target, import, verify,
};
use kvstore_core::{Batch, MemberId, Read, Revision};
use kvstore_server::{BootstrapError, ClusterPeer, bootstrap_restored_cluster};
use kvstore_storage::{
    Engine, StorageError, UNFINISHED_RESTORE, is_store_entry, remove_store, set_store_aside, store_directory,
};
use kvstore_storage_rocksdb::{RocksEngine, RocksOptions};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The directory that ext file systems create in their root.
const LOST_AND_FOUND: &str = "lost+found";

/// Why a restore failed.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error(
        "--mark-compacted required if --bump-revision > 0, and --bump-revision required with --mark-compacted"
    )]
    BumpWithoutMark,
    #[error("--initial-cluster {0:?} is not `name=url,name=url`")]
    InitialCluster(String),
    #[error("--initial-cluster doesn't name this member, {0:?}")]
    NotInCluster(String),
    #[error(
        "--initial-cluster has member {name:?} at {cluster:?}, but --initial-advertise-peer-urls is {advertised:?}"
    )]
    PeerUrls {
        name: String,
        cluster: Vec<String>,
        advertised: Vec<String>,
    },
    #[error("data-dir {0:?} not empty or could not be read")]
    NotEmpty(PathBuf),
    #[error("failed to open {path}: {source}")]
    Open { path: String, source: std::io::Error },
    #[error(transparent)]
    Checksum(#[from] ChecksumError),
    #[error(
        "snapshot missing hash but --skip-hash-check=false: the file is cut short, or a copy from a data directory"
    )]
    NoChecksum,
    #[error("the backup is damaged: {0}")]
    Format(#[from] FormatError),
    #[error("the backup can't be restored: {0}")]
    Import(#[from] ImportError<StorageError>),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Bootstrap(#[from] BootstrapError),
    #[error("failed to create {path}: {source}")]
    Directory { path: String, source: std::io::Error },
}

#[derive(Debug, Clone)]
pub struct RestoreOptions {
    pub file: PathBuf,
    /// The data directory to restore into. It must be empty or not exist.
    pub data_dir: PathBuf,
    pub name: String,
    /// `name=url,…`. A name can occur several times, with one URL each.
    pub initial_cluster: String,
    pub initial_cluster_token: String,
    /// The member's peer URLs in the initial cluster.
    pub peer_urls: Vec<String>,
    pub skip_hash_check: bool,
    pub bump_revision: u64,
    pub mark_compacted: bool,
}

/// The restored member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Restored {
    pub revision: Revision,
    /// The number of events in the history.
    pub events: u64,
    pub leases: u64,
    pub member: MemberId,
}

/// Restores a backup. A member that is started on the directory with the same name, initial cluster and token
/// belongs to a new cluster with the backup's keys, revisions and leases.
///
/// # Errors
/// When the backup is damaged or flags contradict each other. In that case, no directory is left.
pub fn restore(options: &RestoreOptions) -> Result<Restored, RestoreError> {
    if options.mark_compacted != (options.bump_revision > 0) {
        return Err(RestoreError::BumpWithoutMark);
    }
    let peers = parse_initial_cluster(&options.initial_cluster)?;
    check_own_urls(options, &peers)?;
    check_empty(&options.data_dir)?;
    let file = File::open(&options.file).map_err(|source| RestoreError::Open {
        path: options.file.display().to_string(),
        source,
    })?;
    if !options.skip_hash_check && verify(&file)? == Checked::Absent {
        return Err(RestoreError::NoChecksum);
    }
    let database = Database::open(file)?;
    // The checks come first, so that a wrong flag or checksum leaves the data directory untouched.
    let dir = Unfinished::create(&options.data_dir)?;
    let restored = fill(&dir.path, &database, &peers, options)?;
    dir.finish()?;
    Ok(restored)
}

fn fill(
    dir: &Path,
    database: &Database<File>,
    peers: &[ClusterPeer],
    options: &RestoreOptions,
) -> Result<Restored, RestoreError> {
    let target = EngineTarget(Arc::new(RocksEngine::open(dir, RocksOptions::default())?));
    let bump = options
        .mark_compacted
        .then_some(RevisionBump(options.bump_revision));
    let imported = import(database, bump, &target)?;
    let member = bootstrap_restored_cluster(&target.0, &options.initial_cluster_token, peers, &options.name)?;
    // The engine has no write-ahead log, so flush it before the restore is marked as finished.
    target.0.sync()?;
    Ok(Restored {
        revision: imported.revision,
        events: imported.events,
        leases: imported.leases,
        member,
    })
}

/// The engine that receives the backup.
struct EngineTarget(Arc<dyn Engine>);

impl Target for EngineTarget {
    type Error = StorageError;

    fn write(&self, batch: &Batch) -> Result<(), StorageError> {
        self.0.write(batch)
    }

    fn view(&self) -> Box<dyn Read + '_> {
        self.0.view()
    }
}

/// A temporary directory for a restore in progress. It is inside the data directory, because that may be a
/// mount point. The store refuses to open while the temporary directory exists, so a partial restore never
/// looks complete. If the restore doesn't finish, everything that it wrote is removed.
struct Unfinished {
    path: PathBuf,
    target: PathBuf,
    /// Whether this restore created the data directory, which is then removed on failure too.
    made: bool,
    finished: bool,
}

impl Unfinished {
    fn create(target: &Path) -> Result<Self, RestoreError> {
        let made = !target.exists();
        if !made {
            keep_earlier_files(target).map_err(|source| failed(target, source))?;
            clear_unfinished(target).map_err(|source| failed(target, source))?;
        }
        let path = target.join(UNFINISHED_RESTORE);
        for directory in [target, &path] {
            store_directory(directory).map_err(|source| failed(directory, source))?;
        }
        Ok(Self {
            path,
            target: target.to_owned(),
            made,
            finished: false,
        })
    }

    fn finish(mut self) -> Result<(), RestoreError> {
        let moved = || {
            let sync = |dir: &Path| File::open(dir)?.sync_all();
            sync(&self.path)?;
            for entry in std::fs::read_dir(&self.path)? {
                let entry = entry?;
                std::fs::rename(entry.path(), self.target.join(entry.file_name()))?;
            }
            // The moves must be durable before the mark goes, or a crash could leave a partial store without
            // it.
            sync(&self.target)?;
            std::fs::remove_dir(&self.path)?;
            sync(&self.target)?;
            sync_parent(&self.target)
        };
        moved().map_err(|source| failed(&self.target, source))?;
        self.finished = true;
        Ok(())
    }
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        if self.finished {
            return;
        }
        // Cleanup errors are ignored in favour of the restore's error.
        // Whatever remains is still marked as unfinished.
        let _ = clear_unfinished(&self.target);
        if self.made {
            let _ = std::fs::remove_dir(&self.target);
        }
    }
}

/// Sets a store's files aside if they lie beside the mark. An interrupted restore has probably moved them
/// there, but another program may have made a directory with the mark's name.
fn keep_earlier_files(target: &Path) -> std::io::Result<()> {
    let entries = std::fs::read_dir(target)?.collect::<Result<Vec<_>, _>>()?;
    let mut names = entries.iter().map(std::fs::DirEntry::file_name);
    if is_unfinished(target) && names.any(|name| name != UNFINISHED_RESTORE && is_store_entry(&name)) {
        let aside = set_store_aside(target, None).map_err(std::io::Error::other)?;
        eprintln!("moved the files of an earlier store to {}", aside.display());
    }
    Ok(())
}

/// Removes what an interrupted restore has left. The data directory must hold no other store.
fn clear_unfinished(target: &Path) -> std::io::Result<()> {
    if is_unfinished(target) {
        remove_store(target)?;
    }
    Ok(())
}

fn is_unfinished(target: &Path) -> bool {
    let mark = target.join(UNFINISHED_RESTORE).symlink_metadata();
    mark.is_ok_and(|mark| mark.is_dir())
}

fn failed(path: &Path, source: std::io::Error) -> RestoreError {
    RestoreError::Directory {
        path: path.display().to_string(),
        source,
    }
}

/// Checks that the data directory is empty or missing.
/// An unfinished restore and `lost+found` don't count as content.
fn check_empty(dir: &Path) -> Result<(), RestoreError> {
    let free = match std::fs::read_dir(dir) {
        Ok(mut entries) => {
            let is_file = |entry: std::io::Result<std::fs::DirEntry>| {
                !entry.is_ok_and(|entry| entry.file_name() == LOST_AND_FOUND)
            };
            is_unfinished(dir) || !entries.any(is_file)
        }
        Err(error) => error.kind() == std::io::ErrorKind::NotFound,
    };
    if free {
        return Ok(());
    }
    Err(RestoreError::NotEmpty(dir.to_owned()))
}

/// Parses `name=url,…` like etcd's `NewURLsMap` (`client/pkg/types/urlsmap.go`).
fn parse_initial_cluster(text: &str) -> Result<Vec<ClusterPeer>, RestoreError> {
    let mut peers: Vec<ClusterPeer> = Vec::new();
    for part in text.split(',') {
        let (name, url) = part
            .trim()
            .split_once('=')
            .filter(|(name, url)| !name.is_empty() && url.contains("://"))
            .ok_or_else(|| RestoreError::InitialCluster(text.to_owned()))?;
        match peers.iter_mut().find(|peer| peer.name == name) {
            Some(peer) => peer.peer_urls.push(url.to_owned()),
            None => peers.push(ClusterPeer::new(name, url)),
        }
    }
    Ok(peers)
}

fn check_own_urls(options: &RestoreOptions, peers: &[ClusterPeer]) -> Result<(), RestoreError> {
    let me = peers
        .iter()
        .find(|peer| peer.name == options.name)
        .ok_or_else(|| RestoreError::NotInCluster(options.name.clone()))?;
    let mut cluster = me.peer_urls.clone();
    let mut advertised = options.peer_urls.clone();
    cluster.sort_unstable();
    advertised.sort_unstable();
    if cluster == advertised {
        return Ok(());
    }
    Err(RestoreError::PeerUrls {
        name: options.name.clone(),
        cluster,
        advertised,
    })
}
