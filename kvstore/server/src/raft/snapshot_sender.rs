//! Sends a Raft snapshot, read from a single view of the state.

use super::transfer_timeout::TransferTimeout;
use crate::applied_state;
use crate::peers::{CallError, Link};
use crate::store::Store;
use futures::StreamExt as _;
use kvstore_core::FORMAT;
use kvstore_storage::{Packing, StateDigest, StorageError, SyncStyle, each_state_chunk};
use prost::Message as _;
use proto::raftpb::{SnapshotChunk, SnapshotMeta, SnapshotOfferRequest, SnapshotResponse};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Code;

/// The maximum number of chunks queued for the network; each is about a mebibyte.
const QUEUE: usize = 2;

/// The maximum number of bytes in flight: HTTP/2's window and one chunk.
const IN_TRANSIT: usize = 5 << 20;
/// The minimum time that the receiver gets to make the snapshot durable.
const MIN_INSTALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause after a member has refused a snapshot for lack of room.
const REFUSAL_PAUSE: Duration = Duration::from_secs(5);

/// Sends a snapshot of the current state. There is no overall timeout, as long as the connection keeps
/// accepting chunks.
///
/// # Errors
/// When the receiver rejects the snapshot, or there is no progress.
pub async fn send_snapshot(
    link: &Link,
    timeouts: &mut TransferTimeout,
    store: Arc<Store>,
    first: SnapshotChunk,
) -> Result<SnapshotResponse, CallError> {
    if accepts_packed(link, timeouts).await? {
        match transfer(link, timeouts, Arc::clone(&store), first.clone(), Packing::Packed).await {
            // The live keys don't follow from the history, so the receiver must get both.
            Err(CallError::Failed(status)) if status.code() == Code::DataLoss => {
                tracing::warn!(%status, "failed to send a packed snapshot; sending a plain one");
            }
            outcome => return outcome,
        }
    }
    transfer(link, timeouts, store, first, Packing::Plain).await
}

/// Asks the receiver. This also saves reading the state for a member that is down.
async fn accepts_packed(link: &Link, timeouts: &TransferTimeout) -> Result<bool, CallError> {
    let mut client = link.raft();
    let offer = client.snapshot_offer(SnapshotOfferRequest {});
    Ok(link.call(timeouts.for_request(), offer).await?.packed)
}

async fn transfer(
    link: &Link,
    timeouts: &mut TransferTimeout,
    store: Arc<Store>,
    first: SnapshotChunk,
    packing: Packing,
) -> Result<SnapshotResponse, CallError> {
    let (taken, mut progress) = watch::channel(0_usize);
    let chunks = snapshot_chunks(store, first, packing).inspect(move |chunk| {
        taken.send_modify(|bytes| *bytes = bytes.saturating_add(chunk.encoded_len()));
    });
    let mut client = link.raft();
    let mut call = std::pin::pin!(client.snapshot(chunks));
    loop {
        let allowed = MIN_INSTALL_TIMEOUT + timeouts.for_data(IN_TRANSIT.min(*progress.borrow_and_update()));
        tokio::select! {
            biased;
            response = &mut call => {
                if let Err(status) = &response
                    && status.code() == Code::ResourceExhausted
                {
                    log_limit::warn!(error = status.message(), "failed to send a snapshot");
                    tokio::time::sleep(REFUSAL_PAUSE).await;
                }
                return Ok(link.ended(response)?.into_inner());
            }
            Ok(()) = progress.changed() => {}
            () = tokio::time::sleep(allowed) => {
                timeouts.ran_out();
                return Err(link.timed_out(allowed));
            }
        }
    }
}

/// The messages of a snapshot of the current state, which is at least as new as openraft requires.
///
/// A view of the state is held until all messages are sent.
/// This doesn't block writers, but the data that they overwrite stays on disk until then.
fn snapshot_chunks(
    store: Arc<Store>,
    first: SnapshotChunk,
    packing: Packing,
) -> ReceiverStream<SnapshotChunk> {
    if let SyncStyle::Simulated(_) = store.engine().sync_style() {
        // A simulation has one thread and little data, so read all chunks at once.
        let mut chunks = Vec::new();
        let done = read(&store, first, packing, |chunk| {
            chunks.push(chunk);
            true
        });
        report(done);
        let (sender, receiver) = mpsc::channel(chunks.len().max(1));
        for chunk in chunks {
            // This can't fail: the channel has room for all chunks.
            let _ = sender.try_send(chunk);
        }
        return ReceiverStream::new(receiver);
    }
    let (sender, receiver) = mpsc::channel(QUEUE);
    let span = tracing::Span::current();
    // This work keeps the database open, so run it as a blocking task, which the runtime waits
    // for at shutdown.
    tokio::task::spawn_blocking(move || {
        let _entered = span.enter();
        report(read(&store, first, packing, |chunk| {
            sender.blocking_send(chunk).is_ok()
        }));
    });
    ReceiverStream::new(receiver)
}

/// Estimates what the state will take on the receiver's disk. The files here may hold much that is deleted,
/// but a state has no version more than twice.
fn size_on_disk(store: &Store) -> u64 {
    store
        .engine()
        .size()
        .min(store.maintenance.in_use().saturating_mul(5) / 2)
}

/// Logs a read error. The stream then ends early, so the receiver discards the snapshot.
fn report(done: Result<(), Stopped>) {
    if let Err(Stopped::Failed(error)) = done {
        tracing::error!(%error, "failed to read the state for a snapshot");
    }
}

enum Stopped {
    /// The receiver is gone.
    Gone,
    Failed(StorageError),
}

impl From<kvstore_core::ReadError> for Stopped {
    fn from(error: kvstore_core::ReadError) -> Self {
        Self::Failed(error.into())
    }
}

fn read(
    store: &Store,
    first: SnapshotChunk,
    packing: Packing,
    mut send: impl FnMut(SnapshotChunk) -> bool,
) -> Result<(), Stopped> {
    let begun = Instant::now();
    let view = store.view();
    let applied = applied_state::read(&*view)?;
    let mut send = |chunk| if send(chunk) { Ok(()) } else { Err(Stopped::Gone) };
    send(SnapshotChunk {
        meta: Some(SnapshotMeta {
            last_log: applied.log_id,
            membership: applied.membership,
            id: String::new(),
            format: FORMAT.into(),
            packed: packing == Packing::Packed,
            size: size_on_disk(store),
        }),
        ..first
    })?;
    let StateDigest { records, checksum } = each_state_chunk(&*view, packing, &mut send)?;
    store
        .metrics
        .state
        .backend_snapshot
        .observe(begun.elapsed().as_secs_f64());
    send(SnapshotChunk {
        last: true,
        records_total: records,
        checksum,
        ..SnapshotChunk::default()
    })
}
