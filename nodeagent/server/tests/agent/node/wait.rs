//! Waiting for a condition, with a deadline.

use std::time::Duration;
use tokio::time::{Instant, sleep};

const DEADLINE: Duration = Duration::from_secs(60);
/// The pause between two polls grows in long waits, because many conditions start a program such
/// as `ctr` or `nft`.
const MIN_POLL: Duration = Duration::from_millis(20);
const MAX_POLL: Duration = Duration::from_millis(100);

pub async fn eventually(what: &str, condition: impl Fn() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < DEADLINE, "waited in vain for {what}");
        sleep((start.elapsed() / 8).clamp(MIN_POLL, MAX_POLL)).await;
    }
}
