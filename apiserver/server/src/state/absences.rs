//! Confirms with the store that a namespace has no LimitRanges or ResourceQuotas, because an empty cache may
//! just be behind. Follows the live lookups of upstream's LimitRanger and ResourceQuota plugins.

use crate::cache::WatchCache;
use crate::state::State;
use apiserver_core::ApiError;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// How long the store's confirmation that a namespace has no such objects is cached, as upstream.
/// Without this, most writes would need an extra read of the store.
const ABSENCE_TTL: Duration = Duration::from_secs(30);
/// The cache size: enough for two resources in 10,000 namespaces. A full cache is cleared.
const MAX_CONFIRMATIONS: usize = 20_000;

/// Records, for each key prefix, when the store last confirmed that it has no keys.
#[derive(Default)]
pub(crate) struct AbsenceCache(Mutex<BTreeMap<String, Instant>>);

impl AbsenceCache {
    /// Returns whether the store has objects in the namespace although `cache` had none.
    /// If so, waits for the cache to catch up.
    ///
    /// # Errors
    /// When the store doesn't respond or the cache stays behind.
    pub(crate) async fn has_objects(
        &self,
        state: &State,
        cache: &WatchCache,
        namespace: &str,
    ) -> Result<bool, ApiError> {
        let start = format!("{}{namespace}/", cache.prefix);
        if self
            .0
            .lock()
            .get(&start)
            .is_some_and(|at| at.elapsed() < ABSENCE_TTL)
        {
            return Ok(false);
        }
        // `0` is the byte after `/`, so the range covers exactly this namespace.
        let end = format!("{}{namespace}0", cache.prefix);
        let (newest, count, _) = state.store.newest(start.as_bytes(), end.as_bytes()).await?;
        if count > 0 {
            cache.wait_until(newest, state.caches.wait_timeout()).await?;
            return Ok(true);
        }
        let mut confirmed = self.0.lock();
        if confirmed.len() >= MAX_CONFIRMATIONS {
            confirmed.clear();
        }
        confirmed.insert(start, Instant::now());
        Ok(false)
    }
}
