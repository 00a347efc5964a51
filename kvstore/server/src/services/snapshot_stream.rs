//! The stream of `Maintenance.Snapshot`: the state at one moment, as a file that etcd's tools can read.
//!
//! The state is first written to an unnamed file and sent from there, so a slow client holds a
//! file open and not a view of the store. The operating system removes the file when its last
//! handle is closed, however the call ends.
//!
//! Source of the messages: etcd `server/etcdserver/api/v3rpc/maintenance.go`, `Snapshot`.

use crate::applied_state;
use crate::config::DataDir;
use crate::status;
use crate::store::Store;
use bytes::Bytes;
use kvstore_backup::{Origin, STORAGE_VERSION, export};
use kvstore_storage::SyncStyle;
use proto::etcdserverpb::SnapshotResponse;
use sha2::{Digest as _, Sha256};
use std::io::{self, BufWriter, Cursor, Read, Seek, SeekFrom, Write};
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::Status;

/// Bytes of the state in one message (etcd `snapshotSendBufferSize`).
const BLOB: usize = 32 << 10;
/// The maximum number of messages queued for the client; enough to keep a connection busy.
const QUEUE: usize = 16;
/// The maximum number of concurrent snapshots. Each needs a file as large as the state, so further ones wait.
const AT_ONCE: usize = 4;
/// The file is written in pieces of this size.
const WRITE_BYTES: usize = 1 << 20;

type Message = Result<SnapshotResponse, Status>;

/// Creates snapshots for clients.
#[derive(Clone)]
pub struct Snapshots {
    store: Arc<Store>,
    /// The directory for temporary files: the data directory, which has the most space.
    /// `None` in a simulation, which keeps them in memory.
    dir: Option<PathBuf>,
    permits: Arc<Semaphore>,
    stop: CancellationToken,
}

impl Snapshots {
    pub fn new(store: Arc<Store>, data_dir: &DataDir, stop: CancellationToken) -> Self {
        Self {
            store,
            dir: match data_dir {
                DataDir::Directory(path, _) => Some(path.clone()),
                #[cfg(feature = "simulation")]
                DataDir::Simulated(..) => None,
            },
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
        let (sender, receiver) = mpsc::channel(QUEUE);
        match (self.store.engine().sync_style(), &self.dir) {
            (SyncStyle::Thread, Some(dir)) => self.start_blocking(dir.clone(), sender, permit),
            _ => self.start_task(sender, permit),
        }
        Ok(receiver)
    }

    /// Produces the snapshot on a blocking thread, because reading and hashing the state takes long. The
    /// runtime waits for the thread at shutdown, which matters because the thread holds the database open.
    fn start_blocking(&self, dir: PathBuf, sender: mpsc::Sender<Message>, permit: OwnedSemaphorePermit) {
        let store = Arc::clone(&self.store);
        let stop = self.stop.clone();
        tokio::task::spawn_blocking(move || {
            let gone = || stop.is_cancelled() || sender.is_closed();
            let done = tempfile::tempfile_in(dir)
                .map_err(|error| failed(&error))
                .and_then(|file| {
                    produce(&store, file, &gone, |message| {
                        !gone() && sender.blocking_send(Ok(message)).is_ok()
                    })
                });
            if let Err(status) = done {
                // The client may be gone.
                let _ = sender.blocking_send(Err(status));
            }
            drop(permit);
        });
    }

    /// Produces the whole snapshot in memory, for a simulation, which has one thread and little data.
    fn start_task(&self, sender: mpsc::Sender<Message>, permit: OwnedSemaphorePermit) {
        let mut messages = Vec::new();
        let done = produce(&self.store, Cursor::new(Vec::new()), &|| false, |message| {
            messages.push(Ok(message));
            true
        });
        messages.extend(done.err().map(Err));
        support::spawn(async move {
            for message in messages {
                if sender.send(message).await.is_err() {
                    break;
                }
            }
            drop(permit);
        });
    }
}

/// Writes the state to `file`, then sends it. `send` returns whether to continue.
fn produce<F: Read + Write + Seek>(
    store: &Store,
    file: F,
    gone: &dyn Fn() -> bool,
    mut send: impl FnMut(SnapshotResponse) -> bool,
) -> Result<(), Status> {
    let begun = Instant::now();
    let (mut file, total) = {
        let view = store.view();
        let applied = applied_state::read(&*view)
            .map_err(status::unreadable)?
            .log_id
            .unwrap_or_default();
        let origin = Origin {
            index: applied.index,
            term: applied.term,
            members: Vec::new(),
        };
        let out = BufWriter::with_capacity(WRITE_BYTES, WhileWanted { file, gone });
        let (out, total) = export(&*view, &origin, out).map_err(|error| failed(&error))?;
        let out = out.into_inner().map_err(|error| failed(error.error()))?;
        (out.file, total)
    };
    store
        .metrics
        .state
        .backend_snapshot
        .observe(begun.elapsed().as_secs_f64());
    file.seek(SeekFrom::Start(0)).map_err(|error| failed(&error))?;
    let mut digest = Sha256::new();
    let mut remaining = total;
    while remaining > 0 {
        let mut blob = vec![0; BLOB.min(usize::try_from(remaining).unwrap_or(BLOB))];
        file.read_exact(&mut blob).map_err(|error| failed(&error))?;
        digest.update(&blob);
        remaining -= blob.len() as u64;
        if !send(message(blob, remaining)) {
            return Ok(());
        }
    }
    send(message(digest.finalize().to_vec(), 0));
    Ok(())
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

/// A file whose writes fail once the client is gone.
struct WhileWanted<'a, F> {
    file: F,
    gone: &'a dyn Fn() -> bool,
}

impl<F: Write> Write for WhileWanted<'_, F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if (self.gone)() {
            return Err(io::Error::other("the snapshot was cancelled"));
        }
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl<F: Seek> Seek for WhileWanted<'_, F> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.file.seek(to)
    }
}
