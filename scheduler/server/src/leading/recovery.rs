//! Keeps a term going after a panic. The view of the cluster may be half changed, so it is built again.

use super::suspects::Suspects;
use super::{Leading, MAX_BINDINGS};
use crate::binding::BIND_TIMEOUT;
use crate::pulse::Pulse;
use std::time::Duration;
use support::panics;

/// Keeps a panic that repeats from flooding the API server with lists.
const PAUSE: Duration = Duration::from_millis(250);

/// Schedules until dropped. `start` gives a loop with an empty view.
pub(crate) async fn lead(start: impl Fn() -> Leading, pulse: &Pulse) {
    let mut suspects = Suspects::default();
    loop {
        let mut leading = Leading { suspects, ..start() };
        // It ends only with a panic, in the loop or in one of its bindings.
        let _panicked = panics::contained("scheduling cycle", leading.run(pulse)).await;
        suspects = std::mem::take(&mut leading.suspects);
        suspects.blame();
        // Bindings that have been sent must arrive before the next list, or their room would be given away twice.
        let places = leading.places.clone();
        let _all = tokio::time::timeout(BIND_TIMEOUT, places.acquire_many(MAX_BINDINGS as u32)).await;
        drop(leading);
        tokio::time::sleep(PAUSE).await;
    }
}
