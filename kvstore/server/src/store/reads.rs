//! Executes clients' reads. Short ones run inline. Those that turn out to be long are repeated on a blocking
//! thread, so that Raft and other clients don't wait for them.

use super::Store;
use kvstore_core::{BoundedRead, Error, Read, ReadError};
use kvstore_storage::{StateView, SyncStyle};
use std::num::NonZero;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The budget of an inline read: 30,000 small records or 16 MiB, which take a few milliseconds.
const SHORT: usize = 16 << 20;
/// The limit for its time. Records that come from a slow disk, or from many blocks, would
/// otherwise hold up heartbeats.
const SHORT_TIME_LIMIT: Duration = Duration::from_millis(25);

/// Limits how many long reads run at the same time.
pub struct LongReads(Arc<Semaphore>);

impl Default for LongReads {
    fn default() -> Self {
        let processors = std::thread::available_parallelism().map_or(1, NonZero::get);
        Self(Arc::new(Semaphore::new(processors.max(2))))
    }
}

/// Executes `request` on `view` by calling `handler`.
pub async fn read<Q: Clone + Send + 'static, A: Send + 'static>(
    store: &Store,
    view: Arc<StateView>,
    request: &Q,
    handler: impl Fn(&dyn Read, &Q) -> Result<A, Error> + Send + 'static,
) -> Result<A, Error> {
    if let SyncStyle::Simulated(_) = store.engine().sync_style() {
        return handler(&*view, request);
    }
    let began = Instant::now();
    let is_overdue = || began.elapsed() > SHORT_TIME_LIMIT;
    match handler(&BoundedRead::new(&*view, SHORT).until(&is_overdue), request) {
        Err(Error::Read(ReadError::Interrupted)) => {}
        result => return result,
    }
    // The semaphore is never closed.
    let one_of_few = Arc::clone(&store.long_reads.0).acquire_owned().await;
    // A thread can't be cancelled, so it keeps the permit, and asks whether its client still waits.
    let abandoned = CancellationToken::new();
    let _abandon = abandoned.clone().drop_guard();
    let request = request.clone();
    tokio::task::spawn_blocking(move || {
        let _one_of_few = one_of_few;
        let is_abandoned = || abandoned.is_cancelled();
        handler(
            &BoundedRead::new(&*view, usize::MAX).until(&is_abandoned),
            &request,
        )
    })
    .await
    .unwrap_or_else(|error| Err(ReadError::Io(error.to_string()).into()))
}
