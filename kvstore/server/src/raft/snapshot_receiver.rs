//! Receives a Raft snapshot and writes it to the engine's staging area as it arrives.
//!
//! There is only one staging area, so one snapshot can arrive at a time. A newer one interrupts an older one
//! that is still arriving, whose sender may be dead. A complete snapshot isn't interrupted: it keeps the
//! staging area until Raft has installed or dropped it.

use crate::received_state::ReceivedState;
use crate::snapshot_room::SnapshotRoom;
use kvstore_storage::{Engine, Packing, StagedState, StateDigest, StorageError, SyncStyle};
use parking_lot::Mutex;
use proto::raftpb::{SnapshotChunk, SnapshotMeta, Vote};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming};

/// A completely received snapshot.
pub struct ReceivedSnapshot {
    pub vote: Option<Vote>,
    pub meta: SnapshotMeta,
    pub state: ReceivedState,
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
    /// `Aborted` if the stream ends early or a newer snapshot arrives; `DataLoss` if the digest
    /// doesn't match; the errors of [`SnapshotRoom::admit`] if there is no room.
    pub async fn receive(
        &self,
        first: SnapshotChunk,
        mut chunks: Streaming<SnapshotChunk>,
        repair: &dyn SnapshotRoom,
    ) -> Result<ReceivedSnapshot, Status> {
        let broken_off = CancellationToken::new();
        {
            let mut arriving = self.arriving.lock();
            std::mem::replace(&mut *arriving, broken_off.clone()).cancel();
        }
        let arrive = async {
            let stage = Arc::clone(&self.stage).lock_owned().await;
            let meta = first
                .meta
                .clone()
                .ok_or_else(|| Status::invalid_argument("the snapshot has no metadata"))?;
            let vote = first.vote;
            let packing = if meta.packed {
                Packing::Packed
            } else {
                Packing::Plain
            };
            let staged =
                StagedState::begin(Arc::clone(&self.engine), packing).map_err(|error| failed(&error))?;
            let mut state = ReceivedState::new(staged, stage);
            let admission = repair.admit(&meta).await?;
            let mut next = Some(first);
            while let Some(chunk) = next {
                repair.check_room(&admission)?;
                let digest = chunk.last.then_some(StateDigest {
                    records: chunk.records_total,
                    checksum: chunk.checksum,
                });
                state = self.add(state, chunk).await?;
                // Check the digest before Raft gets the snapshot, because installing it discards the old
                // state.
                if let Some(sent) = digest {
                    state
                        .staged
                        .check(sent)
                        .map_err(|error| Status::data_loss(error.to_string()))?;
                    return Ok(ReceivedSnapshot { vote, meta, state });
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

    /// Stages a chunk on a blocking thread, because RocksDB delays writes while its compactions
    /// are behind. The thread holds the lock on the staging area, so an interrupted snapshot
    /// can't write into the next one.
    async fn add(&self, mut state: ReceivedState, chunk: SnapshotChunk) -> Result<ReceivedState, Status> {
        let work = move || state.staged.add(chunk).map(|()| state);
        let added = match self.engine.sync_style() {
            SyncStyle::Simulated(_) => work(),
            SyncStyle::Thread => tokio::task::spawn_blocking(work)
                .await
                .map_err(|error| Status::internal(error.to_string()))?,
        };
        added.map_err(|error| failed(&error))
    }
}

pub fn disk_full() -> Status {
    Status::unavailable("the member's disk is full")
}

fn failed(error: &StorageError) -> Status {
    Status::unavailable(format!("failed to stage a snapshot: {error}"))
}
