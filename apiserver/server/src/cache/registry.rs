//! All watch caches of a server, each started at its first use.

use super::reflector::reflect;
use super::{CacheError, Decoding, WatchCache};
use crate::store::{StoreClient, StoreError};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use support::Env;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How long a reader waits for a cache; upstream waits 3 s (cacher: blockTimeout) and longer for the first fill.
const FRESH_TIMEOUT: Duration = Duration::from_secs(3);
const READY_TIMEOUT: Duration = Duration::from_secs(15);

pub(crate) struct Caches {
    store: Arc<StoreClient>,
    env: Env,
    cancel: CancellationToken,
    tasks: TaskTracker,
    by_prefix: Mutex<BTreeMap<String, Running>>,
    /// The number of stale caches of built-in resources.
    stale: watch::Sender<usize>,
}

struct Running {
    /// Identifies how its objects are read.
    decoding: String,
    cache: Arc<WatchCache>,
    /// Ends its writer, and with it all watches.
    cancel: CancellationToken,
}

/// Why a consistent read isn't possible now.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum ReadError {
    #[error(transparent)]
    Cache(#[from] CacheError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl Caches {
    pub(crate) fn new(store: Arc<StoreClient>, env: Env, cancel: CancellationToken) -> Self {
        Self {
            store,
            env,
            cancel,
            tasks: TaskTracker::new(),
            by_prefix: Mutex::default(),
            stale: watch::Sender::new(0),
        }
    }

    /// The cache of the keys below `prefix`, perhaps not filled yet. `decoding_id` names the way in which objects are read:
    /// with another one the cache starts over, and its watches end.
    pub(crate) fn cache(
        &self,
        prefix: &str,
        decoding_id: &str,
        decoding: impl FnOnce() -> Decoding,
    ) -> Arc<WatchCache> {
        let mut caches = self.by_prefix.lock().unwrap_or_else(PoisonError::into_inner);
        match caches.get(prefix) {
            Some(running) if running.decoding == decoding_id => return Arc::clone(&running.cache),
            Some(running) => running.cancel.cancel(),
            None => {}
        }
        let cancel = self.cancel.child_token();
        let cache = Arc::new(WatchCache::new(prefix.to_owned()));
        let decoding = decoding();
        let counter = decoding.crd.is_none().then(|| self.stale.clone());
        let count = move |is_stale: bool| {
            if let Some(counter) = &counter {
                counter.send_modify(|count| *count = if is_stale { *count + 1 } else { *count - 1 });
            }
        };
        self.tasks.spawn(reflect(
            Arc::clone(&cache),
            Arc::clone(&self.store),
            decoding,
            self.env.clone(),
            cancel.clone(),
            count,
        ));
        let running = Running {
            decoding: decoding_id.to_owned(),
            cache: Arc::clone(&cache),
            cancel,
        };
        caches.insert(prefix.to_owned(), running);
        cache
    }

    /// The cache of the keys below `prefix`, if it has been started.
    pub(crate) fn running(&self, prefix: &str) -> Option<Arc<WatchCache>> {
        let caches = self.by_prefix.lock().unwrap_or_else(PoisonError::into_inner);
        Some(Arc::clone(&caches.get(prefix)?.cache))
    }

    /// Ends the cache of the keys below `prefix` and all its watches, because the objects are read differently from now
    /// on, or there are none any more.
    pub(crate) fn forget(&self, prefix: &str) {
        let mut caches = self.by_prefix.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(running) = caches.remove(prefix) {
            running.cancel.cancel();
        }
    }

    /// The number of unreadable values in the caches that have been started.
    pub(crate) fn unreadable_count(&self) -> usize {
        let caches = self.by_prefix.lock().unwrap_or_else(PoisonError::into_inner);
        caches
            .values()
            .map(|running| running.cache.unreadable_count())
            .sum()
    }

    pub(crate) fn metrics(&self) -> String {
        let name = "trireme_apiserver_unreadable_objects";
        format!("# TYPE {name} gauge\n{name} {}\n", self.unreadable_count())
    }

    /// Waits until `cache` holds something.
    pub(crate) async fn ready(&self, cache: &WatchCache) -> Result<(), CacheError> {
        match cache.revision() {
            0 => cache.ready(READY_TIMEOUT).await,
            _ => Ok(()),
        }
    }

    /// As [`Caches::ready`], for clients that accept an old state: it must not be arbitrarily old.
    pub(crate) async fn serving(&self, cache: &WatchCache) -> Result<(), CacheError> {
        self.ready(cache).await?;
        match cache.is_stale() {
            true => self.await_recovery(cache.recovered()).await,
            false => Ok(()),
        }
    }

    /// Whether a cache of a built-in resource is stale. Authentication, authorization and admission read these.
    pub(crate) fn are_stale(&self) -> bool {
        *self.stale.borrow() > 0
    }

    /// Waits until [`Caches::are_stale`] is false.
    pub(crate) async fn recovered(&self) -> Result<(), CacheError> {
        let mut stale = self.stale.subscribe();
        // The sender is a field of `self`.
        let none = async { drop(stale.wait_for(|count| *count == 0).await) };
        self.await_recovery(none).await
    }

    /// Caches follow the store again a moment after it is back. Without the store, waiting is of no use.
    async fn await_recovery(&self, recovery: impl Future<Output = ()>) -> Result<(), CacheError> {
        if self.store.connectivity().is_lost() {
            return Err(CacheError::Stale);
        }
        let recovery = tokio::time::timeout(self.wait_timeout(), recovery);
        recovery.await.map_err(|_| CacheError::Stale)
    }

    /// How long a reader waits for a cache that is behind.
    pub(crate) fn wait_timeout(&self) -> Duration {
        self.store.connectivity().scaled_timeout(FRESH_TIMEOUT)
    }

    /// Waits until `cache` holds all that the store had acknowledged when this was called.
    pub(crate) async fn fresh(&self, cache: &WatchCache) -> Result<(), ReadError> {
        self.ready(cache).await?;
        if self.store.supports_progress().await {
            let revision = self.store.current_revision().await?;
            return Ok(cache.wait_until(revision, self.wait_timeout()).await?);
        }
        // No exact progress (etcd before 3.5.13): the cache is complete when it holds the newest write of the
        // prefix and as many keys as the store, because every later change moves one of the two.
        let end = super::reflector::prefix_end(&cache.prefix);
        let mut waited = Duration::ZERO;
        loop {
            let (newest, count, _) = self.store.newest(cache.prefix.as_bytes(), &end).await?;
            cache.wait_until(newest, self.wait_timeout()).await?;
            if i64::try_from(cache.len()).is_ok_and(|cached| cached == count) {
                return Ok(());
            }
            // A deletion is about to arrive, or a change came between the two reads.
            if waited >= FRESH_TIMEOUT {
                return Err(CacheError::Behind {
                    wanted: newest,
                    current: cache.revision(),
                }
                .into());
            }
            let pause = Duration::from_millis(5);
            waited += pause;
            tokio::time::sleep(pause).await;
        }
    }

    /// Waits until all writers of caches have stopped, after the cancellation.
    pub(crate) async fn stopped(&self) {
        self.tasks.close();
        self.tasks.wait().await;
    }
}
