//! Group commit: everyone who waits while the log is being synced shares the next sync.
//! So do the periodic writes of one [tick](support::ticks).

use super::types::TypeConfig;
use crate::election::Contact;
use crate::metrics::StateMetrics;
use kvstore_storage::{RaftLog, StorageError, SyncStyle};
use openraft::storage::IOFlushed;
use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;
use support::WallClock;
use support::ticks::Gathering;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

/// The maximum number of changes that wait for a sync.
/// The limit is never reached, because openraft's own queue is smaller.
const QUEUE: usize = 4096;

/// How often a simulated disk is asked whether it still hangs.
pub(super) const HANG_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A waiter that is notified when its change to the log is durable.
enum Waiting {
    Raft(IOFlushed<TypeConfig>),
    Task(oneshot::Sender<io::Result<()>>),
}

/// Writes and syncs the log, on a separate thread if the disk is real and not simulated.
#[derive(Clone)]
pub struct SyncQueue {
    shared: Arc<Shared>,
}

struct Shared {
    /// `None` once the last handle is dropped.
    sender: Option<mpsc::Sender<Waiting>>,
    thread: Option<JoinHandle<()>>,
}

impl Drop for Shared {
    /// Joins the sync thread, so that the log isn't reopened while it is being written.
    /// This takes at most one sync.
    fn drop(&mut self) {
        drop(self.sender.take());
        if let Some(thread) = self.thread.take()
            && thread.thread().id() != std::thread::current().id()
        {
            // The result can be ignored: a panic has been reported already.
            let _ended = thread.join();
        }
    }
}

impl SyncQueue {
    /// Starts the task that syncs the log. It runs until all handles are dropped. `metrics` records how long
    /// each write and each sync took. Their combined duration is reported to `contact`, which derives
    /// election timeouts from it.
    pub fn start(
        log: RaftLog,
        style: impl Fn() -> SyncStyle + Send + 'static,
        metrics: &StateMetrics,
        contact: Arc<Contact>,
        clock: Arc<dyn WallClock>,
    ) -> io::Result<Self> {
        let writes = metrics.wal_write.clone();
        let durations = metrics.wal_fsync.clone();
        let (sender, mut receiver) = mpsc::channel(QUEUE);
        let write = move |log: &RaftLog| {
            let begun = Instant::now();
            let written = log.write();
            writes.observe(begun.elapsed().as_secs_f64());
            written
        };
        let mut gathering = Gathering::default();
        let mut delay = move || Some(gathering.delay(clock.now())).filter(|delay| !delay.is_zero());
        let thread = match style() {
            SyncStyle::Thread => Some(std::thread::Builder::new().name("raft-log".to_owned()).spawn(
                move || {
                    let mut waiting = Vec::new();
                    while receiver.blocking_recv_many(&mut waiting, QUEUE) > 0 {
                        if let Some(delay) = delay() {
                            #[expect(clippy::disallowed_methods, reason = "this thread has no runtime")]
                            std::thread::sleep(delay);
                            waiting.extend(std::iter::from_fn(|| receiver.try_recv().ok()));
                        }
                        contact.begin_sync();
                        let written = write(&log);
                        let begun = Instant::now();
                        complete(written.and_then(|()| log.sync()), &mut waiting);
                        durations.observe(begun.elapsed().as_secs_f64());
                        contact.end_sync();
                    }
                },
            )?),
            SyncStyle::Simulated(_) => {
                tokio::spawn(async move {
                    let mut waiting = Vec::new();
                    while receiver.recv_many(&mut waiting, QUEUE).await > 0 {
                        if let Some(delay) = delay() {
                            tokio::time::sleep(delay).await;
                            waiting.extend(std::iter::from_fn(|| receiver.try_recv().ok()));
                        }
                        contact.begin_sync();
                        let written = write(&log);
                        let begun = Instant::now();
                        while style() == SyncStyle::HANGING {
                            tokio::time::sleep(HANG_POLL_INTERVAL).await;
                        }
                        // Read the latency every time, because a simulated disk may become slower.
                        if let SyncStyle::Simulated(latency) = style() {
                            tokio::time::sleep(latency).await;
                        }
                        complete(written.and_then(|()| log.sync()), &mut waiting);
                        durations.observe(begun.elapsed().as_secs_f64());
                        contact.end_sync();
                    }
                });
                None
            }
        };
        let shared = Shared {
            sender: Some(sender),
            thread,
        };
        Ok(Self {
            shared: Arc::new(shared),
        })
    }

    /// Completes `flushed` when all changes so far are durable.
    pub async fn push(&self, flushed: IOFlushed<TypeConfig>) -> io::Result<()> {
        self.send(Waiting::Raft(flushed)).await
    }

    /// Returns when all changes so far are durable.
    pub async fn wait(&self) -> io::Result<()> {
        let (sender, receiver) = oneshot::channel();
        self.send(Waiting::Task(sender)).await?;
        receiver.await.map_err(|_| stopped())?
    }

    async fn send(&self, waiting: Waiting) -> io::Result<()> {
        let sender = self.shared.sender.as_ref().ok_or_else(stopped)?;
        sender.send(waiting).await.map_err(|_| stopped())
    }
}

fn stopped() -> io::Error {
    io::Error::other("the Raft log's sync thread has stopped")
}

/// Reports the result of a sync to all waiters. The sync covers their changes, because they made
/// them before they queued.
fn complete(outcome: Result<(), StorageError>, waiting: &mut Vec<Waiting>) {
    for waiting in waiting.drain(..) {
        let outcome = outcome.clone().map_err(Into::into);
        match waiting {
            Waiting::Raft(flushed) => flushed.io_completed(outcome),
            // The receiver may be gone.
            Waiting::Task(sender) => drop(sender.send(outcome)),
        }
    }
}
