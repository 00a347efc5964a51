//! How a member opens the store in its data directory: first it verifies, and only then it writes.

use crate::engine::Engine;
use crate::error::StorageError;
use crate::raft_log::RaftLog;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// How much of a store is read before it is opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Depth {
    /// The blocks of a large store are left to [`Engine::scrub`], unless the store has failed before.
    Bounded,
    Whole,
}

/// A database that keeps stores in directories.
pub trait Backend: Send + Sync {
    /// Locks `path`, and checks the files of its store without changing any. The Raft log is in `log`, if that
    /// is given. Also accepts a directory without a store, and makes a missing one.
    /// Returns the contents of an existing store for further checks.
    ///
    /// # Errors
    /// When the store is in use, damaged, or of another format, or its log is somewhere else.
    fn verify(
        &self,
        path: &Path,
        log: Option<&Path>,
        depth: Depth,
    ) -> Result<(Box<dyn VerifiedStore>, Option<StoreContents>), StorageError>;
}

/// A locked data directory that holds a sound store, or no file of one.
pub trait VerifiedStore: Send + Sync {
    /// Opens the store for writing, or creates it if there was none. Drop its [`StoreContents`] first.
    ///
    /// # Errors
    /// When the disk fails, or is full and has no reserve.
    fn open(self: Box<Self>) -> Result<Arc<dyn Engine>, StorageError>;
}

/// A store that is open only for reading.
pub struct StoreContents {
    pub engine: Arc<dyn Engine>,
    /// `None` if the log is still to be converted from format 1.
    pub log: Option<RaftLog>,
    /// The file that lists the state's tables.
    pub manifest: PathBuf,
}

/// The error for a state that is older than its log, as `sign` shows.
pub fn outdated(manifest: &Path, sign: &str) -> StorageError {
    StorageError::Damaged(format!("{} is cut short or outdated: {sign}", manifest.display()))
}

impl StoreContents {
    /// The error for a state that is older than its log, as `sign` shows.
    pub fn outdated(&self, sign: &str) -> StorageError {
        outdated(&self.manifest, sign)
    }
}
