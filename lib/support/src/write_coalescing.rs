//! Coalesces the small writes of a connection into few system calls.
//!
//! `h2` writes each response with a system call of its own, and on a busy connection these calls
//! cost more than the responses. Here, output is held while the connection's task runs, and is
//! sent when the task yields.

use bytes::{Buf as _, BytesMut};
use parking_lot::Mutex;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::iter;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::unconstrained;

/// The maximum size of the buffered output.
const HELD: usize = 32 << 10;
/// Writes larger than this are sent at once, because copying them would cost more than another system call.
const COPIED: usize = 8 << 10;
/// The initial size of the buffer.
const USUAL: usize = 4 << 10;

struct Coalescer<S> {
    stream: S,
    held: BytesMut,
    /// Whether the `during` method is polling the connection and will send the buffer.
    /// If not, nothing is held.
    is_coalescing: bool,
}

/// A stream whose writes are coalesced. All clones refer to the same stream.
pub struct CoalescedStream<S>(Arc<Mutex<Coalescer<S>>>);

impl<S> Clone for CoalescedStream<S> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<S: AsyncWrite + Unpin> CoalescedStream<S> {
    pub fn new(stream: S) -> Self {
        Self(Arc::new(Mutex::new(Coalescer {
            stream,
            held: BytesMut::new(),
            is_coalescing: false,
        })))
    }

    /// Polls `connection`, which writes to this stream, and sends the buffered output after each poll.
    /// To be sure that the last output is sent, the connection must shut the stream down.
    pub async fn during<F: Future>(&self, connection: F) -> F::Output {
        let mut connection = std::pin::pin!(connection);
        poll_fn(|cx| {
            self.0.lock().is_coalescing = true;
            let polled = connection.as_mut().poll(cx);
            let mut this = self.0.lock();
            // Other tasks may write outside of this poll, for example after a protocol upgrade.
            this.is_coalescing = false;
            // An error can be ignored here: the connection sees it at its next read or write.
            // The task's budget doesn't apply, because this may be its last poll.
            let _sent = std::pin::pin!(unconstrained(poll_fn(|cx| this.poll_send(cx)))).poll(cx);
            polled
        })
        .await
    }
}

impl<S: AsyncWrite + Unpin> Coalescer<S> {
    /// Sends the buffered output.
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.held.is_empty() {
            let sent = ready!(Pin::new(&mut self.stream).poll_write(cx, &self.held))?;
            if sent == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.held.advance(sent);
        }
        // An idle connection needs no buffer.
        self.held = BytesMut::new();
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_write(&mut self, cx: &mut Context<'_>, parts: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        let length: usize = parts.iter().map(|part| part.len()).sum();
        if length > COPIED || !self.is_coalescing {
            return self.poll_write_at_once(cx, parts);
        }
        if self.held.len() + length > HELD {
            ready!(self.poll_send(cx))?;
        }
        if self.held.capacity() == 0 {
            self.held.reserve(USUAL);
        }
        for part in parts {
            self.held.extend_from_slice(part);
        }
        Poll::Ready(Ok(length))
    }

    /// Sends the buffered output together with `parts`. Returns how many bytes of `parts` were sent.
    fn poll_write_at_once(&mut self, cx: &mut Context<'_>, parts: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        while !self.held.is_empty() {
            let held = IoSlice::new(&self.held);
            let all: Vec<_> = iter::once(held).chain(parts.iter().copied()).collect();
            let sent = ready!(Pin::new(&mut self.stream).poll_write_vectored(cx, &all))?;
            if sent == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            let sent_from_held = sent.min(self.held.len());
            self.held.advance(sent_from_held);
            if sent > sent_from_held {
                return Poll::Ready(Ok(sent - sent_from_held));
            }
        }
        Pin::new(&mut self.stream).poll_write_vectored(cx, parts)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for CoalescedStream<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.lock().stream).poll_read(cx, out)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for CoalescedStream<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.0.lock().poll_write(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.0.lock().poll_write(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut this = self.0.lock();
        if this.is_coalescing {
            return Poll::Ready(Ok(()));
        }
        this.poll_send(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut this = self.0.lock();
        ready!(this.poll_send(cx))?;
        Pin::new(&mut this.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::{CoalescedStream, HELD};
    use parking_lot::Mutex;
    use std::io::{self, IoSlice};
    use std::pin::Pin;
    use std::sync::Arc;
    use std::task::{Context, Poll};
    use tokio::io::{AsyncWrite, AsyncWriteExt as _};

    /// Records the size of each write. After `room` bytes, the stream blocks once.
    #[derive(Clone, Default)]
    struct Writes {
        sizes: Arc<Mutex<Vec<usize>>>,
        room: Option<usize>,
        full: bool,
    }

    impl AsyncWrite for Writes {
        fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
            let this = self.get_mut();
            if std::mem::take(&mut this.full) {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            let taken = bytes.len().min(this.room.unwrap_or(usize::MAX));
            this.full = taken < bytes.len();
            this.sizes.lock().push(taken);
            Poll::Ready(Ok(taken))
        }

        fn poll_write_vectored(
            self: Pin<&mut Self>,
            cx: &mut Context<'_>,
            parts: &[IoSlice<'_>],
        ) -> Poll<io::Result<usize>> {
            self.poll_write(
                cx,
                &parts.iter().flat_map(|part| part.to_vec()).collect::<Vec<_>>(),
            )
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    async fn write(mut stream: CoalescedStream<Writes>, length: usize) {
        stream.write_all(&vec![1; length]).await.unwrap();
        stream.flush().await.unwrap();
    }

    #[tokio::test]
    async fn what_is_written_until_the_connection_waits_is_sent_in_one_piece() {
        let writes = Writes::default();
        let stream = CoalescedStream::new(writes.clone());
        let connection = async {
            write(stream.clone(), 10).await;
            write(stream.clone(), 20).await;
            tokio::task::yield_now().await;
            write(stream.clone(), 5).await;
        };
        stream.during(connection).await;
        // Nobody runs the connection any more.
        write(stream.clone(), 1).await;
        stream.clone().write_all(&[1; 2]).await.unwrap();
        assert_eq!(*writes.sizes.lock(), [30, 5, 1, 2]);
    }

    #[tokio::test]
    async fn large_output_is_sent_at_once_and_a_full_stream_is_waited_for() {
        let writes = Writes {
            room: Some(HELD),
            ..Writes::default()
        };
        let stream = CoalescedStream::new(writes.clone());
        let connection = async {
            write(stream.clone(), 10).await;
            write(stream.clone(), HELD + 7).await;
            write(stream.clone(), 3).await;
            stream.clone().shutdown().await.unwrap();
        };
        stream.during(connection).await;
        assert_eq!(*writes.sizes.lock(), [HELD, 20]);
    }
}
