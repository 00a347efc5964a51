//! Reclaims disk space in the background when a client calls `Defragment`, or the disk runs short.

use kvstore_storage::{Engine, StorageError, SyncStyle};
use std::sync::Arc;
use tokio::sync::{Mutex, OwnedMutexGuard, oneshot};
use tokio_util::sync::CancellationToken;

/// Reclaims disk space, with at most one run at a time.
#[derive(Clone)]
pub struct Reclaimer {
    engine: Arc<dyn Engine>,
    turn: Arc<Mutex<()>>,
    cancel: CancellationToken,
}

impl Reclaimer {
    pub fn new(engine: Arc<dyn Engine>, cancel: CancellationToken) -> Self {
        Self {
            engine,
            turn: Arc::default(),
            cancel,
        }
    }

    /// Starts reclaiming in the background, unless that is in progress already.
    /// Returns whether it has started.
    pub fn start(&self) -> bool {
        let Ok(turn) = Arc::clone(&self.turn).try_lock_owned() else {
            return false;
        };
        self.begin(turn, oneshot::channel().0);
        true
    }

    /// Waits for a whole run, because one that is in progress may miss the latest deletions.
    /// Returns `false` if the member stops first.
    pub async fn run(&self) -> bool {
        let (done, outcome) = oneshot::channel();
        self.begin(Arc::clone(&self.turn).lock_owned().await, done);
        matches!(outcome.await, Ok(Ok(()))) && !self.cancel.is_cancelled()
    }

    fn begin(&self, turn: OwnedMutexGuard<()>, done: oneshot::Sender<Result<(), StorageError>>) {
        let engine = Arc::clone(&self.engine);
        let cancel = self.cancel.clone();
        let work = move || {
            // A disk failure also poisons the engine, which stops the member.
            let outcome = engine.reclaim(&mut || !cancel.is_cancelled());
            drop(turn);
            match &outcome {
                Ok(()) => tracing::info!(bytes = engine.size(), "reclaimed disk space"),
                Err(error) => tracing::error!(%error, "failed to reclaim disk space"),
            }
            // Nobody may be waiting.
            let _ = done.send(outcome);
        };
        match self.engine.sync_style() {
            SyncStyle::Simulated(_) => work(),
            SyncStyle::Thread => {
                tokio::task::spawn_blocking(work);
            }
        }
    }
}
