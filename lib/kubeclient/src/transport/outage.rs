//! Logs a warning when a client can't reach any API server.

use parking_lot::Mutex;
use std::error::Error;
use std::time::Duration;
use tokio::time::Instant;

/// Shorter outages aren't logged, because they are usually a restart of a server.
const WARN_THRESHOLD: Duration = Duration::from_secs(5);
const WARN_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Outage(Mutex<Option<Times>>);

struct Times {
    began: Instant,
    warned: Option<Instant>,
}

impl Outage {
    /// Records that a request got no response from any server.
    pub(super) fn failed(&self, error: &(dyn Error + 'static)) {
        let mut times = self.0.lock();
        let times = times.get_or_insert_with(|| Times {
            began: Instant::now(),
            warned: None,
        });
        let lasted = times.began.elapsed();
        if lasted >= WARN_THRESHOLD && times.warned.is_none_or(|at| at.elapsed() >= WARN_INTERVAL) {
            times.warned = Some(Instant::now());
            let causes = std::iter::successors(Some(error), |cause| (*cause).source());
            let error = causes.map(ToString::to_string).collect::<Vec<_>>().join(": ");
            tracing::warn!(seconds = lasted.as_secs(), error, "failed to reach an API server");
        }
    }

    pub(super) fn responded(&self, server: &str) {
        if self.0.lock().take().is_some_and(|times| times.warned.is_some()) {
            tracing::info!(server, "reached an API server again");
        }
    }
}
