//! Hides two habits of simple servers, which Go tolerates and hyper doesn't.
//!
//! - A server such as `nc -l` responds before it has a request.
//!   So nothing is read until the request is written.
//! - A server such as Python's ends TLS without `close_notify`. That counts as the end of the stream.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};
use support::BoxedIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

pub(super) struct Lenient {
    stream: BoxedIo,
    has_written: bool,
    reader: Option<Waker>,
}

impl Lenient {
    pub fn new(stream: BoxedIo) -> Self {
        Self {
            stream,
            has_written: false,
            reader: None,
        }
    }
}

impl AsyncRead for Lenient {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.has_written {
            self.reader = Some(cx.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(match ready!(Pin::new(&mut self.stream).poll_read(cx, buffer)) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(()),
            read => read,
        })
    }
}

impl AsyncWrite for Lenient {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.has_written = true;
        if let Some(reader) = self.reader.take() {
            reader.wake();
        }
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
