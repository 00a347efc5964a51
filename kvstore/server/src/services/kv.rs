//! KV: ranges, writes, transactions, compaction.

use super::{Shared, kv_stream};
use crate::access::Caller;
use crate::reply::expect_response;
use crate::status;
use crate::store::read;
use kvstore_core::{
    Authorizer, Command, Error, PageCounts, Read, Revision, check_delete, check_put, check_range, check_txn,
    is_read_only, put_cost, put_demand, range_page, read_only_txn, txn_cost, txn_demand,
};
use proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse,
    RangeRequest, RangeResponse, RequestOp, TxnRequest, TxnResponse, kv_server, request_op,
};
use std::sync::Arc;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

/// etcd's KV service.
#[derive(Clone)]
pub struct KvService {
    shared: Shared,
}

impl KvService {
    pub fn new(shared: Shared) -> Self {
        Self { shared }
    }

    pub async fn handle_put(&self, request: Request<PutRequest>) -> Result<PutResponse, Status> {
        self.shared.check_leader(&request)?;
        let cost = put_cost(request.get_ref());
        self.shared.quota.admit(cost).await?;
        check_put(request.get_ref()).map_err(status::rejected)?;
        let header = self.shared.access.header(&request).await?;
        self.shared.check_size(request.get_ref())?;
        let claim = self
            .shared
            .claim_space(&request, cost, Authorizer::put, put_demand);
        let _claim = claim.await?;
        let command = Command {
            header,
            put: Some(request.into_inner()),
            ..Command::default()
        };
        let mut response = expect_response!(self.shared.consensus.propose(&command).await?, Put);
        self.shared.consensus.complete_header(&mut response.header);
        Ok(response)
    }

    pub async fn handle_txn(&self, request: Request<TxnRequest>) -> Result<TxnResponse, Status> {
        self.shared.check_leader(&request)?;
        let message = request.get_ref();
        let cost = txn_cost(message);
        self.shared.quota.admit(cost).await?;
        check_txn(message, self.shared.max_txn_ops).map_err(status::rejected)?;
        self.shared.check_size(message)?;
        let mut response = if is_read_only(message) {
            handle_txn(&self.shared, &request).await?
        } else {
            let claim = self
                .shared
                .claim_space(&request, cost, Authorizer::txn, txn_demand);
            let _claim = claim.await?;
            let command = Command {
                header: self.shared.access.header(&request).await?,
                txn: Some(request.into_inner()),
                ..Command::default()
            };
            expect_response!(self.shared.consensus.propose(&command).await?, Txn)
        };
        self.shared.consensus.complete_header(&mut response.header);
        Ok(response)
    }
}

/// Validates a range request and, unless it is serializable, waits for the read barrier. Returns the caller.
pub(super) async fn admit_range(
    shared: &Shared,
    request: &Request<RangeRequest>,
) -> Result<Option<Caller>, Status> {
    shared.check_leader(request)?;
    shared.store.metrics.state.ranges.inc();
    let message = request.get_ref();
    check_range(message).map_err(status::rejected)?;
    if !message.serializable {
        shared.check_voter()?;
        shared.barrier.wait().await?;
    }
    shared.access.caller_of(request).await
}

/// Authorizes a range and executes it with `handler` on this member's state. Call [`admit_range`] first.
pub(super) async fn handle_range<A: Send + 'static>(
    shared: &Shared,
    caller: Option<&Caller>,
    request: &RangeRequest,
    handler: fn(&dyn Read, &RangeRequest, &PageCounts) -> Result<A, Error>,
) -> Result<A, Status> {
    let view = shared.store.view();
    shared.access.check_range(&*view, caller, request)?;
    let begun = Instant::now();
    let counts = Arc::clone(&shared.page_counts);
    let found = read(&shared.store, view, request, move |view, request| {
        handler(view, request, &counts)
    })
    .await;
    shared.store.metrics.state.range(found.is_ok(), begun.elapsed());
    found.map_err(status::failed)
}

/// Whether a read-only transaction may return stale data.
/// This is the case if all of its ranges are serializable.
fn is_serializable(ops: &[RequestOp]) -> bool {
    ops.iter().all(|op| match &op.request {
        Some(request_op::Request::RequestRange(range)) => range.serializable,
        _ => false,
    })
}

/// Executes a read-only transaction on this member's state.
/// Unless it is serializable, it first waits for the read barrier.
async fn handle_txn(shared: &Shared, request: &Request<TxnRequest>) -> Result<TxnResponse, Status> {
    let message = request.get_ref();
    if !is_serializable(&message.success) || !is_serializable(&message.failure) {
        shared.barrier.wait().await?;
    }
    let caller = shared.access.caller_of(request).await?;
    let view = shared.store.view();
    if let Some(authorizer) = shared.access.authorizer(&*view, caller.as_ref())? {
        authorizer.txn(&*view, message).map_err(status::failed)?;
    }
    let response = read(&shared.store, view, message, read_only_txn).await;
    response.map_err(status::failed)
}

#[tonic::async_trait]
impl kv_server::Kv for KvService {
    async fn range(&self, request: Request<RangeRequest>) -> Result<Response<RangeResponse>, Status> {
        let caller = admit_range(&self.shared, &request).await?;
        let mut response = handle_range(&self.shared, caller.as_ref(), request.get_ref(), range_page).await?;
        self.shared.consensus.complete_header(&mut response.header);
        Ok(Response::new(response))
    }

    type RangeStreamStream = kv_stream::RangeStream;

    async fn range_stream(
        &self,
        request: Request<RangeRequest>,
    ) -> Result<Response<Self::RangeStreamStream>, Status> {
        kv_stream::check(request.get_ref())?;
        let caller = admit_range(&self.shared, &request).await?;
        let stream = kv_stream::start(self.shared.clone(), caller, request.into_inner()).await?;
        Ok(Response::new(stream))
    }

    async fn put(&self, request: Request<PutRequest>) -> Result<Response<PutResponse>, Status> {
        self.handle_put(request).await.map(Response::new)
    }

    async fn delete_range(
        &self,
        request: Request<DeleteRangeRequest>,
    ) -> Result<Response<DeleteRangeResponse>, Status> {
        self.shared.check_leader(&request)?;
        check_delete(request.get_ref()).map_err(status::rejected)?;
        let header = self.shared.access.header(&request).await?;
        let request = request.into_inner();
        self.shared.check_size(&request)?;
        let command = Command {
            header,
            delete_range: Some(request),
            ..Command::default()
        };
        let mut response = expect_response!(self.shared.consensus.propose(&command).await?, DeleteRange);
        self.shared.consensus.complete_header(&mut response.header);
        Ok(Response::new(response))
    }

    async fn txn(&self, request: Request<TxnRequest>) -> Result<Response<TxnResponse>, Status> {
        self.handle_txn(request).await.map(Response::new)
    }

    /// Old versions are removed from disk in the background.
    /// With `physical`, the response waits until this member has removed them.
    async fn compact(
        &self,
        request: Request<CompactionRequest>,
    ) -> Result<Response<CompactionResponse>, Status> {
        self.shared.check_leader(&request)?;
        self.shared.access.require_admin(&request).await?;
        let request = request.into_inner();
        let command = Command {
            compaction: Some(request),
            ..Command::default()
        };
        let mut response = expect_response!(self.shared.consensus.propose(&command).await?, Compaction);
        if request.physical {
            let mut compacted = self.shared.store.maintenance.compacted();
            let done = compacted
                .wait_for(|done| *done >= Revision(request.revision))
                .await;
            done.map_err(|_| status::stopped())?;
        }
        self.shared.consensus.complete_header(&mut response.header);
        Ok(Response::new(response))
    }
}
