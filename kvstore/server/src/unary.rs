//! Frequent unary calls, served without tonic's generic layers.
//!
//! For each call, tonic allocates a decoder, an encoder, two buffers and several boxes. For a small request
//! that costs more than producing the response. Here, a call is one future and its response one buffer.
//! Everything unusual, such as an unknown compression, is left to tonic (see [`is_plain`]).

use crate::encoded::{self, HEAD, too_large};
use crate::gzip::{self, Expanded};
use crate::metrics::{Counted, Started};
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use futures::stream::{self, BoxStream, Stream, StreamExt as _};
use http::{HeaderMap, HeaderValue, Request, Response, header};
use http_body::{Body as HttpBody, Frame};
use http_body_util::BodyExt as _;
use kvstore_core::Reservation;
use prost::Message;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use support::shortcut::Body as Incoming;
use tonic::body::Body;
use tonic::metadata::MetadataMap;
use tonic::{Code, Status};
use tower::BoxError;
use trireme_telemetry::traces::Span;

/// A call in progress.
pub type Call = Pin<Box<dyn Future<Output = Result<Response<ResponseBody>, !>> + Send>>;

/// The call's entry in the metrics, and the duration after which it is logged as slow.
pub type Record = (Started, Duration);

/// Serves the calls of one method.
pub type UnaryMethod = Arc<dyn Fn(Request<Incoming>, Record) -> Call + Send + Sync>;

/// Whether a request can be served by a [`UnaryMethod`].
pub fn is_plain(request: &Request<Incoming>) -> bool {
    let headers = request.headers();
    request.version() == http::Version::HTTP_2
        && (!headers.contains_key(gzip::ENCODING) || gzip::is_gzip(headers))
}

/// Creates a method that passes requests of at most `limit` bytes to `handler`.
pub fn method<M, A, F>(limit: usize, handler: A) -> UnaryMethod
where
    M: Message + Default + 'static,
    A: Fn(tonic::Request<M>) -> F + Clone + Send + Sync + 'static,
    F: Future<Output = Result<Reply, Status>> + Send + 'static,
{
    Arc::new(move |request, (started, slow)| {
        let handler = handler.clone();
        Box::pin(async move {
            let (head, body) = request.into_parts();
            let span = Span::for_request(&head.headers, started.path().trim_start_matches('/'));
            let message = if gzip::is_gzip(&head.headers) {
                Box::pin(receive(Expanded::new(body, limit), limit)).await
            } else {
                receive(body, limit).await
            };
            let (received, outcome) = match message {
                Ok(message) => {
                    let received = HEAD + message.len();
                    let outcome = match M::decode(message) {
                        Ok(message) => {
                            let metadata = MetadataMap::from_headers(head.headers);
                            let request = tonic::Request::from_parts(metadata, head.extensions, message);
                            span.run(handler(request)).await
                        }
                        Err(error) => Err(crate::status::undecodable(&error)),
                    };
                    (received, outcome)
                }
                Err(status) => (0, Err(status)),
            };
            started.warn_if_slower(slow);
            Ok(match outcome {
                Ok(reply) => {
                    started.finished(Code::Ok, received, reply.length);
                    reply.into_response()
                }
                Err(status) => {
                    span.fail(status.message().to_owned());
                    started.finished(status.code(), received, 0);
                    status.into_http::<Body>().map(ResponseBody::from)
                }
            })
        })
    })
}

/// The body of a request, as it has arrived or expanded.
trait RequestBody: HttpBody<Data = Bytes, Error: Into<BoxError>> + Unpin {}
impl RequestBody for Incoming {}
impl RequestBody for Expanded<Incoming> {}

/// Reads the single message of a unary request.
async fn receive(mut body: impl RequestBody, limit: usize) -> Result<Bytes, Status> {
    let message = first_message(&mut body, limit).await?;
    // Drain the body. Otherwise, the stream would be reset after the response, which costs both sides more.
    while !body.is_end_stream() && matches!(body.frame().await, Some(Ok(_))) {}
    Ok(message)
}

async fn first_message(body: &mut impl RequestBody, limit: usize) -> Result<Bytes, Status> {
    let mut first = next_data(body).await?;
    if let Some(length) = length_of(&first, limit)?
        && first.len() >= HEAD + length
    {
        first.advance(HEAD);
        first.truncate(length);
        return Ok(first);
    }
    let mut held = BytesMut::from(first);
    loop {
        held.extend_from_slice(&next_data(body).await?);
        if let Some(length) = length_of(&held, limit)? {
            if held.len() >= HEAD + length {
                held.advance(HEAD);
                held.truncate(length);
                return Ok(held.freeze());
            }
            held.reserve(HEAD + length - held.len());
        }
    }
}

async fn next_data(body: &mut impl RequestBody) -> Result<Bytes, Status> {
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| Status::from_error(error.into()))?;
        if let Ok(data) = frame.into_data()
            && !data.is_empty()
        {
            return Ok(data);
        }
    }
    Err(Status::internal("the request ended before its message"))
}

/// The length of the message at the start of `held`; `None` if its prefix isn't complete.
fn length_of(held: &[u8], limit: usize) -> Result<Option<usize>, Status> {
    let Some((mut head, _)) = held.split_at_checked(HEAD) else {
        return Ok(None);
    };
    if head.get_u8() != 0 {
        return Err(Status::internal(
            "a message is compressed, but the request has no grpc-encoding",
        ));
    }
    let length = head.get_u32() as usize;
    if length > limit {
        return Err(too_large(length, limit));
    }
    Ok(Some(length))
}

/// An encoded response message.
pub struct Reply {
    /// The first part, which starts with the gRPC prefix.
    first: Bytes,
    rest: Vec<Bytes>,
    /// What follows `first`, if it is read while it is sent.
    streamed: Option<BoxStream<'static, Result<Bytes, Status>>>,
    length: usize,
}

impl Reply {
    pub fn encode(message: &impl Message) -> Result<Self, Status> {
        Self::joined(message, Vec::new(), &())
    }

    /// Concatenates the encoded `before`, `parts` and `after` into one message.
    /// A single part is copied; several are sent without copying.
    ///
    /// # Errors
    /// `OutOfRange` if the length doesn't fit in gRPC's 32 bits.
    pub fn joined(
        before: &impl Message,
        mut parts: Vec<Bytes>,
        after: &impl Message,
    ) -> Result<Self, Status> {
        let inner: usize = parts.iter().map(Bytes::len).sum();
        let length = before.encoded_len() + inner + after.encoded_len();
        let head = encoded::head(length)?;
        let copied = if parts.len() > 1 { 0 } else { length };
        let mut first = BytesMut::with_capacity(HEAD + before.encoded_len().max(copied));
        first.put_slice(&head);
        // The buffer grows as needed, so encoding doesn't run out of space.
        let encoded = before.encode(&mut first);
        let encoded = encoded.and_then(|()| {
            if parts.len() > 1 {
                parts.push(after.encode_to_vec().into());
                return Ok(());
            }
            for part in parts.drain(..) {
                first.put(part);
            }
            after.encode(&mut first)
        });
        encoded.map_err(|error| Status::internal(error.to_string()))?;
        Ok(Self {
            first: first.freeze(),
            rest: parts,
            streamed: None,
            length: HEAD + length,
        })
    }

    /// Like [`Reply::joined`], for `parts` of `bytes` in all, which are produced while they are sent.
    pub fn streamed(
        before: &impl Message,
        bytes: usize,
        parts: impl Stream<Item = Result<Bytes, Status>> + Send + 'static,
        after: &impl Message,
    ) -> Result<Self, Status> {
        let length = before.encoded_len() + bytes + after.encoded_len();
        let after = stream::iter([Ok(after.encode_to_vec().into())]);
        Ok(Self {
            first: [&encoded::head(length)?[..], &before.encode_to_vec()]
                .concat()
                .into(),
            rest: Vec::new(),
            streamed: Some(parts.chain(after).boxed()),
            length: HEAD + length,
        })
    }

    /// Keeps `reservation` until the reply has been sent.
    pub fn holding(mut self, reservation: Option<Reservation>) -> Self {
        let last = self
            .rest
            .iter_mut()
            .rfind(|part| !part.is_empty())
            .unwrap_or(&mut self.first);
        *last = encoded::holding(std::mem::take(last), reservation);
        self
    }

    pub fn into_body(self) -> Body {
        Body::new(self.into_response().into_body())
    }

    fn into_response(self) -> Response<ResponseBody> {
        let mut response = Response::new(match self.streamed {
            Some(rest) => encoded::body(stream::iter([Ok(self.first)]).chain(rest)).into(),
            None => ResponseBody::Reply(Frames {
                first: Some(self.first),
                rest: self.rest.into_iter(),
                ended: false,
            }),
        });
        let mut headers = HeaderMap::with_capacity(1);
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        *response.headers_mut() = headers;
        response
    }
}

/// The body of a response.
pub enum ResponseBody {
    Reply(Frames),
    Other(Counted<Body>),
}

impl From<Body> for ResponseBody {
    fn from(body: Body) -> Self {
        Self::Other(Counted::plain(body))
    }
}

/// The parts of a [`Reply`] and the trailers.
pub struct Frames {
    first: Option<Bytes>,
    rest: std::vec::IntoIter<Bytes>,
    ended: bool,
}

impl Frames {
    fn next(&mut self) -> Option<Frame<Bytes>> {
        let data = self
            .first
            .take()
            .or_else(|| self.rest.find(|part| !part.is_empty()));
        if let Some(data) = data {
            return Some(Frame::data(data));
        }
        if std::mem::replace(&mut self.ended, true) {
            return None;
        }
        let mut trailers = HeaderMap::with_capacity(1);
        trailers.insert("grpc-status", HeaderValue::from_static("0"));
        Some(Frame::trailers(trailers))
    }
}

impl HttpBody for ResponseBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        match self.get_mut() {
            Self::Reply(frames) => Poll::Ready(frames.next().map(Ok)),
            Self::Other(body) => Pin::new(body).poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Reply(frames) => frames.ended,
            Self::Other(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> http_body::SizeHint {
        match self {
            Self::Reply(_) => http_body::SizeHint::default(),
            Self::Other(body) => body.size_hint(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{HEAD, Reply, ResponseBody, length_of};
    use bytes::Bytes;
    use http_body_util::BodyExt as _;
    use prost::Message as _;
    use proto::etcdserverpb::{RangeResponse, ResponseHeader};
    use tonic::Code;

    #[test]
    fn a_message_is_measured_by_its_head() {
        let length = |held: &[u8]| length_of(held, 300).map_err(|status| status.code());
        assert_eq!(length(&[0, 0, 0, 0]), Ok(None));
        assert_eq!(length(&[0, 0, 0, 1, 2, 7]), Ok(Some(258)));
        assert_eq!(length(&[0, 0, 0, 2, 0]), Err(Code::ResourceExhausted));
        assert_eq!(length(&[1, 0, 0, 0, 1]), Err(Code::Internal));
    }

    #[tokio::test]
    async fn a_response_is_the_same_message_in_few_and_in_many_parts() {
        let head = RangeResponse {
            header: Some(ResponseHeader {
                revision: 7,
                ..ResponseHeader::default()
            }),
            ..RangeResponse::default()
        };
        let tail = RangeResponse {
            count: 3,
            ..RangeResponse::default()
        };
        // Field 2, an empty key-value pair.
        let part = Bytes::from_static(&[0x12, 0]);
        for parts in 0..4 {
            let reply = Reply::joined(&head, vec![part.clone(); parts], &tail).expect("a short message");
            let length = reply.length;
            let body: ResponseBody = reply.into_response().into_body();
            let body = body.collect().await.expect("a body");
            let ok = body.trailers().and_then(|trailers| trailers.get("grpc-status"));
            assert_eq!(ok.map(|status| status.as_bytes()), Some(&b"0"[..]));
            let bytes = body.to_bytes();
            assert_eq!(bytes.len(), length);
            std::assert_matches!(length_of(&bytes, length), Ok(Some(inner)) if inner == length - HEAD);
            let message = RangeResponse::decode(&bytes[HEAD..]).expect("a message");
            assert_eq!((message.kvs.len(), message.count), (parts, 3));
            assert_eq!(message.header, head.header);
        }
    }
}
