//! A cache of webhook responses. Identical concurrent requests share one call.

use jsontree::Value;
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OnceCell;
use tokio::time::Instant;

/// The maximum number of entries, as upstream. If that many are unexpired, the cache is cleared.
const MAX_ENTRIES: usize = 8192;

/// A digest of the request. The request itself isn't kept, because it may contain a token.
type Key = [u8; 32];

pub(crate) struct ResponseCache<T> {
    entries: Mutex<BTreeMap<Key, Arc<OnceCell<Cached<T>>>>>,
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
        let cached = cell.get_or_try_init(|| async {
            let (response, ttl) = call.await?;
            Ok(Cached {
                response,
                until: Instant::now() + ttl,
            })
        });
        cached.await.map(|cached| cached.response.clone())
    }

    fn cell(&self, key: Key) -> Arc<OnceCell<Cached<T>>> {
        let now = Instant::now();
        let good = |cell: &Arc<OnceCell<Cached<T>>>| cell.get().is_none_or(|cached| cached.until > now);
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
