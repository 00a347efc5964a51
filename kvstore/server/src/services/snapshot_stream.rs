//! The stream of `Maintenance.Snapshot`: the state at one moment, as a file that etcd's tools can read.
//!
//! One view is read twice: first for the layout of the file, and then while the file is sent. So a snapshot
//! needs no room on the disk, and its memory doesn't grow with the store.
//!
//! Source of the messages: etcd `server/etcdserver/api/v3rpc/maintenance.go`, `Snapshot`.

use crate::applied_state;
use crate::status;
use crate::store::Store;
use bytes::Bytes;
use kvstore_backup::{Export, Origin, STORAGE_VERSION};
use kvstore_storage::SyncStyle;
use proto::etcdserverpb::{ResponseHeader, SnapshotResponse};
use sha2::{Digest as _, Sha256};
use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tonic::Status;

/// Bytes of the state in one message (etcd `snapshotSendBufferSize`).
const BLOB: usize = 32 << 10;
/// The maximum number of messages in each of the two queues; enough to keep a connection busy.
const QUEUE: usize = 16;
/// The maximum number of concurrent snapshots. Each keeps a thread busy, so further ones wait.
const AT_ONCE: usize = 4;
/// Until the file begins, empty messages at this interval keep clients and proxies from giving up.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// How long a client may take nothing. Its view keeps overwritten and compacted data on the disk.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);

type Message = Result<SnapshotResponse, Status>;

/// Creates snapshots for clients.
#[derive(Clone)]
pub struct Snapshots {
    store: Arc<Store>,
    permits: Arc<Semaphore>,
    stop: CancellationToken,
}

impl Snapshots {
    pub fn new(store: Arc<Store>, stop: CancellationToken) -> Self {
        Self {
            store,
            permits: Arc::new(Semaphore::new(AT_ONCE)),
            stop,
        }
    }

    /// Starts a snapshot of the current state, and returns its messages.
    ///
    /// # Errors
    /// `Unavailable` when the member is stopping.
    pub async fn stream(&self) -> Result<mpsc::Receiver<Message>, Status> {
        let permit = tokio::select! {
            biased;
            () = self.stop.cancelled() => return Err(status::stopped()),
            permit = Arc::clone(&self.permits).acquire_owned() => permit.map_err(|_| status::stopped())?,
        };
        let produced = self.start();
        let estimate = self.store.maintenance.in_use().max(1);
        let stop = self.stop.clone();
        let (client, messages) = mpsc::channel(QUEUE);
        support::spawn(async move {
            let relayed = tokio::select! {
                biased;
                () = stop.cancelled() => Err(status::stopped()),
                () = client.closed() => Ok(()),
                relayed = relay(produced, &client, estimate) => relayed,
            };
            drop(permit);
            if let Err(status) = relayed {
                // The client may be gone.
                let _ = client.send(Err(status)).await;
            }
        });
        Ok(messages)
    }

    /// Starts to read the state. That ends when the returned queue is dropped.
    fn start(&self) -> mpsc::Receiver<Message> {
        if let SyncStyle::Simulated(_) = self.store.engine().sync_style() {
            // A simulation has one thread and little data, so the queue takes all messages at once.
            let (queue, produced) = mpsc::channel(Semaphore::MAX_PERMITS);
            produce(&self.store, || true, |message| queue.try_send(message).is_ok());
            return produced;
        }
        let (queue, produced) = mpsc::channel(QUEUE);
        let store = Arc::clone(&self.store);
        // The runtime waits for this thread at shutdown, which matters because it holds the database open.
        tokio::task::spawn_blocking(move || {
            let send = |message| queue.blocking_send(message).is_ok();
            produce(&store, || !queue.is_closed(), send);
        });
        produced
    }
}

/// Passes the `produced` messages to the client. `estimate` stands in for the file's length until that is known.
async fn relay(
    mut produced: mpsc::Receiver<Message>,
    client: &mpsc::Sender<Message>,
    estimate: u64,
) -> Result<(), Status> {
    let send = async |message| {
        let sent = client.send_timeout(Ok(message), IDLE_TIMEOUT).await;
        sent.map_err(|_| Status::aborted("etcdserver: the client has stopped reading the snapshot"))
    };
    let mut next = loop {
        match timeout(KEEPALIVE_INTERVAL, produced.recv()).await {
            Ok(first) => break first,
            Err(_) => send(message(Vec::new(), estimate)).await?,
        }
    };
    while let Some(message) = next {
        send(message?).await?;
        next = produced.recv().await;
    }
    Ok(())
}

/// Passes the file and its checksum to `send`, or an error at any point. `send` returns whether to continue.
fn produce(store: &Store, is_wanted: impl Fn() -> bool, send: impl Fn(Message) -> bool) {
    let begun = Instant::now();
    let view = store.view();
    let sent = || {
        let applied = applied_state::read(&*view).map_err(status::unreadable)?;
        let applied = applied.log_id.unwrap_or_default();
        let origin = Origin {
            index: applied.index,
            term: applied.term,
            members: Vec::new(),
        };
        let export = Export::plan(&*view, &origin, is_wanted).map_err(|error| failed(&error))?;
        let mut blobs = Blobs {
            header: Some(ResponseHeader {
                revision: export.revision().0,
                ..ResponseHeader::default()
            }),
            blob: Vec::with_capacity(BLOB),
            remaining: export.length(),
            digest: Sha256::new(),
            send: &send,
        };
        export.write(&mut blobs).map_err(|error| failed(&error))?;
        blobs.flush().map_err(|error| failed(&error))?;
        let took = begun.elapsed().as_secs_f64();
        store.metrics.state.backend_snapshot.observe(took);
        Ok(message(blobs.digest.finalize().to_vec(), 0))
    };
    send(sent());
}

fn message(blob: Vec<u8>, remaining: u64) -> SnapshotResponse {
    SnapshotResponse {
        header: None,
        remaining_bytes: remaining,
        blob: Bytes::from(blob),
        version: STORAGE_VERSION.to_owned(),
    }
}

fn failed(error: &dyn std::error::Error) -> Status {
    Status::internal(format!("etcdserver: failed to create a snapshot: {error}"))
}

/// Cuts a file into messages.
struct Blobs<'a> {
    /// The first message names the file's revision, for clients that never hold the whole file.
    header: Option<ResponseHeader>,
    blob: Vec<u8>,
    /// The bytes of the file that haven't been sent.
    remaining: u64,
    digest: Sha256,
    send: &'a dyn Fn(Message) -> bool,
}

impl Write for Blobs<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.blob.len() == BLOB {
            self.flush()?;
        }
        let taken = bytes.len().min(BLOB - self.blob.len());
        self.blob.extend_from_slice(&bytes[..taken]);
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        let blob = std::mem::replace(&mut self.blob, Vec::with_capacity(BLOB));
        self.digest.update(&blob);
        self.remaining = self.remaining.saturating_sub(blob.len() as u64);
        let message = SnapshotResponse {
            header: self.header.take(),
            ..message(blob, self.remaining)
        };
        let is_taken = (self.send)(Ok(message));
        is_taken
            .then_some(())
            .ok_or_else(|| io::ErrorKind::BrokenPipe.into())
    }
}

#[cfg(test)]
mod tests {
    use super::{IDLE_TIMEOUT, Instant, KEEPALIVE_INTERVAL, Message, message, mpsc, relay};

    #[tokio::test(start_paused = true)]
    async fn a_client_hears_of_a_slow_first_pass_and_loses_the_view_if_it_stops_reading() {
        let (queue, produced) = mpsc::channel(2);
        let (client, mut messages) = mpsc::channel::<Message>(1);
        let begun = Instant::now();
        let reading = async {
            for _ in 0..3 {
                assert_eq!(messages.recv().await.unwrap().unwrap(), message(Vec::new(), 7));
            }
            assert_eq!(begun.elapsed(), KEEPALIVE_INTERVAL * 3);
            for remaining in [1, 0] {
                queue.send(Ok(message(vec![1], remaining))).await.unwrap();
            }
            queue.closed().await;
        };
        let (relayed, ()) = tokio::join!(relay(produced, &client, 7), reading);
        assert_eq!(relayed.unwrap_err().code(), tonic::Code::Aborted);
        assert_eq!(begun.elapsed(), KEEPALIVE_INTERVAL * 3 + IDLE_TIMEOUT);
    }
}
