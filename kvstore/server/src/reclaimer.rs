//! Reclaims disk space in the background when a client calls `Defragment`, or the disk runs short.

use kvstore_storage::{Engine, SyncStyle};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio_util::sync::CancellationToken;

/// Reclaims disk space, with at most one run at a time.
#[derive(Clone)]
pub struct Reclaimer {
    engine: Arc<dyn Engine>,
    busy: Arc<AtomicBool>,
    cancel: CancellationToken,
}

impl Reclaimer {
    pub fn new(engine: Arc<dyn Engine>, cancel: CancellationToken) -> Self {
        Self {
            engine,
            busy: Arc::default(),
            cancel,
        }
    }

    /// Starts reclaiming in the background, unless that is in progress already. Returns whether it has started.
    pub fn start(&self) -> bool {
        if self.busy.swap(true, Ordering::AcqRel) {
            return false;
        }
        let Self { engine, busy, cancel } = self.clone();
        let work = move || {
            // A disk failure also poisons the engine, which stops the member.
            let outcome = engine.reclaim(&mut || !cancel.is_cancelled());
            busy.store(false, Ordering::Release);
            match outcome {
                Ok(()) => tracing::info!(bytes = engine.size(), "reclaimed disk space"),
                Err(error) => tracing::error!(%error, "failed to reclaim disk space"),
            }
        };
        match self.engine.sync_style() {
            SyncStyle::Simulated(_) => work(),
            SyncStyle::Thread => {
                tokio::task::spawn_blocking(work);
            }
        }
        true
    }
}
