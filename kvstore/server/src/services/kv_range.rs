//! The fast path of `KV.Range`, which copies stored records into the response without decoding them.

use super::{Shared, kv};
use crate::encoded::{Encoded, EncodedCodec, Pieces};
use crate::status;
use crate::store::read;
use crate::unary::Reply;
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::Request as HttpRequest;
use kvstore_core::{EncodedRange, Error, Read, encoded_range};
use prost::Message as _;
use proto::etcdserverpb::{RangeRequest, RangeResponse};
use std::convert::Infallible;
use std::task::{Context, Poll};
use tokio::time::Instant;
use tonic::body::Body;
use tonic::server::{Grpc, UnaryService};
use tonic::{Request, Response, Status};
use tower::Service;

/// The method's path.
pub const PATH: &str = "/etcdserverpb.KV/Range";

/// The tower service for `KV.Range`.
#[derive(Clone)]
pub struct RangeMethod {
    shared: Shared,
    max_request_bytes: usize,
}

impl RangeMethod {
    pub fn new(shared: Shared, max_request_bytes: usize) -> Self {
        Self {
            shared,
            max_request_bytes,
        }
    }
}

impl Service<HttpRequest<Body>> for RangeMethod {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: HttpRequest<Body>) -> Self::Future {
        let handler = RangeHandler(self.shared.clone());
        let limit = Some(self.max_request_bytes);
        async move {
            let mut grpc = Grpc::new(EncodedCodec::default()).apply_max_message_size_config(limit, None);
            let mut response = grpc.unary(handler, request).await;
            Ok(match response.extensions_mut().remove().map(Pieces::into_body) {
                Some(Ok(body)) => response.map(|_| body),
                Some(Err(status)) => status.into_http(),
                None => response,
            })
        }
        .boxed()
    }
}

struct RangeHandler(Shared);

impl UnaryService<RangeRequest> for RangeHandler {
    type Response = Encoded;
    type Future = BoxFuture<'static, Result<Response<Encoded>, Status>>;

    fn call(&mut self, request: Request<RangeRequest>) -> Self::Future {
        let shared = self.0.clone();
        async move { Ok(find(&shared, request).await?.into_response()) }.boxed()
    }
}

/// Serves a range without tonic's generic layers.
///
/// # Errors
/// When `KV.Range` is rejected or fails.
pub async fn range(shared: &Shared, request: Request<RangeRequest>) -> Result<Reply, Status> {
    let Found { head, kvs, tail } = find(shared, request).await?;
    Reply::joined(&head, kvs, &tail)
}

/// A range response in three parts, whose encodings are concatenated.
struct Found {
    head: RangeResponse,
    /// The keys and values as they are stored, unless `head` contains them.
    kvs: Vec<Bytes>,
    tail: RangeResponse,
}

impl Found {
    /// Builds the response. A single chunk of keys is copied into the message, and several are sent without copying.
    fn into_response(self) -> Response<Encoded> {
        let (head, mut pieces) = (self.head.encode_to_vec().into(), self.kvs);
        let tail = self.tail.encode_to_vec().into();
        if pieces.len() <= 1 {
            return Response::new(Encoded([head, pieces.pop().unwrap_or_default(), tail]));
        }
        pieces.insert(0, head);
        pieces.push(tail);
        let mut response = Response::new(Encoded::default());
        response.extensions_mut().insert(Pieces(pieces));
        response
    }
}

async fn find(shared: &Shared, request: Request<RangeRequest>) -> Result<Found, Status> {
    let caller = kv::admit_range(shared, &request).await?;
    let request = request.get_ref();
    let view = shared.store.view();
    shared.access.check_range(&*view, caller.as_ref(), request)?;
    let begun = Instant::now();
    let found = read(&shared.store, view, request, encoded_or_decoded).await;
    shared.store.metrics.state.range(found.is_ok(), begun.elapsed());

    Ok(match found.map_err(|error| status::failed(&error))? {
        Range::Encoded(range) => Found {
            head: RangeResponse {
                header: Some(shared.consensus.header(range.revision)),
                ..RangeResponse::default()
            },
            kvs: range.kvs,
            tail: RangeResponse {
                more: range.more,
                count: range.count,
                ..RangeResponse::default()
            },
        },
        Range::Decoded(mut range) => {
            shared.consensus.complete_header(&mut range.header);
            Found {
                head: range,
                kvs: Vec::new(),
                tail: RangeResponse::default(),
            }
        }
    })
}

enum Range {
    Encoded(EncodedRange),
    /// The result of a range that had to be sorted, filtered or trimmed.
    Decoded(RangeResponse),
}

fn encoded_or_decoded(view: &dyn Read, request: &RangeRequest) -> Result<Range, Error> {
    match encoded_range(view, request)? {
        Some(range) => Ok(Range::Encoded(range)),
        None => kvstore_core::range(view, request).map(Range::Decoded),
    }
}
