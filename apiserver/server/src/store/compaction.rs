//! Compacts the store's history that is older than five minutes. One replica does this in each round.
//!
//! The replicas compete to write one store key in each round. The replica whose write succeeds compacts up to
//! the revision that the store had in the previous round (upstream: storage/etcd3/compact.go).

use super::{Put, StoreClient, StoreError};
use std::time::Duration;
use tokio::time::Instant;

const KEY: &str = "compact_rev_key";
const INTERVAL: Duration = Duration::from_secs(300);
/// How often a replica reads the compaction revision, which another replica may have advanced.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Compacts the store periodically until dropped.
pub(crate) async fn run_compaction(store: &StoreClient) {
    let mut round = Round::default();
    let mut next_round = Instant::now() + INTERVAL;
    let mut rewinds = store.rewinds();
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        if rewinds.borrow_and_update().has_changed() {
            round = Round::default();
            store.forget_compaction();
        }
        if Instant::now() >= next_round {
            next_round = Instant::now() + INTERVAL;
            if let Err(error) = round.advance(store).await {
                tracing::warn!(%error, "failed to compact the store; retrying at the next interval");
            }
        }
        if let Ok((Some(stored), _)) = store.get(KEY).await {
            let text = String::from_utf8_lossy(&stored.value);
            store.is_compacted_to(text.parse().unwrap_or(0));
        }
    }
}

impl StoreClient {
    /// Compacts between the rounds. The other replicas are told afterwards, because a full store
    /// may take no write.
    pub(crate) async fn compact_early(&self, revision: i64) -> Result<(), StoreError> {
        self.compact(revision).await?;
        self.is_compacted_to(revision);
        tracing::debug!(revision, "compacted the store early");
        let seen = self.get(KEY).await?.0.map_or(0, |stored| stored.mod_revision);
        match self.put(KEY, revision.to_string().as_bytes(), seen, 0).await {
            Ok(_) | Err(StoreError::Full) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

#[derive(Default)]
struct Round {
    /// The last seen `mod_revision` of the key, or 0 if the key doesn't exist yet.
    seen: i64,
    /// The store's revision at the previous round.
    previous: i64,
}

impl Round {
    async fn advance(&mut self, store: &StoreClient) -> Result<(), StoreError> {
        let text = self.previous.to_string();
        let put = store.put(KEY, text.as_bytes(), self.seen, 0).await;
        if matches!(put, Err(StoreError::Full)) {
            // No replica can win this round, and only a compaction makes room.
            let compact_to = std::mem::replace(&mut self.previous, store.current_revision().await?);
            return store.compact(compact_to.max(1)).await;
        }
        match put? {
            Put::Done { revision } => {
                let compact_to = std::mem::replace(&mut self.previous, revision);
                self.seen = revision;
                if compact_to > 0 {
                    store.compact(compact_to).await?;
                    tracing::debug!(revision = compact_to, "compacted the store");
                }
            }
            Put::Conflict(found) => {
                // Another replica compacts in this round.
                // Record the key's and the store's revision for the next round.
                self.seen = found.map_or(0, |stored| stored.mod_revision);
                self.previous = store.current_revision().await?;
            }
        }
        Ok(())
    }
}
