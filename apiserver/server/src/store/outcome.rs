//! Determines the outcome of a write whose response was lost.
//!
//! If an update or a deletion was applied, it is the key's next change after the revision that it compared. A
//! creation is harder, because its condition, that the key is absent, holds again after a deletion. So the
//! key's current state proves nothing, and the request may still be in flight. Two measures solve this:
//! - A creation also requires that the store's identity record hasn't been written after a given
//!   revision. Writing the record again, with the same value, therefore revokes the creation: it
//!   fails if it arrives later.
//! - The key's history between the given revision and that write shows whether the creation was
//!   applied earlier.
//!
//! etcd before 3.4.31 or 3.5.13 can't show that history, so the outcome may stay unknown there.

use super::client::{bytes_of, kv, requiring_leader, revision_of};
use super::write::{belongs_to, put_of};
use super::{StoreClient, StoreError, StoreEvent, StoreWatch, WatchMessage, identity};
use proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use proto::etcdserverpb::{Compare, RequestOp, TxnRequest};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The timeout for reading the history of a key from a fast store.
const HISTORY_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval at which a progress request is repeated, because etcd drops such requests while a
/// watch catches up.
const PROGRESS_RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// A creation that may have reached the store.
pub(super) struct Creation<'a> {
    pub key: &'a str,
    pub value: &'a [u8],
    /// The revision that was passed to [`not_revoked`] for this request.
    pub since: i64,
    pub cluster: Option<u64>,
}

/// Returns a comparison that holds if the identity record hasn't been written after revision `since`.
/// [`StoreClient::outcome_of`] writes the record to revoke creations that carry this comparison.
pub(super) fn not_revoked(since: i64) -> Compare {
    Compare {
        result: CompareResult::Less.into(),
        target: CompareTarget::Mod.into(),
        key: bytes_of(identity::KEY),
        range_end: bytes::Bytes::new(),
        target_union: Some(TargetUnion::ModRevision(since + 1)),
    }
}

impl StoreClient {
    /// Whether another write is known to have come first: the key's next change after `revision` differs from
    /// `value`. `None` stands for a deletion.
    pub(super) async fn was_overtaken(&self, key: &str, revision: i64, value: Option<&[u8]>) -> bool {
        let next_change = async {
            let next_key = format!("{key}\0");
            let opened = StoreWatch::open(self, key.as_bytes(), next_key.as_bytes(), revision + 1).await;
            let mut watch = opened.ok()?;
            loop {
                if let WatchMessage::Events { events, .. } = watch.next(self).await.ok()? {
                    return events.into_iter().next();
                }
            }
        };
        match timeout(self.connectivity().scaled_timeout(HISTORY_TIMEOUT), next_change).await {
            Ok(Some(StoreEvent::Put { stored })) => Some(&stored.value[..]) != value,
            Ok(Some(StoreEvent::Delete { .. })) => value.is_some(),
            Ok(None) | Err(_) => false,
        }
    }

    /// Revokes the creation and returns the revision at which it was applied.
    /// `None` means that it wasn't applied and never will be.
    pub(super) async fn outcome_of(&self, creation: &Creation<'_>) -> Result<Option<i64>, StoreError> {
        let revoked = self.endpoints.attempt(|channel, identity| {
            let put = put_of(identity::KEY, identity.record.clone(), 0);
            let request = requiring_leader(TxnRequest {
                compare: belongs_to(&identity)
                    .into_iter()
                    .chain([not_revoked(creation.since)])
                    .collect(),
                success: vec![RequestOp { request: Some(put) }],
                failure: vec![super::write::read_of(identity::KEY)],
            });
            async move { kv(channel).txn(request).await }
        });
        let response = revoked.await?;
        let revoked_at = if response.succeeded {
            revision_of(response.header.as_ref())
        } else {
            super::write::found_by(&response, 0).map_or(0, |record| record.mod_revision)
        };
        if revoked_at <= creation.since || self.cluster() != creation.cluster {
            return Err(StoreError::Unavailable("the store was replaced".to_owned()));
        }
        let history = async {
            loop {
                match self.find_in_history(creation, revoked_at).await {
                    Err(StoreError::Unavailable(_)) => sleep(PROGRESS_RETRY_INTERVAL).await,
                    found => return found,
                }
            }
        };
        let found = timeout(self.connectivity().scaled_timeout(HISTORY_TIMEOUT), history).await;
        found.map_err(|_| StoreError::Unavailable("timed out waiting for a response".to_owned()))?
    }

    async fn find_in_history(&self, creation: &Creation<'_>, until: i64) -> Result<Option<i64>, StoreError> {
        let (key, next_key) = (creation.key.as_bytes(), format!("{}\0", creation.key));
        let mut watch = StoreWatch::open(self, key, next_key.as_bytes(), creation.since + 1).await?;
        loop {
            let seen = match timeout(PROGRESS_RETRY_INTERVAL, watch.next(self))
                .await
                .unwrap_or(Ok(WatchMessage::Created))?
            {
                WatchMessage::Created => {
                    watch.request_progress();
                    continue;
                }
                WatchMessage::Progress { revision } => revision,
                WatchMessage::Events { events, revision } => {
                    for event in events {
                        if let StoreEvent::Put { stored } = event
                            && stored.value == creation.value
                        {
                            return Ok(Some(stored.mod_revision));
                        }
                    }
                    revision
                }
            };
            if seen >= until {
                return Ok(None);
            }
        }
    }
}
