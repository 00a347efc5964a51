//! The fast path of `KV.Range`, which copies stored records into the response without decoding them.

use super::{Shared, kv};
use crate::encoded::{Encoded, EncodedCodec, Pieces};
use crate::route::Route;
use crate::unary::Reply;
use bytes::Bytes;
use futures::FutureExt as _;
use http::Request as HttpRequest;
use kvstore_core::{EncodedRange, Error, PageCounts, Read, encoded_range, range_page};
use prost::Message as _;
use proto::etcdserverpb::{RangeRequest, RangeResponse};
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
    let handler = service_fn(move |request| {
        let shared = shared.clone();
        async move { find(&shared, request).await.map(Found::into_response) }
    });
    let mut grpc = Grpc::new(EncodedCodec::default()).apply_max_message_size_config(Some(limit), None);
    let mut response = grpc.unary(handler, request).await;
    match response.extensions_mut().remove().map(Pieces::into_body) {
        Some(Ok(body)) => response.map(|_| body),
        Some(Err(status)) => status.into_http(),
        None => response,
    }
}

/// Serves a range without tonic's generic layers.
pub async fn range(shared: &Shared, request: Request<RangeRequest>) -> Result<Reply, Status> {
    let Found { head, kvs, tail } = find(shared, request).await?;
    Reply::joined(&head, kvs, &tail)
}

/// A range response in three parts, whose encodings are concatenated.
struct Found {
    head: RangeResponse,
    /// The encoded key-value pairs as they are stored. Empty if `head` already contains the pairs.
    kvs: Vec<Bytes>,
    tail: RangeResponse,
}

impl Found {
    /// Builds the response. A single chunk of keys is copied into the message, and several are
    /// sent without copying.
    fn into_response(self) -> Response<Encoded> {
        let head = self.head.encode_to_vec().into();
        let mut pieces = self.kvs;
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
    let found = kv::handle_range(shared, caller.as_ref(), request.get_ref(), encoded_or_decoded).await?;
    Ok(match found {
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

fn encoded_or_decoded(view: &dyn Read, request: &RangeRequest, counts: &PageCounts) -> Result<Range, Error> {
    match encoded_range(view, request, counts)? {
        Some(range) => Ok(Range::Encoded(range)),
        None => range_page(view, request, counts).map(Range::Decoded),
    }
}
