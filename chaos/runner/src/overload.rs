//! Notices when the host is so busy that probes and checks would time out for that reason alone.
//!
//! The load average doesn't tell: it depends on priorities and cgroups, and misses a suspended VM. So the test
//! measures how long it takes to get a little CPU time.

use chaos_engine::Journal;
use std::time::{Duration, Instant};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

const INTERVAL: Duration = Duration::from_secs(1);
const WORK: Duration = Duration::from_millis(10);
/// At this pace, a check that needs 50 ms of CPU time exceeds the default of `--max-outage`.
const MAX_DELAY: Duration = Duration::from_secs(1);
/// If more time passes between two readings of the clock, the thread hasn't run in between.
const MAX_TICK: Duration = Duration::from_micros(200);

/// Runs until it is dropped.
pub async fn watch(journal: Journal) {
    loop {
        let from = journal.now();
        sleep(INTERVAL).await;
        let _cancelled_at_the_end = spawn_blocking(work).await;
        if journal.now() >= from + INTERVAL + WORK + MAX_DELAY {
            journal.note_overload(from);
        }
    }
}

fn work() {
    let (mut done, mut last) = (Duration::ZERO, Instant::now());
    while done < WORK {
        let now = Instant::now();
        done += (now - std::mem::replace(&mut last, now)).min(MAX_TICK);
    }
}
