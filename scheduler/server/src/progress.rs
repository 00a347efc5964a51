//! Lets another task see whether the scheduling loop makes progress.

use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Records the time since which the scheduling loop has had pending work but has made no progress.
#[derive(Clone, Default)]
pub(crate) struct Progress(Arc<Mutex<Option<Instant>>>);

impl Progress {
    pub(crate) fn has_work(&self) {
        self.0.lock().get_or_insert_with(Instant::now);
    }

    pub(crate) fn made_progress(&self) {
        *self.0.lock() = None;
    }

    pub(crate) fn stalled_for(&self) -> Duration {
        self.0.lock().map_or(Duration::ZERO, |since| since.elapsed())
    }
}
