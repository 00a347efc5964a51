//! Conditional writes, and what is known about their outcome.
//!
//! Invariants:
//! - A write takes effect at most once. An update or a deletion compares a revision that never recurs, so it
//!   may be retried. A creation requires that the key is absent, which can recur, so it is retried only once
//!   it is certain that the earlier attempt wasn't applied and never will be ([`super::outcome`]).
//! - After an attempt without a response, a failed comparison proves nothing, because that attempt may have
//!   caused it. The outcome is then [`StoreError::Unknown`], unless the key's history shows that a different
//!   write came first. Finding our own value in the store proves nothing either, because two clients can make
//!   the same change.

use super::client::{bytes_of, guarded, kv, requiring_leader, revision_of, traced};
use super::endpoints::{RetryPolicy, StoreIdentity};
use super::fence::{Fence, begins_with};
use super::outcome::{Creation, not_revoked};
use super::{StoreClient, StoreError, Stored, identity};
use crate::user::UserInfo;
use bytes::Bytes;
use proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use proto::etcdserverpb::request_op::Request as Op;
use proto::etcdserverpb::response_op::Response as OpResponse;
use proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, TxnResponse,
};
use proto::mvccpb::KeyValue;
use support::Bug;

/// A creation fails after this many attempts without a response.
const CREATION_ATTEMPTS: usize = 4;

/// The outcome of a conditional write.
#[derive(Debug, Clone)]
pub(crate) enum Put {
    Done {
        revision: i64,
    },
    /// The condition failed and nothing was written. Contains the key's current value, if any.
    Conflict(Option<Stored>),
}

/// The conditions of a write.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Guard<'a> {
    /// The expected `mod_revision` of the key, or 0 if it must be absent.
    pub revision: i64,
    /// The store key of a Lease, and the term that the Lease must still have.
    pub term: Option<&'a (String, Fence)>,
    /// The user and the field manager, for the history.
    pub author: Option<(&'a UserInfo, &'a str)>,
}

impl From<i64> for Guard<'_> {
    fn from(revision: i64) -> Self {
        Self {
            revision,
            term: None,
            author: None,
        }
    }
}

/// The result of a write's last transaction.
enum TxnResult {
    Done(i64),
    Failed {
        found: Option<KeyValue>,
        /// Whether an earlier attempt may have been applied.
        in_doubt: bool,
    },
}

impl StoreClient {
    /// Writes `value` if `guard` holds. A caller that creates a key and must know whether its own write
    /// succeeded has to use a value that no other client would write.
    pub(crate) async fn put<'a>(
        &self,
        key: &str,
        value: &[u8],
        guard: impl Into<Guard<'a>>,
        lease: i64,
    ) -> Result<Put, StoreError> {
        let guard = guard.into();
        let sealed = self.endpoints.codec.seal(key, value);
        let mut request = guarded(key, guard.revision, put_of(key, sealed, lease));
        if self.injected_bug.is(Bug::UnguardedWrite) {
            request.compare.clear();
        }
        if guard.revision == 0 && !self.injected_bug.is(Bug::UnknownWriteRepeated) {
            return Box::pin(self.create(request, key, value, guard)).await;
        }
        let result = self.txn(key, request, guard, RetryPolicy::Always, None).await?;
        self.outcome(result, key, guard, Some(value)).await
    }

    async fn create(
        &self,
        request: TxnRequest,
        key: &str,
        value: &[u8],
        guard: Guard<'_>,
    ) -> Result<Put, StoreError> {
        // The outcome of a lost creation can only be determined if the store supports progress requests,
        // because only a progress notification proves that the key's history has no further event.
        if !self.knows_progress() || !self.can_fence() {
            let result = self
                .txn(key, request, guard, RetryPolicy::NeverButWait, None)
                .await?;
            return self.outcome(result, key, guard, Some(value)).await;
        }
        for _ in 0..CREATION_ATTEMPTS {
            let mut creation = Creation {
                key,
                value,
                since: 0,
                cluster: self.cluster(),
            };
            let result = self
                .txn(
                    key,
                    request.clone(),
                    guard,
                    RetryPolicy::Never,
                    Some(&mut creation.since),
                )
                .await;
            let Err(unknown @ StoreError::Unknown(_)) = result else {
                return self.outcome(result?, key, guard, Some(value)).await;
            };
            if let Some(revision) = Box::pin(self.outcome_of(&creation)).await.map_err(|_| unknown)? {
                return Ok(Put::Done { revision });
            }
        }
        Err(StoreError::Unavailable(
            "timed out waiting for a response".to_owned(),
        ))
    }

    /// Deletes the key if `guard` holds.
    pub(crate) async fn delete<'a>(&self, key: &str, guard: impl Into<Guard<'a>>) -> Result<Put, StoreError> {
        let guard = guard.into();
        let delete = DeleteRangeRequest {
            key: bytes_of(key),
            ..Default::default()
        };
        let request = guarded(key, guard.revision, Op::RequestDeleteRange(delete));
        let result = self.txn(key, request, guard, RetryPolicy::Always, None).await?;
        self.outcome(result, key, guard, None).await
    }

    /// Whether the store supports fenced writes. Stores without a cluster ID support only a few
    /// forms of `Txn`.
    pub(crate) fn can_fence(&self) -> bool {
        self.cluster() != Some(0)
    }

    /// Turns a transaction's result into the write's outcome.
    /// `value` is the written value, or `None` for a deletion.
    async fn outcome(
        &self,
        result: TxnResult,
        key: &str,
        guard: Guard<'_>,
        value: Option<&[u8]>,
    ) -> Result<Put, StoreError> {
        let (found, in_doubt) = match result {
            TxnResult::Done(revision) => return Ok(Put::Done { revision }),
            TxnResult::Failed { found, in_doubt } => {
                (found.map(|kv| self.endpoints.codec.read(kv)), in_doubt)
            }
        };
        if in_doubt && self.injected_bug.is(Bug::UnknownWriteRepeated) {
            let same = found.as_ref().filter(|found| Some(&found.value[..]) == value);
            let done = same.map(|same| Put::Done {
                revision: same.mod_revision,
            });
            return Ok(done.unwrap_or(Put::Conflict(found)));
        }
        if in_doubt && !Box::pin(self.was_overtaken(key, guard.revision, value)).await {
            let why = "the store's response was lost, and the object has changed since";
            return Err(StoreError::Unknown(why.to_owned()));
        }
        Ok(Put::Conflict(found))
    }

    /// Sends a conditional write. It also compares the identity record, because another cluster's store may
    /// appear at the same address after any reconnect. If `revocable` is set, the write also carries the
    /// comparison `not_revoked`, and `revocable` receives the revision that the last attempt passed to it.
    async fn txn(
        &self,
        key: &str,
        mut request: TxnRequest,
        guard: Guard<'_>,
        repeat: RetryPolicy,
        mut revocable: Option<&mut i64>,
    ) -> Result<TxnResult, StoreError> {
        let term = guard.term.filter(|_| !self.injected_bug.is(Bug::UnfencedLeader));
        let mut beginning = term.map(|(_, fence)| fence.beginning()).unwrap_or_default();
        request.failure.extend(term.map(|(key, _)| read_of(key)));
        request
            .failure
            .extend(revocable.is_some().then(|| read_of(identity::KEY)));
        let mut in_doubt = false;
        let mut has_reidentified = false;
        request.success.extend(self.note_of(key, guard));
        loop {
            let seen = self.endpoints.identity().await.ok();
            let since = revocable.as_deref_mut().map(|since| {
                *since = self.endpoints.newest_revision();
                *since
            });
            let write = self.endpoints.attempt_write(repeat, |channel, identity| {
                let mut request = request.clone();
                request.compare.extend(belongs_to(&identity));
                request.compare.extend(since.map(not_revoked));
                request
                    .compare
                    .extend(term.into_iter().flat_map(|(key, _)| begins_with(key, &beginning)));
                let request = requiring_leader(request);
                async move { kv(channel).txn(request).await }
            });
            let written = traced("etcdserverpb.KV/Txn", Box::pin(write)).await;
            // A full store still takes a deletion, but not together with a note.
            if matches!(written, Err(StoreError::Full | StoreError::TooLarge(_))) && request.success.len() > 1
            {
                request.success.truncate(1);
                continue;
            }
            let (response, was_repeated) = written.map_err(|error| error.after_doubt(in_doubt))?;
            self.connectivity().confirmed();
            in_doubt |= was_repeated;
            if response.succeeded {
                return Ok(TxnResult::Done(revision_of(response.header.as_ref())));
            }
            let found = found_by(&response, 0);
            if found.map_or(0, |kv| kv.mod_revision) != guard.revision {
                let found = found.cloned();
                return Ok(TxnResult::Failed { found, in_doubt });
            }
            if let Some((_, fence)) = term {
                let lease = found_by(&response, 1).filter(|lease| fence.is_named_in(&lease.value));
                let lease = lease.ok_or_else(|| StoreError::Fenced.after_doubt(in_doubt))?;
                if !lease.value.starts_with(&beginning) {
                    beginning = lease.value.clone();
                    continue;
                }
            }
            // If the identity record was rewritten to revoke another write, this write failed too.
            // It is sent again.
            let record = found_by(&response, request.failure.len() - 1);
            if since
                .zip(record)
                .is_some_and(|(since, record)| record.mod_revision > since)
            {
                continue;
            }
            // All other comparisons held, so the identity record has changed: the store was wiped.
            let reidentified = if std::mem::replace(&mut has_reidentified, true) {
                Err(StoreError::Unavailable(
                    "the store's identity record was changed concurrently".to_owned(),
                ))
            } else {
                Box::pin(self.endpoints.reidentify(seen.as_ref())).await
            };
            reidentified.map_err(|error| error.after_doubt(in_doubt))?;
        }
    }
}

pub(super) fn put_of(key: &str, value: Bytes, lease: i64) -> Op {
    Op::RequestPut(PutRequest {
        key: bytes_of(key),
        value,
        lease,
        ..Default::default()
    })
}

pub(super) fn read_of(key: &str) -> RequestOp {
    let read = RangeRequest {
        key: bytes_of(key),
        ..Default::default()
    };
    RequestOp {
        request: Some(Op::RequestRange(read)),
    }
}

/// Returns the result of the read at `index` in the failure branch of a `Txn`.
pub(super) fn found_by(response: &TxnResponse, index: usize) -> Option<&KeyValue> {
    match &response.responses.get(index)?.response {
        Some(OpResponse::ResponseRange(range)) => range.kvs.first(),
        _ => None,
    }
}

/// Returns the comparison that the store has this identity record.
/// Returns `None` for stores without a cluster ID, which support only a few forms of `Txn`.
pub(super) fn belongs_to(identity: &StoreIdentity) -> Option<Compare> {
    (identity.cluster != 0).then(|| Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Value.into(),
        key: Bytes::from_static(identity::KEY.as_bytes()),
        range_end: Bytes::new(),
        target_union: Some(TargetUnion::Value(identity.record.clone())),
    })
}
