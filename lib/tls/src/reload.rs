//! A TLS configuration that is reloaded when its files change.
//!
//! Files are checked before a handshake and read only if one of them has changed. Certificate and key are two
//! files that are replaced one after the other. A certificate and a key that don't match are rejected, and
//! the files are read again after their next change.

use super::{FileChecks, TlsError};
use parking_lot::{Mutex, RwLock};
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

type Build<C> = dyn Fn() -> Result<C, TlsError> + Send + Sync;

/// A TLS configuration, and optionally the files from which it is rebuilt.
pub struct Reloading<C> {
    current: RwLock<Arc<C>>,
    source: Option<Source<C>>,
}

struct Source<C> {
    files: Vec<PathBuf>,
    /// The state of the files when they were last read or rejected.
    seen: Mutex<Vec<Option<Stamp>>>,
    build: Box<Build<C>>,
    checks: FileChecks,
}

/// The metadata that shows whether a file has changed, without reading it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Stamp {
    modified: Option<SystemTime>,
    inode: u64,
    bytes: u64,
}

impl<C: Send + Sync + 'static> Reloading<C> {
    /// A configuration that only changes by [`Reloading::replace`].
    pub fn fixed(config: C) -> Self {
        Self {
            current: RwLock::new(Arc::new(config)),
            source: None,
        }
    }

    /// A configuration that is built from `files`, now and whenever one of them changes.
    pub fn from_files(
        files: Vec<PathBuf>,
        build: impl Fn() -> Result<C, TlsError> + Send + Sync + 'static,
    ) -> Result<Self, TlsError> {
        // The metadata is recorded before the files are read, so that a change in between isn't missed.
        let seen = stamps(&files);
        Ok(Self {
            current: RwLock::new(Arc::new(build()?)),
            source: Some(Source {
                files,
                seen: Mutex::new(seen),
                build: Box::new(build),
                checks: FileChecks::default(),
            }),
        })
    }

    /// Checks the files, and returns the newest valid configuration.
    pub async fn newest(self: &Arc<Self>) -> Arc<C> {
        if let Some(source) = &self.source {
            let this = Arc::clone(self);
            source
                .checks
                .run(Box::new(move || this.reload_if_changed()))
                .await;
        }
        self.current()
    }

    /// The configuration that was loaded last.
    pub fn current(&self) -> Arc<C> {
        Arc::clone(&self.current.read())
    }

    pub fn replace(&self, config: C) {
        *self.current.write() = Arc::new(config);
    }

    fn reload_if_changed(&self) {
        let Some(source) = &self.source else { return };
        let now = stamps(&source.files);
        let mut seen = source.seen.lock();
        if *seen == now {
            return;
        }
        *seen = now;
        match (source.build)() {
            Ok(config) => {
                tracing::info!(files = ?source.files, "reloaded the changed TLS files");
                self.replace(config);
            }
            Err(error) => {
                let error: &dyn std::error::Error = &error;
                tracing::warn!(files = ?source.files, error, "failed to reload the changed TLS files; the old ones stay in use");
            }
        }
    }
}

fn stamps(files: &[PathBuf]) -> Vec<Option<Stamp>> {
    files
        .iter()
        .map(|file| {
            let metadata = std::fs::metadata(file).ok()?;
            Some(Stamp {
                modified: metadata.modified().ok(),
                inode: metadata.ino(),
                bytes: metadata.len(),
            })
        })
        .collect()
}
