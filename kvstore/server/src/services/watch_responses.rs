//! The queue between a watch stream and its client's connection.
//!
//! The connection writes to its socket each time it has emptied the queue. Small responses therefore share
//! a place in the queue, so that an event for many watchers doesn't fill it again and again.

use crate::encoded::Encoded;
use bytes::Bytes;
use futures::stream::{self, Flatten, StreamExt as _};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

/// The maximum number of queued batches. Further events wait in the watch hub's queue for this stream.
const QUEUE: usize = 16;
/// A batch ends once it has this size, which limits what waits for a slow client.
const BATCH_BYTES: usize = 16 << 10;

type Batch = stream::Iter<std::vec::IntoIter<Result<Encoded, Status>>>;

/// The responses as the connection reads them.
pub type ResponseStream = Flatten<ReceiverStream<Batch>>;

/// The client is gone.
#[derive(Debug)]
pub struct Gone;

/// The sending side of the queue.
pub struct Responses(mpsc::Sender<Batch>);

pub fn channel() -> (Responses, ResponseStream) {
    let (sender, receiver) = mpsc::channel::<Batch>(QUEUE);
    (Responses(sender), ReceiverStream::new(receiver).flatten())
}

impl Responses {
    /// Queues `responses` in their order, and waits while the queue is full.
    pub async fn send(&self, responses: Vec<Encoded>) -> Result<(), Gone> {
        let mut responses = responses.into_iter();
        while !responses.as_slice().is_empty() {
            let mut batch = Vec::new();
            let mut bytes = 0;
            while bytes < BATCH_BYTES
                && let Some(response) = responses.next()
            {
                bytes += response.0.iter().map(Bytes::len).sum::<usize>();
                batch.push(Ok(response));
            }
            self.0.send(stream::iter(batch)).await.map_err(|_| Gone)?;
        }
        Ok(())
    }

    /// Ends the stream with `status`, after the queued responses.
    pub async fn fail(&self, status: Status) -> Result<(), Gone> {
        self.0
            .send(stream::iter(vec![Err(status)]))
            .await
            .map_err(|_| Gone)
    }

    /// Returns when the client is gone.
    pub async fn closed(&self) {
        self.0.closed().await;
    }
}

#[cfg(test)]
mod tests {
    use super::{BATCH_BYTES, QUEUE, channel};
    use crate::encoded::Encoded;
    use bytes::Bytes;
    use futures::{FutureExt as _, StreamExt as _};

    fn numbered(count: u8, bytes: usize) -> Vec<Encoded> {
        let response = |number: u8| Encoded([vec![number; bytes].into(), Bytes::new(), Bytes::new()]);
        (0..count).map(response).collect()
    }

    #[tokio::test]
    async fn many_small_responses_are_queued_at_once_and_in_order() {
        let (sender, receiver) = channel();
        let sent = sender.send(numbered(100, 1000)).now_or_never();
        std::assert_matches!(sent, Some(Ok(())));
        drop(sender);
        let numbers: Vec<u8> = receiver.map(|response| response.unwrap().0[0][0]).collect().await;
        assert_eq!(numbers, (0..100).collect::<Vec<u8>>());
    }

    #[tokio::test]
    async fn large_responses_wait_for_a_slow_client() {
        let (sender, receiver) = channel();
        assert!(sender.send(numbered(100, BATCH_BYTES)).now_or_never().is_none());
        drop(sender);
        assert_eq!(receiver.count().await, QUEUE);
    }
}
