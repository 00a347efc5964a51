//! All watch caches of a server, each started at its first use.

use super::reflector::reflect;
use super::{Accounting, CacheError, Decoding, WatchCache};
use crate::store::StoreClient;
use apiserver_core::ApiError;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use support::Env;
use support::metrics::{Exposition, Labels};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How long a reader waits for a cache to catch up, as upstream (cacher: blockTimeout).
const FRESH_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a get waits for a cache to catch up before it reads the store.
const GET_TIMEOUT: Duration = Duration::from_millis(100);
/// With fewer other gets in progress, a get reads the store. That takes one round trip, and a cache that is
/// behind takes two. They only pay off if several gets share them.
const SHARING_GETS: usize = 3;
/// Gets go on sharing for this long, because those that have shared a read end together.
const SHARING_TIME: Duration = Duration::from_millis(20);
/// How long a reader waits for a cache to complete its initial list.
const READY_TIMEOUT: Duration = Duration::from_secs(15);

pub(crate) struct Caches {
    store: Arc<StoreClient>,
    accounting: Accounting,
    env: Env,
    cancel: CancellationToken,
    rewinds: watch::Receiver<u64>,
    tasks: TaskTracker,
    by_name: Mutex<BTreeMap<String, Running>>,
    /// The number of built-in resources whose caches are stale.
    stale: watch::Sender<usize>,
    /// Each get in progress holds a clone.
    gets: Arc<()>,
    /// When enough gets were last in progress to share a read.
    crowded_at: Mutex<Option<Instant>>,
}

/// A get in progress.
pub(crate) struct Get<'a> {
    caches: &'a Caches,
    counted: Arc<()>,
}

impl Get<'_> {
    fn is_in_crowd(&self) -> bool {
        let now = Instant::now();
        let mut crowded_at = self.caches.crowded_at.lock();
        // One reference is that of `Caches`, and one is this get's.
        if Arc::strong_count(&self.counted) - 2 >= SHARING_GETS {
            *crowded_at = Some(now);
        }
        crowded_at.is_some_and(|at| now < at + SHARING_TIME)
    }

    /// Returns the cache for the keys below `prefix` once it is as fresh as after [`Caches::fresh`].
    /// Returns `None` if reading the store is faster.
    pub(crate) async fn fresh_cache(&self, prefix: &str) -> Result<Option<Arc<WatchCache>>, ApiError> {
        let Caches { store, rewinds, .. } = self.caches;
        let is_shared = self.is_in_crowd() && store.knows_progress();
        let cache = is_shared.then(|| self.caches.running(prefix)).flatten();
        let Some(cache) = cache.filter(|cache| cache.revision() > 0 && !cache.is_stale()) else {
            return Ok(None);
        };
        let revision = store.shared_revision().await?;
        // This comes second, because that read may have shown that the store has gone back.
        let is_refilled = *cache.rewinds.borrow() >= *rewinds.borrow();
        let is_fresh = is_refilled && cache.wait_until(revision, GET_TIMEOUT).await.is_ok();
        Ok(is_fresh.then_some(cache))
    }
}

struct Running {
    /// Identifies the `Decoding` that the cache was started with.
    decoding: String,
    cache: Arc<WatchCache>,
    /// Stops the cache's reflector and ends all its watches.
    cancel: CancellationToken,
}

impl Caches {
    pub(crate) fn new(
        store: Arc<StoreClient>,
        accounting: Accounting,
        env: Env,
        cancel: CancellationToken,
    ) -> Self {
        Self {
            rewinds: store.rewinds(),
            store,
            accounting,
            env,
            cancel,
            tasks: TaskTracker::new(),
            by_name: Mutex::default(),
            stale: watch::Sender::new(0),
            gets: Arc::default(),
            crowded_at: Mutex::default(),
        }
    }

    /// Returns the cache for the keys below `prefix`, which may not be filled yet. If `decoding_id` differs
    /// from that of the running cache, the cache is restarted and its watches end. A new cache starts at the
    /// revision `since` if the store has it, and at the current one if `since` is 0.
    ///
    /// `name` is the prefix, unless the cache has [`Decoding::only`]: requests must not find such a cache.
    pub(crate) fn cache(
        &self,
        name: &str,
        prefix: &str,
        decoding_id: &str,
        since: i64,
        decoding: impl FnOnce() -> Decoding,
    ) -> Arc<WatchCache> {
        let mut caches = self.by_name.lock();
        match caches.get(name) {
            Some(running) if running.decoding == decoding_id => return Arc::clone(&running.cache),
            Some(running) => running.cancel.cancel(),
            None => {}
        }
        let cancel = self.cancel.child_token();
        let cache = Arc::new(WatchCache::new(prefix.to_owned(), self.accounting.clone()));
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
            since,
            self.env.clone(),
            cancel.clone(),
            count,
        ));
        let running = Running {
            decoding: decoding_id.to_owned(),
            cache: Arc::clone(&cache),
            cancel,
        };
        caches.insert(name.to_owned(), running);
        cache
    }

    /// Returns the cache for the keys below `prefix`, if it has been started.
    pub(crate) fn running(&self, prefix: &str) -> Option<Arc<WatchCache>> {
        let caches = self.by_name.lock();
        Some(Arc::clone(&caches.get(prefix)?.cache))
    }

    pub(crate) fn begin_get(&self) -> Get<'_> {
        Get {
            caches: self,
            counted: Arc::clone(&self.gets),
        }
    }

    /// Stops the cache for the keys below `prefix` and ends its watches.
    /// Called when a CRD changes or is deleted. A request may have started a cache with the `current` decoding
    /// already, and waits for its list, so that one stays.
    pub(crate) fn forget(&self, prefix: &str, current: Option<&str>) {
        let mut caches = self.by_name.lock();
        let is_outdated = |running: &Running| Some(&*running.decoding) != current;
        if caches.get(prefix).is_some_and(is_outdated)
            && let Some(running) = caches.remove(prefix)
        {
            running.cancel.cancel();
        }
    }

    /// The number of unreadable values in the caches that have been started.
    pub(crate) fn unreadable_count(&self) -> usize {
        let caches = self.by_name.lock();
        // Two caches of one prefix have the same unreadable values.
        let counts: BTreeMap<_, _> = caches
            .values()
            .map(|running| (&running.cache.prefix, running.cache.unreadable_count()))
            .collect();
        counts.values().sum()
    }

    pub(crate) fn write_metrics(&self, all: &mut Exposition) {
        all.gauge(
            "trireme_apiserver_unreadable_objects",
            &Labels::default(),
            self.unreadable_count(),
        );
    }

    /// Waits until the initial list of `cache` is complete.
    pub(crate) async fn ready(&self, cache: &WatchCache) -> Result<(), CacheError> {
        match cache.revision() {
            0 => cache.ready(READY_TIMEOUT).await,
            _ => self.refilled(cache).await,
        }
    }

    /// Waits until `cache` has been listed since the store last went back.
    async fn refilled(&self, cache: &WatchCache) -> Result<(), CacheError> {
        let wanted = *self.rewinds.borrow();
        if wanted == 0 {
            return Ok(());
        }
        let mut rewinds = cache.rewinds.subscribe();
        // `wait_for` can't fail, because the cache owns the sender.
        let refilled = async { drop(rewinds.wait_for(|rewinds| *rewinds >= wanted).await) };
        let refilled = Box::pin(tokio::time::timeout(READY_TIMEOUT, refilled));
        refilled.await.map_err(|_| CacheError::NotReady)
    }

    /// Like [`Caches::ready`], but also requires that the cache isn't stale.
    /// Use this for reads that accept slightly outdated data.
    pub(crate) async fn serving(&self, cache: &WatchCache) -> Result<(), CacheError> {
        self.ready(cache).await?;
        if cache.is_stale() {
            self.await_recovery(cache.recovered()).await
        } else {
            Ok(())
        }
    }

    /// Like [`Caches::serving`], but also waits until the cache has reached `revision`.
    pub(crate) async fn reached(&self, cache: &WatchCache, revision: i64) -> Result<(), CacheError> {
        self.serving(cache).await?;
        cache.wait_until(revision, self.wait_timeout()).await
    }

    /// Whether a cache of a built-in resource is stale.
    /// Authentication, authorization and admission read these.
    pub(crate) fn are_stale(&self) -> bool {
        *self.stale.borrow() > 0
    }

    /// Waits until [`Caches::are_stale`] is false.
    pub(crate) async fn recovered(&self) -> Result<(), CacheError> {
        let mut stale = self.stale.subscribe();
        // `wait_for` can't fail, because `self` owns the sender.
        let none = async { drop(stale.wait_for(|count| *count == 0).await) };
        self.await_recovery(none).await
    }

    /// Waits for stale caches to recover, which they do soon after the store is back.
    /// Fails at once if the store is unreachable.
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

    /// Waits until `cache` contains every write that the store had acknowledged before this call.
    pub(crate) async fn fresh(&self, cache: &WatchCache) -> Result<(), ApiError> {
        self.ready(cache).await?;
        if self.store.supports_progress().await {
            let revision = self.store.current_revision().await?;
            self.refilled(cache).await?;
            return Ok(cache.wait_until(revision, self.wait_timeout()).await?);
        }
        // Without exact progress notifications (etcd before 3.5.13), the cache is up to date when it has the
        // newest write below the prefix and as many keys as the store. A missed write would show in the
        // newest revision, and a missed deletion in the number of keys.
        let end = crate::store::layout::prefix_end(&cache.prefix);
        let mut waited = Duration::ZERO;
        loop {
            let (newest, count, _) = self.store.newest(cache.prefix.as_bytes(), &end).await?;
            self.refilled(cache).await?;
            cache.wait_until(newest, self.wait_timeout()).await?;
            if i64::try_from(cache.len()).is_ok_and(|cached| cached == count) {
                return Ok(());
            }
            // The counts differ: a deletion hasn't reached the cache yet, or a change happened
            // between the two reads.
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

    /// Waits until all reflectors have stopped. Call this after cancelling them.
    pub(crate) async fn stopped(&self) {
        self.tasks.close();
        self.tasks.wait().await;
    }
}
