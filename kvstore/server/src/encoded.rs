//! Responses that are already encoded. Their bytes are sent unchanged.
//!
//! The stored records are the content of a range response.
//! There is no need to turn ten thousand keys into ten thousand values in memory just to encode them again.

use bytes::{BufMut as _, Bytes, BytesMut};
use futures::stream;
use http::{HeaderMap, HeaderValue};
use http_body::Frame;
use http_body_util::StreamBody;
use prost::Message;
use std::iter;
use std::marker::PhantomData;
use tonic::body::Body;
use tonic::codec::{BufferSettings, Codec, EncodeBuf, Encoder};
use tonic::{Code, Status};
use tonic_prost::ProstDecoder;

/// The size of a gRPC message's prefix: the compression flag and the length.
pub const HEAD: usize = 5;

/// Converts a response's length to the `u32` of the gRPC message prefix.
/// Fails with `OutOfRange` if it doesn't fit.
pub fn prefix_length(length: usize) -> Result<u32, Status> {
    u32::try_from(length)
        .map_err(|_| Status::out_of_range(format!("a response of {length} bytes exceeds gRPC's size limit")))
}

/// An encoded protobuf message in three consecutive parts.
#[derive(Debug, Default)]
pub struct Encoded(pub [Bytes; 3]);

/// An encoded protobuf message in many parts. When this value is set as an extension of a response, it
/// replaces the response's message, and its parts become the body without being copied.
#[derive(Debug, Clone, Default)]
pub struct Pieces(pub Vec<Bytes>);

impl Pieces {
    /// Builds the body of a unary gRPC response from this message.
    ///
    /// # Errors
    /// `OutOfRange` if the length doesn't fit in gRPC's 32 bits.
    pub fn into_body(self) -> Result<Body, Status> {
        let length = prefix_length(self.0.iter().map(Bytes::len).sum())?;
        let mut head = BytesMut::with_capacity(HEAD);
        head.put_u8(0);
        head.put_u32(length);
        let mut trailers = HeaderMap::with_capacity(1);
        trailers.insert("grpc-status", HeaderValue::from(Code::Ok as i32));
        let parts = self.0.into_iter().filter(|part| !part.is_empty());
        let frames = iter::once(head.freeze())
            .chain(parts)
            .map(Frame::data)
            .chain(iter::once(Frame::trailers(trailers)));
        Ok(Body::new(StreamBody::new(stream::iter(
            frames.map(Ok::<_, Status>),
        ))))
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
        out.reserve(item.0.iter().map(Bytes::len).sum());
        for part in item.0 {
            out.put(part);
        }
        Ok(())
    }
}
