//! A snapshot that is in the staging area until it is complete and installed.

use kvstore_storage::{Engine, StagedState, StorageError, SyncStyle};
use std::sync::Arc;
use tokio::sync::OwnedMutexGuard;

/// The data of a snapshot, and the lock on the staging area that holds it.
pub struct ReceivedState {
    pub staged: StagedState,
    stage: OwnedMutexGuard<()>,
}

impl ReceivedState {
    pub fn new(staged: StagedState, stage: OwnedMutexGuard<()>) -> Self {
        Self { staged, stage }
    }

    /// Wraps a state that a test has staged directly.
    #[cfg(test)]
    pub fn from_staged(staged: StagedState) -> Self {
        let stage = Arc::new(tokio::sync::Mutex::new(()));
        Self {
            staged,
            stage: stage.try_lock_owned().expect("nobody else knows of it"),
        }
    }

    /// Replaces the member's state by this snapshot.
    pub fn promote(self) -> Result<UsedStage, StorageError> {
        let engine = self.staged.promote()?;
        Ok(UsedStage {
            engine,
            _stage: self.stage,
        })
    }
}

/// The staging area after a snapshot was installed from it. It then holds the previous state.
pub struct UsedStage {
    engine: Arc<dyn Engine>,
    _stage: OwnedMutexGuard<()>,
}

impl UsedStage {
    /// Frees the space of the previous state in the background, because this may take long.
    pub fn clean(self) {
        let style = self.engine.sync_style();
        let work = move || {
            if let Err(error) = self.engine.clear_stage() {
                tracing::error!(%error, "failed to remove the previous state after installing a snapshot");
            }
        };
        match style {
            SyncStyle::Simulated(_) => work(),
            // This work keeps the database open, so run it as a blocking task, which the runtime
            // waits for at shutdown.
            SyncStyle::Thread => {
                tokio::task::spawn_blocking(work);
            }
        }
    }
}
