//! Supplies the budget with its figures, and compacts the store early when old versions fill its quota.

mod events;

use crate::budget::{Budget, Pool};
use crate::state::State;
use crate::store::EarlyCompaction;
use crate::store::layout::prefix_end;
use apiserver_core::ApiError;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const TICK_INTERVAL: Duration = Duration::from_secs(1);
/// How often the server looks for the first objects of a resource, which another server may have written.
const CENSUS_INTERVAL: Duration = Duration::from_secs(60);

/// Runs until dropped.
pub(crate) async fn run(state: &State, budget: &Budget) {
    tokio::join!(
        biased;
        follow_space(state, budget),
        count_objects(state, budget),
        events::count(state, budget)
    );
}

async fn follow_space(state: &State, budget: &Budget) {
    let mut space = None;
    let mut compaction = EarlyCompaction::default();
    loop {
        match state.store.space(budget.settings().store_quota_bytes).await {
            Ok((found, revision)) => {
                space = found;
                let due = |space| compaction.due(Instant::now(), revision, space, budget.live_bytes());
                if let Some(revision) = space.and_then(due)
                    && let Err(error) = state.store.compact_early(revision).await
                {
                    tracing::warn!(%error, "failed to compact the store");
                }
            }
            Err(error) => tracing::debug!(%error, "failed to read the size of the store"),
        }
        budget.tick(space);
        sleep(TICK_INTERVAL).await;
    }
}

async fn count_objects(state: &State, budget: &Budget) {
    loop {
        match fill_caches(state).await {
            Ok(()) => {
                budget.set_counted(Pool::Objects);
                sleep(CENSUS_INTERVAL).await;
            }
            Err(error) => {
                tracing::debug!(%error, "failed to count the stored objects");
                sleep(TICK_INTERVAL).await;
            }
        }
    }
}

/// Fills the cache of each resource that has objects, because the caches keep the ledger.
async fn fill_caches(state: &State) -> Result<(), ApiError> {
    crate::custom::catch_up(state).await?;
    let registry = state.registry();
    for resource in registry.iter() {
        if !resource.is_stored() || resource.is_events() {
            continue;
        }
        let prefix = resource.key_prefix("");
        let cache = match state.caches.running(&prefix) {
            Some(cache) => cache,
            None => {
                let first = state
                    .store
                    .list(prefix.as_bytes(), &prefix_end(&prefix), 1, 0)
                    .await?;
                if first.items.is_empty() {
                    continue;
                }
                state.cache_of(resource)
            }
        };
        state.caches.ready(&cache).await?;
    }
    Ok(())
}
