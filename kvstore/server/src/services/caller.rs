//! Lets the lock and election services call KV, Watch and Lease on behalf of their client.

use crate::local::Local;
use bytes::Bytes;
use futures::stream;
use kvstore_core::{LeaseId, Revision};
use proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use proto::etcdserverpb::kv_client::KvClient;
use proto::etcdserverpb::lease_client::LeaseClient;
use proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use proto::etcdserverpb::watch_client::WatchClient;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{
    Compare, DeleteRangeRequest, DeleteRangeResponse, LeaseGrantRequest, LeaseKeepAliveRequest,
    LeaseRevokeRequest, RangeRequest, RangeResponse, RequestOp, TxnRequest, TxnResponse, WatchCreateRequest,
    WatchRequest, WatchResponse, request_op,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataMap;
use tonic::{Extensions, Request, Status, Streaming};

/// The client's metadata that is passed on in calls on its behalf.
const CARRIED: [&str; 4] = ["token", "authorization", "hasleader", "client-api-version"];

/// A client of this member's other services, with the credentials of the original request.
#[derive(Clone)]
pub struct Caller {
    services: Local,
    metadata: MetadataMap,
    extensions: Extensions,
}

impl Caller {
    /// Splits `request` into a caller with its credentials, and its message.
    pub fn from_request<T>(services: &Local, request: Request<T>) -> (Self, T) {
        let (given, extensions, message) = request.into_parts();
        let mut metadata = MetadataMap::new();
        for key in CARRIED {
            if let Some(value) = given.get(key) {
                metadata.insert(key, value.clone());
            }
        }
        let caller = Self {
            services: services.clone(),
            metadata,
            extensions,
        };
        (caller, message)
    }

    fn request<T>(&self, message: T) -> Request<T> {
        Request::from_parts(self.metadata.clone(), self.extensions.clone(), message)
    }

    fn kv(&self) -> KvClient<Local> {
        KvClient::new(self.services.clone()).max_decoding_message_size(usize::MAX)
    }

    pub async fn range(&self, range: RangeRequest) -> Result<RangeResponse, Status> {
        let response = self.kv().range(self.request(range)).await;
        Ok(response.map_err(plain)?.into_inner())
    }

    /// Runs a transaction that executes `done` if the create revision of `key` is `revision`, and else
    /// `otherwise`. A missing key has create revision 0.
    pub async fn if_created_at(
        &self,
        key: Bytes,
        revision: Revision,
        done: Vec<request_op::Request>,
        otherwise: Vec<request_op::Request>,
    ) -> Result<TxnResponse, Status> {
        let ops = |ops: Vec<request_op::Request>| {
            let ops = ops.into_iter().map(|op| RequestOp { request: Some(op) });
            ops.collect()
        };
        let txn = TxnRequest {
            compare: vec![Compare {
                result: CompareResult::Equal as i32,
                target: CompareTarget::Create as i32,
                key,
                target_union: Some(TargetUnion::CreateRevision(revision.0)),
                ..Compare::default()
            }],
            success: ops(done),
            failure: ops(otherwise),
        };
        let response = self.kv().txn(self.request(txn)).await;
        Ok(response.map_err(plain)?.into_inner())
    }

    pub async fn delete(&self, key: Bytes) -> Result<DeleteRangeResponse, Status> {
        let delete = DeleteRangeRequest {
            key,
            ..DeleteRangeRequest::default()
        };
        let response = self.kv().delete_range(self.request(delete)).await;
        Ok(response.map_err(plain)?.into_inner())
    }

    /// Grants a lease of `ttl` seconds and returns its id.
    pub async fn grant(&self, ttl: i64) -> Result<LeaseId, Status> {
        let grant = LeaseGrantRequest { ttl, id: 0 };
        let mut leases = LeaseClient::new(self.services.clone());
        let granted = leases.lease_grant(self.request(grant)).await;
        Ok(LeaseId(granted.map_err(plain)?.into_inner().id))
    }

    pub async fn revoke(&self, id: LeaseId) -> Result<(), Status> {
        let mut leases = LeaseClient::new(self.services.clone());
        let revoked = leases
            .lease_revoke(self.request(LeaseRevokeRequest { id: id.0 }))
            .await;
        revoked.map(|_| ()).map_err(plain)
    }

    pub async fn renew(&self, id: LeaseId) -> Result<(), Status> {
        let mut leases = LeaseClient::new(self.services.clone());
        let renewal = self.request(stream::iter([LeaseKeepAliveRequest { id: id.0 }]));
        let mut responses = leases.lease_keep_alive(renewal).await?.into_inner();
        responses.message().await.map(|_| ())
    }

    /// Watches the keys of all `ranges`, in one stream.
    pub async fn watch(&self, ranges: Vec<WatchCreateRequest>) -> Result<Events, Status> {
        let (requests, queue) = mpsc::channel(ranges.len().max(1));
        for range in ranges {
            let request = WatchRequest {
                request_union: Some(RequestUnion::CreateRequest(range)),
            };
            requests
                .try_send(request)
                .map_err(|error| Status::internal(error.to_string()))?;
        }
        let mut watches = WatchClient::new(self.services.clone()).max_decoding_message_size(usize::MAX);
        let responses = watches.watch(self.request(ReceiverStream::new(queue))).await;
        let responses = responses.map_err(plain)?;
        Ok(Events {
            responses: responses.into_inner(),
            _requests: requests,
        })
    }
}

/// Converts an error as etcd's own client library does for known errors: only the text is kept, with the code
/// `Unknown` (etcd `client/v3/client.go`, `ContextError`).
fn plain(status: Status) -> Status {
    if status.message().starts_with("etcdserver: ") {
        return Status::unknown(status.message());
    }
    status
}

/// A stream of watches.
pub struct Events {
    responses: Streaming<WatchResponse>,
    /// The sender of the stream's requests. It is kept because dropping it would end the stream.
    _requests: mpsc::Sender<WatchRequest>,
}

impl Events {
    /// The next response, or `None` if a watch was cancelled because its start revision has been compacted.
    ///
    /// # Errors
    /// When the watch is rejected or the stream ends.
    pub async fn next(&mut self) -> Result<Option<WatchResponse>, Status> {
        let Some(response) = self.responses.message().await.map_err(plain)? else {
            return Err(Status::unknown("lost watcher waiting for delete"));
        };
        if !response.canceled {
            return Ok(Some(response));
        }
        if response.cancel_reason.is_empty() {
            return Ok(None);
        }
        Err(Status::unknown(response.cancel_reason))
    }
}

/// A request for the oldest key under `prefix`, which must end with `/`.
pub fn first_created(prefix: &Bytes) -> RangeRequest {
    RangeRequest {
        key: prefix.clone(),
        range_end: prefix_end(prefix),
        limit: 1,
        sort_target: SortTarget::Create as i32,
        sort_order: SortOrder::Ascend as i32,
        ..RangeRequest::default()
    }
}

/// A request for the newest key under `prefix` that was created before `revision`.
pub fn last_created_before(prefix: &Bytes, revision: Revision) -> RangeRequest {
    RangeRequest {
        sort_order: SortOrder::Descend as i32,
        max_create_revision: revision.0 - 1,
        ..first_created(prefix)
    }
}

pub fn prefix_end(prefix: &Bytes) -> Bytes {
    let mut end = prefix.to_vec();
    if let Some(last) = end.last_mut() {
        // The prefix ends with `/`, so this can't overflow.
        *last += 1;
    }
    end.into()
}
