//! The fast path of `KV.Range`, which copies stored records into the response without decoding them.

use super::{Shared, kv};
use crate::encoded::{self, Encoded, EncodedCodec};
use crate::route::Route;
use crate::status;
use crate::store::{Store, read};
use crate::unary::Reply;
use bytes::Bytes;
use futures::FutureExt as _;
use futures::stream::{self, Stream, StreamExt as _, TryStreamExt as _};
use http::Request as HttpRequest;
use kvstore_core::{
    EncodedRange, Error, PageCounts, Read, Remainder, Reservation, encoded_range, range_page,
};
use kvstore_storage::StateView;
use proto::etcdserverpb::{RangeRequest, RangeResponse};
use std::sync::Arc;
use tonic::body::Body;
use tonic::server::Grpc;
use tonic::{Request, Response, Status};
use tower::service_fn;

/// The method's path.
pub const PATH: &str = "/etcdserverpb.KV/Range";

/// The tower service for `KV.Range`, for requests of at most `limit` bytes.
pub fn range_method(shared: Shared, limit: usize) -> Route {
    Route::new(service_fn(move |request| {
        serve(shared.clone(), limit, request).map(Ok)
    }))
}

async fn serve(shared: Shared, limit: usize, request: HttpRequest<Body>) -> http::Response<Body> {
    // tonic only decodes the request. The reply bypasses it, because it would need that as a whole.
    let reply = parking_lot::Mutex::new(None);
    let handler = service_fn(|request| async {
        let found = range(&shared, request).await?;
        *reply.lock() = Some(found.into_body());
        Ok(Response::new(Encoded::default()))
    });
    let mut grpc = Grpc::new(EncodedCodec::default()).apply_max_message_size_config(Some(limit), None);
    let response = grpc.unary(handler, request).await;
    response.map(|refusal| reply.into_inner().unwrap_or(refusal))
}

/// Serves a range without tonic's generic layers.
pub async fn range(shared: &Shared, request: Request<RangeRequest>) -> Result<Reply, Status> {
    let caller = kv::admit_range(shared, &request).await?;
    let view = shared.store.view();
    let memory = Arc::clone(&shared.store.responses);
    let find = move |view: &dyn Read, request: &RangeRequest, counts: &PageCounts| {
        let mut reservation = memory.reserve();
        Ok((find(view, request, counts, &mut reservation)?, reservation))
    };
    let (found, reservation) = kv::handle_range(
        shared,
        Arc::clone(&view),
        caller.as_ref(),
        request.get_ref(),
        find,
    )
    .await?;
    let range = match found {
        Found::Encoded(range) => range,
        Found::Decoded(mut range) => {
            shared.consensus.complete_header(&mut range.header);
            return Ok(Reply::encode(&range)?.holding(Some(reservation)));
        }
    };
    let head = RangeResponse {
        header: Some(shared.consensus.header(range.revision)),
        ..RangeResponse::default()
    };
    let tail = RangeResponse {
        more: range.more,
        count: range.count,
        ..RangeResponse::default()
    };
    let Some(remainder) = range.remainder else {
        return Ok(Reply::joined(&head, range.kvs, &tail)?.holding(Some(reservation)));
    };
    let mut held = range.kvs;
    if let Some(last) = held.last_mut() {
        *last = encoded::holding(last.clone(), Some(reservation));
    }
    let length = held.iter().map(Bytes::len).sum::<usize>() + remainder.bytes();
    let rest = read_remainder(Arc::clone(&shared.store), view, remainder);
    Reply::streamed(&head, length, stream::iter(held).map(Ok).chain(rest), &tail)
}

enum Found {
    Encoded(EncodedRange),
    /// The result of a range that had to be sorted, or was only counted.
    Decoded(RangeResponse),
}

fn find(
    view: &dyn Read,
    request: &RangeRequest,
    counts: &PageCounts,
    reservation: &mut Reservation,
) -> Result<Found, Error> {
    match encoded_range(view, request, counts, reservation)? {
        Some(range) => Ok(Found::Encoded(range)),
        None => range_page(view, request, counts, reservation).map(Found::Decoded),
    }
}

/// Reads the records that memory had no room for, at the speed at which the client takes them.
fn read_remainder(
    store: Arc<Store>,
    view: Arc<StateView>,
    remainder: Remainder,
) -> impl Stream<Item = Result<Bytes, Status>> {
    let parts = stream::try_unfold(Some(remainder), move |remainder| {
        let (store, view) = (Arc::clone(&store), Arc::clone(&view));
        async move {
            let Some(remainder) = remainder else {
                return Ok(None);
            };
            // A client that reads quickly never makes the connection wait, and Raft shares its thread.
            tokio::task::yield_now().await;
            let part = read(&store, view, &remainder, Remainder::read).await;
            part.map(Some).map_err(status::failed)
        }
    });
    parts.map_ok(|chunks| stream::iter(chunks).map(Ok)).try_flatten()
}
