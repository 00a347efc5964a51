//! The queue between a watch stream and its client's connection.
//!
//! The connection writes to its socket each time it has emptied the queue. Small responses therefore share
//! a place in the queue, so that an event for many watchers doesn't fill it again and again. A large response
//! takes many places, so that little waits for a slow client, and so that it needn't exist as a whole.

use crate::encoded::{self, Encoded, HEAD};
use bytes::{BufMut as _, Bytes, BytesMut};
use futures::stream::{self, StreamExt as _};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tonic::body::Body;

/// The maximum number of queued parts. Further events wait in the watch hub's queue for this stream.
const QUEUE: usize = 16;
/// Smaller responses are joined into parts of about this size.
const SMALL_BYTES: usize = 16 << 10;
/// Larger responses are cut into parts of this size.
const PART_BYTES: usize = 128 << 10;

/// The client is gone.
#[derive(Debug)]
pub struct Gone;

/// The sending side of the queue.
pub struct Responses(mpsc::Sender<Result<Bytes, Status>>);

/// Creates the queue, and the body of the gRPC response that reads it.
pub fn channel() -> (Responses, Body) {
    let (sender, receiver) = mpsc::channel(QUEUE);
    let parts = ReceiverStream::new(receiver).ready_chunks(QUEUE);
    let parts = parts.flat_map(|ready| stream::iter(join_small(ready)));
    (Responses(sender), encoded::body(parts))
}

/// Joins parts that are ready together if all are small, because each becomes a frame of HTTP/2.
fn join_small(ready: Vec<Result<Bytes, Status>>) -> Vec<Result<Bytes, Status>> {
    let is_small = |part: &Result<Bytes, Status>| part.as_ref().is_ok_and(|part| part.len() < SMALL_BYTES);
    if ready.len() == 1 || !ready.iter().all(is_small) {
        return ready;
    }
    let parts: Vec<Bytes> = ready.into_iter().flatten().collect();
    vec![Ok(parts.concat().into())]
}

impl Responses {
    /// Queues `responses` in their order, and waits while the queue is full.
    pub async fn send(&self, responses: Vec<Encoded>) -> Result<(), Gone> {
        let mut small = BytesMut::new();
        for response in responses {
            let length = response.length();
            small.reserve(HEAD + length.min(SMALL_BYTES));
            small.put_slice(&self.head(length).await?);
            for part in response.0 {
                if part.len() < SMALL_BYTES {
                    small.put(part);
                } else {
                    self.send_part(small.split().freeze()).await?;
                    self.send_part(part).await?;
                }
            }
            if small.len() >= SMALL_BYTES {
                self.send_part(small.split().freeze()).await?;
            }
        }
        self.send_part(small.freeze()).await
    }

    /// Begins a response of `length` bytes, which must then follow through [`Responses::send_part`].
    pub async fn begin(&self, length: usize) -> Result<(), Gone> {
        let head = self.head(length).await?;
        self.send_part(Bytes::copy_from_slice(&head)).await
    }

    /// Queues the next bytes of the stream.
    pub async fn send_part(&self, mut part: Bytes) -> Result<(), Gone> {
        while !part.is_empty() {
            let next = part.split_to(part.len().min(PART_BYTES));
            self.0.send(Ok(next)).await.map_err(|_| Gone)?;
        }
        Ok(())
    }

    /// Ends the stream with `status`, after the queued responses.
    pub async fn fail(&self, status: Status) -> Result<(), Gone> {
        self.0.send(Err(status)).await.map_err(|_| Gone)
    }

    /// Returns when the client is gone.
    pub async fn closed(&self) {
        self.0.closed().await;
    }

    async fn head(&self, length: usize) -> Result<[u8; HEAD], Gone> {
        match encoded::head(length) {
            Ok(head) => Ok(head),
            Err(status) => self.fail(status).await.and(Err(Gone)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{HEAD, PART_BYTES, QUEUE, SMALL_BYTES, channel};
    use crate::encoded::Encoded;
    use bytes::Bytes;
    use futures::FutureExt as _;
    use http_body_util::BodyExt as _;
    use tonic::Status;

    fn response(number: u8, bytes: usize) -> Encoded {
        Encoded([vec![number].into(), vec![number; bytes - 1].into(), Bytes::new()])
    }

    #[tokio::test]
    async fn small_and_large_responses_are_queued_at_once_and_in_order() {
        let sizes = [
            [1000; 50].as_slice(),
            &[3 * PART_BYTES, 1, SMALL_BYTES + 1],
            &[1000; 50],
        ]
        .concat();
        let (sender, body) = channel();
        let responses = (0..).zip(&sizes).map(|(number, bytes)| response(number, *bytes));
        std::assert_matches!(sender.send(responses.collect()).now_or_never(), Some(Ok(())));
        sender.fail(Status::unavailable("stopped")).await.unwrap();
        let body = body.collect().await.unwrap();
        assert_eq!(body.trailers().unwrap()["grpc-status"], "14");
        let mut bytes = body.to_bytes();
        for (number, size) in (0..).zip(sizes) {
            assert_eq!(bytes.split_to(HEAD)[1..], (size as u32).to_be_bytes());
            assert_eq!(bytes.split_to(size), vec![number; size]);
        }
        assert!(bytes.is_empty());
    }

    #[tokio::test]
    async fn large_responses_wait_for_a_slow_client() {
        let (sender, body) = channel();
        let responses = (0..100).map(|number| response(number, 1 << 20));
        assert!(sender.send(responses.collect()).now_or_never().is_none());
        drop(sender);
        assert!(body.collect().await.unwrap().to_bytes().len() <= QUEUE * PART_BYTES);
    }
}
