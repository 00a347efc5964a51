//! A stream that the budget can close.
//!
//! The budget drops the socket itself. If it only told the connection's task, a task that is stuck or slow
//! would keep the descriptor that a new connection has been promised.

use super::Slot;
use crate::BoxedIo;
use parking_lot::Mutex;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// What a connection's task and the budget share.
pub(super) struct Socket {
    open: Mutex<Option<Open>>,
    /// The number of connections that the pool had seen at the last read or write.
    last_active: AtomicU64,
}

struct Open {
    stream: BoxedIo,
    /// The tasks that wait for each [`Direction`]. A dropped socket doesn't wake them.
    waiting: [Waker; 2],
}

#[derive(Clone, Copy)]
enum Direction {
    Read,
    Write,
}

/// The connection's end of a [`Socket`].
pub(super) struct CountedStream {
    socket: Arc<Socket>,
    slot: Slot,
    is_write_vectored: bool,
}

impl Socket {
    pub fn new(stream: BoxedIo, arrival: u64) -> Self {
        let waiting = [Waker::noop().clone(), Waker::noop().clone()];
        Self {
            open: Mutex::new(Some(Open { stream, waiting })),
            last_active: AtomicU64::new(arrival),
        }
    }

    pub fn last_active(&self) -> u64 {
        self.last_active.load(Ordering::Relaxed)
    }

    pub fn close(&self) {
        let open = self.open.lock().take();
        for task in open.into_iter().flat_map(|open| open.waiting) {
            task.wake();
        }
    }
}

impl CountedStream {
    pub fn new(socket: Arc<Socket>, slot: Slot) -> Self {
        let open = socket.open.lock();
        let is_write_vectored = open.as_ref().is_some_and(|open| open.stream.is_write_vectored());
        drop(open);
        Self {
            socket,
            slot,
            is_write_vectored,
        }
    }

    fn poll<T>(
        &self,
        direction: Direction,
        cx: &mut Context<'_>,
        operation: impl FnOnce(Pin<&mut BoxedIo>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let mut open = self.socket.open.lock();
        let Some(open) = open.as_mut() else {
            let reason = "the connection was closed for lack of file descriptors";
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionAborted, reason)));
        };
        let outcome = operation(Pin::new(&mut open.stream), cx);
        if outcome.is_pending() {
            open.waiting[direction as usize].clone_from(cx.waker());
        } else {
            let now = self.slot.pool.arrivals.load(Ordering::Relaxed);
            self.socket.last_active.store(now, Ordering::Relaxed);
        }
        outcome
    }
}

impl Drop for CountedStream {
    fn drop(&mut self) {
        self.slot.pool.ledger.lock().remove(self.slot.id);
    }
}

impl AsyncRead for CountedStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.poll(Direction::Read, cx, |stream, cx| stream.poll_read(cx, out))
    }
}

impl AsyncWrite for CountedStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll(Direction::Write, cx, |stream, cx| stream.poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.poll(Direction::Write, cx, |stream, cx| {
            stream.poll_write_vectored(cx, parts)
        })
    }

    fn is_write_vectored(&self) -> bool {
        self.is_write_vectored
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll(Direction::Write, cx, AsyncWrite::poll_flush)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll(Direction::Write, cx, AsyncWrite::poll_shutdown)
    }
}
