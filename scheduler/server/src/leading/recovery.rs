//! Restarts the scheduling loop after a panic. The cluster cache may be inconsistent then, so it is rebuilt.

use super::suspects::Suspects;
use super::{Leading, MAX_BINDINGS};
use crate::binding::BIND_TIMEOUT;
use crate::progress::Progress;
use std::time::Duration;
use support::panics;

/// The delay before a restart, so that repeated panics don't flood the API server with list requests.
const PAUSE: Duration = Duration::from_millis(250);

/// Schedules pods until dropped. `start` creates a scheduling loop with an empty cache.
pub(crate) async fn lead(start: impl Fn() -> Leading, progress: &Progress) {
    let mut suspects = Suspects::default();
    loop {
        let mut leading = Leading { suspects, ..start() };
        // The loop only ends with a panic, in itself or in one of its bindings.
        let _panicked = panics::contained("scheduling cycle", leading.run(progress)).await;
        suspects = std::mem::take(&mut leading.suspects);
        suspects.blame();
        // Wait for in-flight bindings before listing pods again, or their resources could be assigned twice.
        let permits = leading.permits.clone();
        let _all = tokio::time::timeout(BIND_TIMEOUT, permits.acquire_many(MAX_BINDINGS as u32)).await;
        drop(leading);
        tokio::time::sleep(PAUSE).await;
    }
}
