//! KV: ranges, writes, transactions, compaction.

use super::{Shared, kv_stream};
use crate::access::Caller;
use crate::reply::expect_response;
use crate::status;
use crate::store::read;
use kvstore_core::{
    Authorizer, Command, Error, PageCounts, Read, Rejection, Reservation, Revision, check_delete, check_put,
    check_range, check_txn, is_read_only, put_cost, put_demand, read_only_txn, txn_cost, txn_demand,
};
use kvstore_storage::StateView;
use proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse,
    RangeRequest, RangeResponse, RequestOp, TxnRequest, TxnResponse, kv_server, request_op,
};
use std::sync::Arc;
use support::Bug;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

/// A response, and the memory that was reserved for it.
pub type Reserved<T> = (T, Option<Reservation>);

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
        let (response, _) = self.shared.write(&command).await?;
        let mut response = expect_response!(Ok(response), Put);
        self.shared.consensus.complete_header(&mut response.header);
        Ok(response)
    }

    pub async fn handle_txn(&self, request: Request<TxnRequest>) -> Result<Reserved<TxnResponse>, Status> {
        self.shared.check_leader(&request)?;
        let message = request.get_ref();
        let cost = txn_cost(message);
        self.shared.quota.admit(cost).await?;
        match check_txn(message, self.shared.max_txn_ops) {
            Err(Rejection::NestedTooDeep) if self.shared.store.has_bug(Bug::UndecodableCommand) => {}
            checked => checked.map_err(status::rejected)?,
        }
        self.shared.check_size(message)?;
        let (mut response, reservation) = if is_read_only(message) {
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
            let (response, reservation) = self.shared.write(&command).await?;
            (expect_response!(Ok(response), Txn), reservation)
        };
        self.shared.consensus.complete_header(&mut response.header);
        Ok((response, reservation))
    }

    pub async fn handle_delete(
        &self,
        request: Request<DeleteRangeRequest>,
    ) -> Result<Reserved<DeleteRangeResponse>, Status> {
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
        let (response, reservation) = self.shared.write(&command).await?;
        let mut response = expect_response!(Ok(response), DeleteRange);
        self.shared.consensus.complete_header(&mut response.header);
        Ok((response, reservation))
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

/// Authorizes a range and executes it with `handler` on `view`, which must be taken after [`admit_range`].
pub(super) async fn handle_range<A: Send + 'static>(
    shared: &Shared,
    view: Arc<StateView>,
    caller: Option<&Caller>,
    request: &RangeRequest,
    handler: impl Fn(&dyn Read, &RangeRequest, &PageCounts) -> Result<A, Error> + Send + 'static,
) -> Result<A, Status> {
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
async fn handle_txn(shared: &Shared, request: &Request<TxnRequest>) -> Result<Reserved<TxnResponse>, Status> {
    let message = request.get_ref();
    if !is_serializable(&message.success) || !is_serializable(&message.failure) {
        shared.barrier.wait().await?;
    }
    let caller = shared.access.caller_of(request).await?;
    let view = shared.store.view();
    if let Some(authorizer) = shared.access.authorizer(&*view, caller.as_ref())? {
        authorizer.txn(&*view, message).map_err(status::failed)?;
    }
    let memory = Arc::clone(&shared.store.responses);
    let response = read(&shared.store, view, message, move |view, message| {
        let mut reservation = memory.reserve();
        Ok((read_only_txn(view, message, &mut reservation)?, Some(reservation)))
    });
    response.await.map_err(status::failed)
}

#[tonic::async_trait]
impl kv_server::Kv for KvService {
    async fn range(&self, _: Request<RangeRequest>) -> Result<Response<RangeResponse>, Status> {
        // The router sends these calls to `kv_range`, which can send a response that is larger than memory.
        Err(status::unknown_method())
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
        Ok(Response::new(self.handle_delete(request).await?.0))
    }

    async fn txn(&self, request: Request<TxnRequest>) -> Result<Response<TxnResponse>, Status> {
        Ok(Response::new(self.handle_txn(request).await?.0))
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
