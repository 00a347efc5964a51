//! A connection's stream, which counts against its client for as long as it exists, and which the
//! server can break.

use crate::clients::Connection;
use std::io::{ErrorKind, IoSlice, Result};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::sync::{CancellationToken, DropGuard, WaitForCancellationFutureOwned};

pub(super) struct Socket<S> {
    stream: S,
    _connection: Option<Arc<Connection>>,
    /// One for reading and one for writing, because different tasks may wait for them.
    closed: [Pin<Box<WaitForCancellationFutureOwned>>; 2],
    _open: Arc<DropGuard>,
}

impl<S> Socket<S> {
    /// All reads and writes fail once `closed` is cancelled. `open` cancels it when it is dropped.
    pub(super) fn new(
        stream: S,
        connection: Option<Arc<Connection>>,
        closed: &CancellationToken,
        open: Arc<DropGuard>,
    ) -> Self {
        Self {
            stream,
            _connection: connection,
            closed: [(); 2].map(|()| Box::pin(closed.clone().cancelled_owned())),
            _open: open,
        }
    }

    fn check_open(&mut self, direction: usize, context: &mut Context<'_>) -> Result<()> {
        match self.closed[direction].as_mut().poll(context) {
            Poll::Ready(()) => Err(ErrorKind::ConnectionAborted.into()),
            Poll::Pending => Ok(()),
        }
    }
}

const READING: usize = 0;
const WRITING: usize = 1;

impl<S: AsyncRead + Unpin> AsyncRead for Socket<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<Result<()>> {
        self.check_open(READING, context)?;
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Socket<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<Result<usize>> {
        self.check_open(WRITING, context)?;
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<Result<usize>> {
        self.check_open(WRITING, context)?;
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
