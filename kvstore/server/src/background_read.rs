//! Runs long reads in the background: on a separate thread, one slice at a time, on a single view.
//!
//! In a simulation, where time stands still while a task runs, the work is done at once instead.

use kvstore_core::{OnSlice, Read};
use kvstore_storage::{StateCache, SyncStyle};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use tokio::sync::oneshot;
use tokio::time::Instant;

/// After each slice, the work pauses for the slice's duration times this factor, so it uses at
/// most a quarter of a CPU.
const PAUSE_FACTOR: u32 = 3;

/// A read that runs in the background. Dropping it stops the read after the current slice.
pub struct BackgroundRead<T> {
    result: oneshot::Receiver<T>,
    /// Dropping this sender tells the thread to stop.
    _stop: Sender<()>,
}

impl<T> BackgroundRead<T> {
    /// Waits for the result; `None` if the runtime shut down first.
    pub async fn result(&mut self) -> Option<T> {
        (&mut self.result).await.ok()
    }

    /// Takes the result without waiting; `None` while the read is in progress.
    pub fn poll(&mut self) -> Option<T> {
        self.result.try_recv().ok()
    }
}

/// Starts `work` on the current state.
pub fn start<T: Send + 'static>(
    state: &StateCache,
    work: impl FnOnce(&dyn Read, OnSlice<'_>) -> T + Send + 'static,
) -> BackgroundRead<T> {
    let view = state.view();
    paced(state.engine().sync_style(), move |on_slice| {
        work(&*view, on_slice)
    })
}

/// Starts `work` that needs no view.
pub fn paced<T: Send + 'static>(
    style: SyncStyle,
    work: impl FnOnce(OnSlice<'_>) -> T + Send + 'static,
) -> BackgroundRead<T> {
    let (sender, result) = oneshot::channel();
    let (stop, stopped) = channel();
    match style {
        SyncStyle::Simulated(_) => {
            // Fails only if the receiver was dropped already.
            let _ = sender.send(work(&mut || true));
        }
        SyncStyle::Thread => {
            tokio::task::spawn_blocking(move || {
                let mut pace = Pace {
                    stopped,
                    since: Instant::now(),
                };
                let _ = sender.send(work(&mut || pace.throttle()));
            });
        }
    }
    BackgroundRead { result, _stop: stop }
}

/// Limits the CPU time of background work.
struct Pace {
    stopped: Receiver<()>,
    since: Instant,
}

impl Pace {
    /// Pauses after a slice. Returns `false` if the result isn't needed any more.
    fn throttle(&mut self) -> bool {
        let worked = self.since.elapsed();
        let wanted = self.stopped.recv_timeout(worked * PAUSE_FACTOR) == Err(RecvTimeoutError::Timeout);
        self.since = Instant::now();
        wanted
    }
}
