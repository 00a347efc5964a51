//! Expands requests that a gRPC client has compressed with gzip, before any service sees them.
//!
//! Responses are never compressed, which gRPC allows.

use crate::encoded::{HEAD, head, too_large};
use bytes::{Buf as _, Bytes, BytesMut};
use flate2::bufread::MultiGzDecoder;
use http::HeaderMap;
use http_body::{Body, Frame};
use std::io::Read as _;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tonic::Status;
use tower::BoxError;

/// The header that names the compression of a call's messages.
pub const ENCODING: &str = "grpc-encoding";
/// The first byte of a message that is compressed. A client may leave some of a call's messages plain.
const COMPRESSED: u8 = 1;

pub fn is_gzip(headers: &HeaderMap) -> bool {
    headers.get(ENCODING).is_some_and(|encoding| encoding == "gzip")
}

/// A request body whose messages are all plain. It expands one message for each frame that is read.
pub struct Expanded<B> {
    body: B,
    held: BytesMut,
    /// The size limit of a message, both before and after it is expanded.
    limit: usize,
}

impl<B> Expanded<B> {
    pub fn new(body: B, limit: usize) -> Self {
        Self {
            body,
            held: BytesMut::new(),
            limit,
        }
    }

    /// Takes the first message with its prefix, if all of it has arrived.
    fn next_message(&mut self) -> Result<Option<Bytes>, Status> {
        let Some(mut head) = self.held.get(..HEAD) else {
            return Ok(None);
        };
        let is_compressed = head.get_u8() == COMPRESSED;
        let length = head.get_u32() as usize;
        if length > self.limit {
            return Err(too_large(length, self.limit));
        }
        if self.held.len() < HEAD + length {
            return Ok(None);
        }
        let message = self.held.split_to(HEAD + length).freeze();
        if is_compressed {
            return expand(&message[HEAD..], self.limit).map(Some);
        }
        Ok(Some(message))
    }
}

/// Returns the plain message with its prefix. The errors have grpc-go's texts.
fn expand(compressed: &[u8], limit: usize) -> Result<Bytes, Status> {
    let mut message = vec![0; HEAD];
    let mut bounded = MultiGzDecoder::new(compressed).take((limit as u64).saturating_add(1));
    let length = bounded.read_to_end(&mut message).map_err(|error| {
        Status::internal(format!(
            "grpc: failed to decompress the received message: {error}"
        ))
    })?;
    if length > limit {
        return Err(Status::resource_exhausted(format!(
            "grpc: received message after decompression larger than max {limit}"
        )));
    }
    message[..HEAD].copy_from_slice(&head(length)?);
    Ok(message.into())
}

impl<B: Body<Data = Bytes, Error: Into<BoxError>> + Unpin> Body for Expanded<B> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        loop {
            if let Some(message) = self.next_message()? {
                return Poll::Ready(Some(Ok(Frame::data(message))));
            }
            let Some(frame) = ready!(Pin::new(&mut self.body).poll_frame(cx)) else {
                let is_cut = !std::mem::take(&mut self.held).is_empty();
                return Poll::Ready(
                    is_cut.then(|| Err(Status::internal("the request ended within a message"))),
                );
            };
            let frame = frame.map_err(|error| Status::from_error(error.into()))?;
            if let Some(data) = frame.data_ref() {
                self.held.extend_from_slice(data);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Bytes, Expanded, Frame};
    use flate2::Compression;
    use flate2::write::GzEncoder;
    use http_body_util::{BodyExt as _, StreamBody};
    use std::io::Write as _;
    use tonic::Code;

    const LIMIT: usize = 1000;

    fn message(flag: u8, content: &[u8]) -> Vec<u8> {
        let length = u32::try_from(content.len()).unwrap();
        [&[flag], &length.to_be_bytes()[..], content].concat()
    }

    fn compressed(content: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
        encoder.write_all(content).unwrap();
        message(1, &encoder.finish().unwrap())
    }

    async fn expanded(sent: &[u8], frame_bytes: usize) -> Result<Vec<u8>, Code> {
        let frames = sent.chunks(frame_bytes);
        let frames = frames.map(|chunk| Ok::<_, tonic::Status>(Frame::data(Bytes::copy_from_slice(chunk))));
        let body = Expanded::new(StreamBody::new(futures::stream::iter(frames)), LIMIT);
        let collected = body.collect().await.map_err(|status| status.code())?;
        Ok(collected.to_bytes().into())
    }

    #[tokio::test]
    async fn messages_become_plain_however_they_are_split() {
        let sent = [compressed(b"a"), message(0, b"b"), compressed(&[7; LIMIT])].concat();
        let plain = [message(0, b"a"), message(0, b"b"), message(0, &[7; LIMIT])].concat();
        for frame_bytes in [1, 7, sent.len()] {
            assert_eq!(expanded(&sent, frame_bytes).await.as_ref(), Ok(&plain));
        }
    }

    #[tokio::test]
    async fn a_message_that_is_too_large_damaged_or_cut_fails() {
        for (sent, code) in [
            (compressed(&[0; LIMIT + 1]), Code::ResourceExhausted),
            (vec![1, 255, 255, 255, 255], Code::ResourceExhausted),
            (message(1, b"this is not gzip"), Code::Internal),
            (compressed(b"a")[..10].to_vec(), Code::Internal),
        ] {
            assert_eq!(expanded(&sent, 100).await, Err(code));
        }
    }
}
