//! A queue of candidates for a lock or election. Each has a key that its lease keeps alive, and the oldest
//! key wins (etcd `client/v3/concurrency/{key,mutex,election,session}.go`).
//!
//! This differs from etcd in three ways, all on the safe side. A waiting candidate gets an error as soon as
//! its key disappears. A lease that was created for a candidate is kept alive while the candidate waits. A
//! candidate whose client disconnects leaves the queue at once.

use super::caller::{Caller, first_created, last_created_before};
use crate::status;
use bytes::Bytes;
use kvstore_core::{LeaseId, Revision};
use proto::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, ResponseHeader, WatchCreateRequest, request_op, response_op,
};
use proto::mvccpb::KeyValue;
use proto::mvccpb::event::EventType;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use tonic::Status;

/// The time to live of the lease that is created for a candidate without a lease, in seconds (etcd
/// `defaultSessionTTL`).
const SESSION_TTL: i64 = 60;
const SESSION_RENEWAL_INTERVAL: Duration = Duration::from_secs(20);

/// The request of a candidate.
pub struct Entry {
    pub name: Bytes,
    /// The candidate's lease. If this is `LeaseId::NONE`, a new lease is granted.
    pub lease: LeaseId,
    pub value: Bytes,
}

/// A candidate's position in the queue.
#[derive(Debug, Clone)]
pub struct QueuePosition {
    /// The name of the lock or election, followed by `/`.
    pub prefix: Bytes,
    pub key: Bytes,
    /// The revision at which the candidate's key was created, which determines its position.
    pub revision: Revision,
    pub lease: LeaseId,
    /// Whether the lease was granted only for this candidate.
    own_lease: bool,
    /// The value of the key, if it existed already.
    pub present: Option<Bytes>,
    /// The header of the response in which the candidate joined the queue or, later, reached its front.
    pub header: Option<ResponseHeader>,
    first: bool,
}

/// The key prefix of a lock or election: `name`, followed by `/`.
pub fn prefix(name: &Bytes) -> Bytes {
    [&name[..], b"/"].concat().into()
}

/// Returns `lease`, or grants a new one if the client named none.
pub async fn lease_or_new(caller: &Caller, lease: LeaseId) -> Result<LeaseId, Status> {
    match lease {
        LeaseId::NONE => caller.grant(SESSION_TTL).await,
        lease => Ok(lease),
    }
}

/// Adds a candidate to the queue, or finds the position that its lease already has.
pub async fn enter(caller: &Caller, entry: Entry) -> Result<QueuePosition, Status> {
    let own_lease = entry.lease == LeaseId::NONE;
    let lease = lease_or_new(caller, entry.lease).await?;
    let entered = enqueue(caller, &entry, lease).await;
    if entered.is_err() && own_lease {
        // If this fails, the lease expires by itself.
        let _ = caller.revoke(lease).await;
    }
    entered.map(|position| QueuePosition {
        own_lease,
        ..position
    })
}

async fn enqueue(caller: &Caller, entry: &Entry, lease: LeaseId) -> Result<QueuePosition, Status> {
    let prefix = prefix(&entry.name);
    let key = Bytes::from([&prefix[..], format!("{:x}", lease.0).as_bytes()].concat());
    let put = PutRequest {
        key: key.clone(),
        value: entry.value.clone(),
        lease: lease.0,
        ..PutRequest::default()
    };
    let get = RangeRequest {
        key: key.clone(),
        ..RangeRequest::default()
    };
    let holder = || request_op::Request::RequestRange(first_created(&prefix));
    let done = vec![request_op::Request::RequestPut(put), holder()];
    let otherwise = vec![request_op::Request::RequestRange(get), holder()];
    let reply = caller
        .if_created_at(key.clone(), Revision::NONE, done, otherwise)
        .await?;
    let now = reply.header.as_ref().map_or(0, |header| header.revision);
    let mut found = reply
        .responses
        .into_iter()
        .map(|response| match response.response {
            Some(response_op::Response::ResponseRange(range)) => range.kvs.into_iter().next(),
            _ => None,
        });
    let present = found.next().flatten();
    let holder = found.next().flatten();
    let revision = present.as_ref().map_or(now, |kv| kv.create_revision);
    Ok(QueuePosition {
        prefix,
        key,
        revision: Revision(revision),
        lease,
        own_lease: false,
        present: present.map(|kv| kv.value),
        header: reply.header,
        first: holder.is_none_or(|kv| kv.create_revision == revision),
    })
}

impl QueuePosition {
    /// Waits until all earlier candidates have left.
    /// Returns `false` if this candidate's key was deleted meanwhile.
    async fn wait(&mut self, caller: &Caller) -> Result<bool, Status> {
        if self.first {
            return Ok(true);
        }
        loop {
            let before = caller
                .range(last_created_before(&self.prefix, self.revision))
                .await?;
            let Some(kv) = before.kvs.into_iter().next() else {
                break;
            };
            let since = before.header.map_or(0, |header| header.revision);
            if !self.wait_for_deletion(caller, kv.key, Revision(since)).await? {
                return Ok(false);
            }
        }
        // Check again: the lease may have expired while waiting.
        let own = RangeRequest {
            key: self.key.clone(),
            ..RangeRequest::default()
        };
        let own = caller.range(own).await?;
        self.header = own.header;
        let still = |kv: &KeyValue| Revision(kv.create_revision) == self.revision;
        Ok(own.kvs.first().is_some_and(still))
    }

    /// Waits until `key` may have been deleted. Returns `false` if this candidate's own key was
    /// deleted instead.
    async fn wait_for_deletion(&self, caller: &Caller, key: Bytes, since: Revision) -> Result<bool, Status> {
        let watched = [key, self.key.clone()].map(|key| WatchCreateRequest {
            key,
            start_revision: since.0,
            ..WatchCreateRequest::default()
        });
        let mut events = caller.watch(watched.into()).await?;
        while let Some(response) = events.next().await? {
            for event in response.events {
                if event.r#type() == EventType::Delete {
                    return Ok(event.kv.is_none_or(|kv| kv.key != self.key));
                }
            }
        }
        Ok(true)
    }

    /// Renews the lease, if it was granted for this candidate, until the future is dropped.
    async fn keep_alive(&self, caller: &Caller) {
        loop {
            tokio::time::sleep(SESSION_RENEWAL_INTERVAL).await;
            if self.own_lease
                && let Err(status) = caller.renew(self.lease).await
            {
                tracing::debug!(%status, "failed to renew the lease of a lock or election candidate");
            }
        }
    }

    /// Removes the candidate from the queue.
    pub async fn leave(&self, caller: &Caller) -> Result<Option<ResponseHeader>, Status> {
        if self.own_lease {
            return caller.revoke(self.lease).await.map(|()| None);
        }
        resign(caller, self.key.clone(), self.revision).await
    }
}

/// Deletes `key`, if it is still the one created at `revision`.
pub async fn resign(
    caller: &Caller,
    key: Bytes,
    revision: Revision,
) -> Result<Option<ResponseHeader>, Status> {
    let delete = DeleteRangeRequest {
        key: key.clone(),
        ..DeleteRangeRequest::default()
    };
    let delete = vec![request_op::Request::RequestDeleteRange(delete)];
    let response = caller.if_created_at(key, revision, delete, Vec::new()).await?;
    Ok(response.header)
}

/// Waits until `position` is at the front of the queue. This runs in its own task, so that the candidate is
/// removed even if the client disconnects and the call is dropped.
///
/// # Errors
/// The status that `lost` returns, if the candidate's key was deleted meanwhile.
pub async fn hold(
    caller: Caller,
    position: QueuePosition,
    lost: fn() -> Status,
    cancel: CancellationToken,
) -> Result<QueuePosition, Status> {
    let (responder, held) = oneshot::channel();
    support::spawn(wait_for_turn(caller, position, lost, cancel, responder));
    held.await.map_err(|_| status::stopped())?
}

async fn wait_for_turn(
    caller: Caller,
    mut position: QueuePosition,
    lost: fn() -> Status,
    cancel: CancellationToken,
    mut responder: oneshot::Sender<Result<QueuePosition, Status>>,
) {
    let seat = position.clone();
    let outcome = tokio::select! {
        biased;
        () = responder.closed() => Err(Status::cancelled("the client has disconnected")),
        // This member is stopping. Keep the key, so that the client can continue on another member.
        () = cancel.cancelled() => {
            let _ = responder.send(Err(status::stopped()));
            return;
        }
        held = position.wait(&caller) => match held {
            Ok(true) => Ok(()),
            Ok(false) => Err(lost()),
            Err(status) => Err(status),
        },
        () = seat.keep_alive(&caller) => return,
    };
    // If the client has just disconnected, it doesn't know that it has won, so its key must be removed.
    let unheard = match outcome {
        Ok(()) => responder.send(Ok(position)).is_err(),
        Err(status) => {
            let _ = responder.send(Err(status));
            true
        }
    };
    if unheard && let Err(status) = seat.leave(&caller).await {
        // The key is deleted anyway when its lease expires.
        tracing::debug!(%status, "failed to withdraw from an election or lock");
    }
}
