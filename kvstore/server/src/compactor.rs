//! Removes compacted versions from disk in small steps, without delaying writers.

use crate::config::CompactionPace;
use crate::store::Store;
use kvstore_core::{Space, VisitedPuts, compaction_step};
use kvstore_storage::{StorageError, SyncStyle};
use std::sync::Arc;
use std::time::Duration;
use support::WallClock;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The minimum pause between two steps, as a multiple of the last step's duration.
/// Compaction therefore uses at most a quarter of the disk's time.
const PAUSE_FACTOR: u32 = 3;
/// All members compact at the same moment, so they start with a tenth of the time.
const GENTLE_PAUSE_FACTOR: u32 = 9;
/// A compaction that isn't finished after this time speeds up, so that it keeps up with the writes.
const THROTTLE_PERIOD: Duration = Duration::from_secs(60);

fn pause_factor(running_for: Duration, is_awaited: bool) -> u32 {
    if is_awaited || running_for >= THROTTLE_PERIOD {
        PAUSE_FACTOR
    } else {
        GENTLE_PAUSE_FACTOR
    }
}

/// Processes each compaction in steps, until `cancel` is cancelled.
///
/// # Errors
/// When the disk fails; the member must stop.
pub async fn run(
    store: Arc<Store>,
    pace: CompactionPace,
    clock: Arc<dyn WallClock>,
    cancel: CancellationToken,
) -> Result<(), StorageError> {
    let metrics = &store.metrics.compaction;
    let mut first: Option<Instant> = None;
    let mut earlier = Visited::default();
    loop {
        let began = Instant::now();
        let Step {
            worked,
            finished,
            visited,
        } = step(&store, pace.batch.max(1), earlier).await?;
        earlier = visited;
        if worked {
            metrics.step(began.elapsed());
            first = first.or(Some(began));
        }
        if finished && let Some(first) = first.take() {
            metrics.finished(first.elapsed(), clock.now().as_second());
        }
        let running_for = first.unwrap_or(began).elapsed();
        let factor = pause_factor(running_for, store.maintenance.is_compaction_awaited());
        let rest = pace.pause.max(began.elapsed() * factor);
        tokio::select! {
            biased;
            () = cancel.cancelled() => return Ok(()),
            () = tokio::time::sleep(rest), if !finished => {}
            () = store.maintenance.wanted.notified(), if finished => {}
        }
    }
}

struct Step {
    /// Whether there was anything to remove.
    worked: bool,
    /// Whether nothing is left to remove.
    finished: bool,
    visited: Visited,
}

/// What the last step has passed on, and how often a snapshot had replaced the state by then.
#[derive(Default)]
struct Visited {
    puts: VisitedPuts,
    replacements: u64,
}

/// Runs one step on a thread that may block.
async fn step(store: &Arc<Store>, events: usize, visited: Visited) -> Result<Step, StorageError> {
    match store.engine().sync_style() {
        SyncStyle::Simulated(_) => take(store, events, visited),
        SyncStyle::Thread => {
            let store = Arc::clone(store);
            match tokio::task::spawn_blocking(move || take(&store, events, visited)).await {
                Ok(outcome) => outcome,
                Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                // The runtime is shutting down.
                Err(_) => Ok(Step {
                    worked: false,
                    finished: true,
                    visited: Visited::default(),
                }),
            }
        }
    }
}

fn take(store: &Store, events: usize, mut visited: Visited) -> Result<Step, StorageError> {
    let planned = store.maintenance.replacements();
    if std::mem::replace(&mut visited.replacements, planned) != planned {
        visited.puts = VisitedPuts::default();
    }
    let step = compaction_step(&*store.view(), events, &mut visited.puts)?;
    if !step.batch.is_empty() {
        store.write_step(&step, planned)?;
        let removed = step.batch.0.iter().filter(|write| write.space == Space::History);
        store.metrics.compaction.keys.inc_by(removed.count() as u64);
    }
    Ok(Step {
        worked: !step.batch.is_empty(),
        finished: step.finished,
        visited,
    })
}

#[cfg(test)]
mod tests {
    use super::{Duration, THROTTLE_PERIOD, pause_factor};

    #[test]
    fn a_compaction_speeds_up_if_it_is_late_or_awaited() {
        let gentle = pause_factor(Duration::ZERO, false);
        assert!(pause_factor(THROTTLE_PERIOD, false) < gentle);
        assert!(pause_factor(Duration::ZERO, true) < gentle);
    }
}
