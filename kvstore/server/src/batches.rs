//! Combines many small proposals or reads into few large batches.
//!
//! While a few batches are in progress, new proposals wait and share the next batch.
//! Batches therefore grow under load, and a single proposal doesn't wait.

use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc};

/// The usual maximum number of write batches in flight.
/// With one, the leader would be idle while the response travels.
pub const WRITES_IN_FLIGHT: usize = 4;
/// When proposals have waited this long, a batch starts even beyond the usual limit, up to
/// `SLOW_IN_FLIGHT` extra batches. This helps between regions and on slow disks, where batches
/// are slow although the leader isn't busy.
const MAX_BATCH_DELAY: Duration = Duration::from_millis(20);
const SLOW_IN_FLIGHT: usize = 32;
/// The maximum number of proposals in a batch. A batch also ends once it reaches `MAX_BYTES`.
const MAX_PROPOSALS: usize = 1024;
const MAX_BYTES: usize = 4 << 20;

/// Collects the proposals from `proposals` into batches and passes them to `deliver`, until all senders are
/// dropped. Each call of `deliver` runs in its own task.
pub async fn run<P, F>(
    mut proposals: mpsc::Receiver<P>,
    in_flight: usize,
    size: impl Fn(&P) -> usize,
    deliver: impl Fn(Vec<P>) -> F,
) where
    F: Future<Output = ()> + Send + 'static,
{
    let permits = Arc::new(Semaphore::new(in_flight));
    let further = Arc::new(Semaphore::new(SLOW_IN_FLIGHT));
    while let Some(first) = proposals.recv().await {
        let permit = tokio::select! {
            biased;
            permit = Arc::clone(&permits).acquire_owned() => permit,
            permit = async {
                tokio::time::sleep(MAX_BATCH_DELAY).await;
                Arc::clone(&further).acquire_owned().await
            } => permit,
        };
        let Ok(permit) = permit else {
            return;
        };
        let mut bytes = size(&first);
        let mut batch = vec![first];
        while batch.len() < MAX_PROPOSALS
            && bytes < MAX_BYTES
            && let Ok(next) = proposals.try_recv()
        {
            bytes += size(&next);
            batch.push(next);
        }
        let delivery = deliver(batch);
        tokio::spawn(async move {
            delivery.await;
            drop(permit);
        });
    }
}
