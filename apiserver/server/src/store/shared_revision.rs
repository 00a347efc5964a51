//! Lets concurrent readers share one read of the store's revision.

use super::StoreError;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::Mutex;

#[derive(Default)]
pub(super) struct SharedRevision {
    /// The number of reads that have begun.
    begun: AtomicU64,
    /// The number and the result of the last finished read. It is locked during a read.
    last: Mutex<Option<(u64, Result<i64, StoreError>)>>,
}

impl SharedRevision {
    /// Returns the result of a `read` that began after this call. An earlier one could miss a write that the caller has
    /// seen acknowledged.
    pub(super) async fn get(
        &self,
        read: impl Future<Output = Result<i64, StoreError>>,
    ) -> Result<i64, StoreError> {
        let earlier = self.begun.load(Ordering::SeqCst);
        let mut last = self.last.lock().await;
        if let Some((number, result)) = &*last
            && *number > earlier
        {
            return result.clone();
        }
        let number = self.begun.fetch_add(1, Ordering::SeqCst) + 1;
        let result = read.await;
        *last = Some((number, result.clone()));
        result
    }
}

#[cfg(test)]
mod tests {
    use super::SharedRevision;
    use std::cell::Cell;
    use std::time::Duration;
    use tokio::time::{sleep, timeout};

    #[tokio::test(start_paused = true)]
    async fn callers_share_the_next_read_but_never_one_that_has_begun() {
        let (shared, reads) = (SharedRevision::default(), Cell::new(0));
        let get = || {
            shared.get(async {
                let revision = reads.replace(reads.get() + 1);
                sleep(Duration::from_secs(2)).await;
                Ok(revision)
            })
        };
        let (first, second, third) = tokio::join!(biased; get(), get(), get());
        assert_eq!([first, second, third].map(Result::unwrap), [0, 1, 1]);
        let (cancelled, waiting) = tokio::join!(biased; timeout(Duration::from_secs(1), get()), get());
        assert_eq!((cancelled.is_err(), waiting.unwrap()), (true, 3));
    }
}
