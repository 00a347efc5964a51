//! How full the store is, and when that calls for a compaction before its time.

use super::client::revision_of;
use super::endpoints::cluster_of;
use super::{StoreClient, StoreError, own_error};
use proto::etcdserverpb::StatusRequest;
use proto::etcdserverpb::maintenance_client::MaintenanceClient;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::Instant;

/// A store with less room than this refuses a large ConfigMap, and counts as full.
pub(crate) const MIN_ROOM: u64 = 1 << 20;
/// How much history an early compaction keeps for lists in pages and for watches that lag.
/// The next one follows after half as long.
const RETENTION: Duration = Duration::from_secs(30);
/// The same for a store that is almost full.
const RETENTION_WHEN_FULL: Duration = Duration::from_secs(6);

/// The bytes of all versions in the store, and their limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Space {
    pub used: u64,
    pub quota: u64,
}

#[derive(Default)]
pub(crate) struct EarlyCompaction {
    /// The store's revisions since the last early compaction, oldest first.
    revisions: VecDeque<(Instant, i64)>,
    compacted_at: Option<Instant>,
}

impl Space {
    pub(crate) fn free(self) -> u64 {
        self.quota.saturating_sub(self.used)
    }
}

impl StoreClient {
    /// Returns the store's space and revision. The quota is the lower of the store's own and `configured`.
    /// etcd before 3.6 reports none.
    pub(crate) async fn space(&self, configured: Option<u64>) -> Result<(Option<Space>, i64), StoreError> {
        let status = self
            .endpoints
            .attempt(
                |channel, _| async move { MaintenanceClient::new(channel).status(StatusRequest {}).await },
            )
            .await?;
        // Such a member may be behind, and may not know how much room the others have.
        if status.leader == 0 && cluster_of(status.header.as_ref()) != 0 || own_error(&status).is_some() {
            let why = "the member can't speak for the whole store";
            return Err(StoreError::Unavailable(why.to_owned()));
        }
        let quotas = [u64::try_from(status.db_size_quota).ok(), configured];
        let quota = quotas.into_iter().flatten().filter(|quota| *quota > 0).min();
        let used = u64::try_from(status.db_size_in_use).unwrap_or(0);
        Ok((
            quota.map(|quota| Space { used, quota }),
            revision_of(status.header.as_ref()),
        ))
    }
}

impl EarlyCompaction {
    /// Returns the revision to compact to, if old versions take half as much as is free. `live` is the size
    /// of the current versions. While the server still lists them, it is unknown, and a compaction would
    /// break those lists.
    pub(crate) fn due(
        &mut self,
        now: Instant,
        revision: i64,
        space: Space,
        live: Option<u64>,
    ) -> Option<i64> {
        self.revisions
            .retain(|(at, earlier)| now - *at <= 2 * RETENTION && *earlier <= revision);
        self.revisions.push_back((now, revision));
        let kept = if space.free() < space.quota / 8 {
            RETENTION_WHEN_FULL
        } else {
            RETENTION
        };
        let has_rested = self.compacted_at.is_none_or(|at| now - at >= kept / 2);
        if space.used.saturating_sub(live?) <= space.free() / 2 || !has_rested {
            return None;
        }
        let old = self.revisions.partition_point(|(at, _)| now - *at >= kept);
        let (_, revision) = self.revisions.drain(..old).next_back()?;
        self.compacted_at = Some(now);
        Some(revision)
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, EarlyCompaction, Instant, Space};

    #[tokio::test]
    async fn the_fuller_the_store_is_with_old_versions_the_less_history_it_keeps() {
        // The store has one revision a second.
        let compactions = |used, live| {
            let began = Instant::now();
            let mut compaction = EarlyCompaction::default();
            let due = (0..100_u32).filter_map(|second| {
                let now = began + Duration::from_secs(second.into());
                Some((
                    second,
                    compaction.due(now, second.into(), Space { used, quota: 100 }, live)?,
                ))
            });
            due.take(2).collect::<Vec<_>>()
        };
        assert_eq!(compactions(60, Some(50)), []);
        assert_eq!(compactions(60, None), []);
        assert_eq!(compactions(60, Some(10)), [(30, 0), (45, 15)]);
        assert_eq!(compactions(95, Some(50)), [(6, 0), (9, 3)]);
    }
}
