//! A cache of webhook responses. Identical concurrent requests share one call.

use crate::permits::{self, Kept};
use jsontree::Value;
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OnceCell;
use tokio::time::Instant;

/// The maximum number of entries, as upstream. If that many are unexpired, the cache is cleared.
const MAX_ENTRIES: usize = 8192;

/// A digest of the request. The request itself isn't kept, because it may contain a token.
type Key = [u8; 32];
/// The outcome of a call, which is `None` if it has failed.
type Slot<T> = Arc<OnceCell<Option<Cached<T>>>>;

pub(crate) struct ResponseCache<T> {
    entries: Mutex<BTreeMap<Key, Slot<T>>>,
}

struct Cached<T> {
    response: T,
    until: Instant,
}

impl<T> Default for ResponseCache<T> {
    fn default() -> Self {
        Self {
            entries: Mutex::default(),
        }
    }
}

impl<T: Clone> ResponseCache<T> {
    /// Returns the cached response, or awaits `call`, which yields a response and its TTL.
    /// Errors aren't cached.
    pub(crate) async fn get_or_call<E>(
        &self,
        request: &Value,
        call: impl Future<Output = Result<(T, Duration), E>>,
    ) -> Result<T, E> {
        let cell = self.cell(Sha256::digest(request.to_string()).into());
        let shared = async {
            let mut call = pin!(call);
            let mut failure = None;
            let cached = cell.get_or_init(|| async {
                let (response, ttl) = call.as_mut().await.map_err(|error| failure = Some(error)).ok()?;
                Some(Cached {
                    response,
                    until: Instant::now() + ttl,
                })
            });
            match (cached.await, failure) {
                (Some(cached), _) => Ok(cached.response.clone()),
                (None, Some(error)) => Err(error),
                // The shared call has failed. Taking turns now would add up the timeouts.
                (None, None) => Ok(call.await?.0),
            }
        };
        permits::wait_for(Kept::Review(request), Box::pin(shared)).await
    }

    fn cell(&self, key: Key) -> Slot<T> {
        let now = Instant::now();
        let good = |cell: &Slot<T>| match cell.get() {
            Some(outcome) => outcome.as_ref().is_some_and(|cached| cached.until > now),
            None => true,
        };
        let mut entries = self.entries.lock();
        if let Some(cell) = entries.get(&key).filter(|cell| good(cell)) {
            return Arc::clone(cell);
        }
        if entries.len() >= MAX_ENTRIES {
            entries.retain(|_, cell| good(cell));
            if entries.len() >= MAX_ENTRIES {
                entries.clear();
            }
        }
        let cell = Arc::default();
        entries.insert(key, Arc::clone(&cell));
        cell
    }
}

#[cfg(test)]
mod tests {
    use super::ResponseCache;
    use jsontree::json;
    use std::cell::Cell;
    use std::time::Duration;

    const MINUTE: Duration = Duration::from_secs(60);

    #[tokio::test(start_paused = true)]
    async fn an_answer_is_asked_for_once_until_it_is_old() {
        let memory = ResponseCache::default();
        let asked = Cell::new(0);
        let request = json!({"a": 1});
        let call = async || {
            asked.set(asked.get() + 1);
            Ok::<_, String>((asked.get(), MINUTE))
        };
        let (first, second) = tokio::join!(
            memory.get_or_call(&request, call()),
            memory.get_or_call(&request, call())
        );
        assert_eq!((first, second), (Ok(1), Ok(1)));
        tokio::time::advance(MINUTE).await;
        assert_eq!(memory.get_or_call(&request, call()).await, Ok(2));
        assert_eq!(memory.get_or_call(&json!({"a": 2}), call()).await, Ok(3));
    }

    #[tokio::test(start_paused = true)]
    async fn requests_do_not_take_turns_at_a_webhook_that_hangs() {
        let memory = ResponseCache::<()>::default();
        let request = json!({});
        let ask = |_| {
            memory.get_or_call(&request, async {
                tokio::time::timeout(MINUTE, std::future::pending()).await
            })
        };
        let all = futures::future::join_all((0..10).map(ask));
        let results = tokio::time::timeout(3 * MINUTE, all).await.expect("two rounds");
        assert!(results.iter().all(Result::is_err));
    }

    #[tokio::test(start_paused = true)]
    async fn a_failure_is_not_remembered() {
        let memory = ResponseCache::default();
        let request = json!({});
        let failed = memory
            .get_or_call(&request, async { Err::<(i32, Duration), _>("down") })
            .await;
        assert_eq!(failed, Err("down"));
        let good = memory
            .get_or_call(&request, async { Ok::<_, &str>((1, MINUTE)) })
            .await;
        assert_eq!(good, Ok(1));
    }
}
