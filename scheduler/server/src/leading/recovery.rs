//! Restarts the scheduling loop after a panic, with a view that is built again.

use super::{Leading, MAX_BINDINGS};
use crate::binding::BIND_TIMEOUT;
use crate::progress::Progress;
use crate::view::{PANIC_DELAY, UNIT, View};
use support::panics;

/// Schedules pods until dropped. `start` creates a scheduling loop.
pub(crate) async fn lead(mut view: View, start: impl Fn(View) -> Leading, progress: &Progress) {
    loop {
        let mut leading = start(view);
        // The loop only ends with a panic, in itself or in one of its bindings.
        let _panicked = panics::contained(UNIT, leading.run(progress)).await;
        // Wait for in-flight bindings before the caches are refreshed, or their resources could
        // be assigned twice.
        let permits = leading.permits.clone();
        let _all = tokio::time::timeout(BIND_TIMEOUT, permits.acquire_many(MAX_BINDINGS as u32)).await;
        view = leading.into_view();
        view.reset_after_panic();
        tokio::time::sleep(PANIC_DELAY).await;
    }
}
