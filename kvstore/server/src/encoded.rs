//! Responses that are already encoded. Their bytes are sent unchanged.
//!
//! The stored records are the content of a range response.
//! There is no need to turn ten thousand keys into ten thousand values in memory just to encode them again.

use bytes::{BufMut as _, Bytes};
use futures::stream::{self, Stream, StreamExt as _};
use http::HeaderMap;
use http_body::Frame;
use http_body_util::StreamBody;
use kvstore_core::Reservation;
use prost::Message;
use std::marker::PhantomData;
use tonic::Status;
use tonic::body::Body;
use tonic::codec::{BufferSettings, Codec, EncodeBuf, Encoder};
use tonic_prost::ProstDecoder;

/// The size of a gRPC message's prefix: the compression flag and the length.
pub const HEAD: usize = 5;

/// The error for an oversized message. It uses grpc-go's text, which etcd's clients recognize.
pub fn too_large(length: impl std::fmt::Display, limit: impl std::fmt::Display) -> Status {
    Status::resource_exhausted(format!(
        "grpc: received message larger than max ({length} vs. {limit})"
    ))
}

/// The prefix of an uncompressed gRPC message of `length` bytes.
///
/// # Errors
/// `OutOfRange` if the length doesn't fit in gRPC's 32 bits.
pub fn head(length: usize) -> Result<[u8; HEAD], Status> {
    let [a, b, c, d] = u32::try_from(length)
        .map_err(|_| Status::out_of_range(format!("a response of {length} bytes exceeds gRPC's size limit")))?
        .to_be_bytes();
    Ok([0, a, b, c, d])
}

/// The body of a gRPC response whose messages, with their prefixes, are the concatenation of `parts`.
/// The first error becomes the response's status.
pub fn body(parts: impl Stream<Item = Result<Bytes, Status>> + Send + 'static) -> Body {
    let frames = stream::unfold(Some(Box::pin(parts)), async |parts| {
        let mut parts = parts?;
        let status = match parts.next().await {
            Some(Ok(part)) => return Some((Ok(Frame::data(part)), Some(parts))),
            Some(Err(status)) => status,
            None => Status::ok(""),
        };
        let mut trailers = HeaderMap::new();
        let added = status.add_header(&mut trailers);
        Some((added.map(|()| Frame::trailers(trailers)), None))
    });
    Body::new(StreamBody::new(frames.fuse()))
}

/// Makes `reservation` last as long as `bytes`, which are the end of the response that it was made for.
pub fn holding(bytes: Bytes, reservation: Option<Reservation>) -> Bytes {
    struct Held(
        Bytes,
        #[expect(dead_code, reason = "it is only dropped")] Reservation,
    );
    impl AsRef<[u8]> for Held {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }
    match reservation.filter(Reservation::is_counted) {
        Some(reservation) => Bytes::from_owner(Held(bytes, reservation)),
        None => bytes,
    }
}

/// An encoded protobuf message in three consecutive parts.
#[derive(Debug, Default)]
pub struct Encoded(pub [Bytes; 3]);

impl Encoded {
    /// Encodes `message`, and appends further fields that are already encoded.
    pub fn with_tail(message: &impl Message, fields: Bytes) -> Self {
        Self([message.encode_to_vec().into(), fields, Bytes::new()])
    }

    pub fn length(&self) -> usize {
        self.0.iter().map(Bytes::len).sum()
    }
}

/// Decodes requests of type `D` and sends encoded responses.
pub struct EncodedCodec<D>(PhantomData<fn() -> D>);

impl<D> Default for EncodedCodec<D> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<D: Message + Default + Send + 'static> Codec for EncodedCodec<D> {
    type Encode = Encoded;
    type Decode = D;
    type Encoder = PartsEncoder;
    type Decoder = ProstDecoder<D>;

    fn encoder(&mut self) -> PartsEncoder {
        PartsEncoder
    }

    fn decoder(&mut self) -> ProstDecoder<D> {
        ProstDecoder::new(BufferSettings::default())
    }
}

pub struct PartsEncoder;

impl Encoder for PartsEncoder {
    type Item = Encoded;
    type Error = Status;

    fn encode(&mut self, item: Encoded, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        out.reserve(item.length());
        for part in item.0 {
            out.put(part);
        }
        Ok(())
    }
}
