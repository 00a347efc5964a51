//! Receives a Raft snapshot and writes it to the engine's staging area as it arrives.
//!
//! There is only one staging area, so one snapshot can arrive at a time. A newer one interrupts an older one that is
//! still arriving, whose sender may be dead. A complete snapshot isn't interrupted: it keeps the staging area until
//! Raft has installed or dropped it.

use kvstore_storage::{Engine, StagedState, StateDigest, StorageError, SyncStyle};
use proto::raftpb::{SnapshotChunk, SnapshotMeta, Vote};
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::OwnedMutexGuard;
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming};

/// A completely received snapshot.
pub struct ReceivedSnapshot {
    pub vote: Option<Vote>,
    pub meta: SnapshotMeta,
    pub state: ReceivedState,
}

/// The data of a complete snapshot, and the lock on the staging area that holds it.
pub struct ReceivedState {
    staged: StagedState,
    stage: OwnedMutexGuard<()>,
}

impl ReceivedState {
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
    ///
    /// # Errors
    /// When the disk fails.
    pub fn promote(self) -> Result<UsedStage, StorageError> {
        let engine = self.staged.promote()?;
        Ok(UsedStage {
            engine,
            _stage: self.stage,
        })
    }
}

/// The staging area after a promotion, when it holds the previous state.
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
            // A blocking task is used because the runtime waits for it at shutdown, and it holds the database open.
            SyncStyle::Thread => {
                tokio::task::spawn_blocking(work);
            }
        }
    }
}

/// Receives snapshots.
pub struct SnapshotReceiver {
    engine: Arc<dyn Engine>,
    stage: Arc<tokio::sync::Mutex<()>>,
    /// Cancels the snapshot that is currently arriving.
    arriving: Mutex<CancellationToken>,
}

impl SnapshotReceiver {
    pub fn new(engine: Arc<dyn Engine>) -> Self {
        Self {
            engine,
            stage: Arc::default(),
            arriving: Mutex::default(),
        }
    }

    /// Receives a whole snapshot. `first` is its first message.
    ///
    /// # Errors
    /// `Aborted` if the stream ends early or a newer snapshot arrives; `DataLoss` if the digest doesn't match.
    pub async fn receive(
        &self,
        first: SnapshotChunk,
        mut chunks: Streaming<SnapshotChunk>,
    ) -> Result<ReceivedSnapshot, Status> {
        let broken_off = CancellationToken::new();
        {
            let mut arriving = self.arriving.lock().unwrap_or_else(PoisonError::into_inner);
            std::mem::replace(&mut *arriving, broken_off.clone()).cancel();
        }
        let arrive = async {
            let stage = Arc::clone(&self.stage).lock_owned().await;
            let meta = first
                .meta
                .clone()
                .ok_or_else(|| Status::invalid_argument("the snapshot has no metadata"))?;
            let vote = first.vote;
            let mut staged = StagedState::begin(Arc::clone(&self.engine)).map_err(|error| failed(&error))?;
            let mut next = Some(first);
            while let Some(chunk) = next {
                staged.add(chunk.records).map_err(|error| failed(&error))?;
                if chunk.last {
                    let sent = StateDigest {
                        records: chunk.records_total,
                        checksum: chunk.checksum,
                    };
                    staged
                        .check(sent)
                        .map_err(|error| Status::data_loss(error.to_string()))?;
                    return Ok(ReceivedSnapshot {
                        vote,
                        meta,
                        state: ReceivedState { staged, stage },
                    });
                }
                next = chunks.message().await?;
            }
            Err(Status::aborted("the snapshot ended early"))
        };
        tokio::select! {
            biased;
            () = broken_off.cancelled() => Err(Status::aborted("the snapshot was superseded by a newer one")),
            received = arrive => received,
        }
    }
}

fn failed(error: &StorageError) -> Status {
    Status::unavailable(format!("failed to stage a snapshot: {error}"))
}
