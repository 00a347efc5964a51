//! Peeks at the first byte of a stream, which distinguishes TLS from everything else.

use super::BoxedIo;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};

/// Returns the first byte of `stream`, or `None` if it is empty, and a stream that still yields that byte.
pub async fn first_byte(mut stream: BoxedIo) -> io::Result<(Option<u8>, BoxedIo)> {
    let mut byte = [0];
    if stream.read(&mut byte).await? == 0 {
        return Ok((None, stream));
    }
    let first = byte[0];
    let whole = Unread {
        first: Some(first),
        rest: stream,
    };
    Ok((Some(first), Box::new(whole)))
}

/// A stream that yields one peeked byte before the rest.
struct Unread {
    first: Option<u8>,
    rest: BoxedIo,
}

impl AsyncRead for Unread {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if buffer.remaining() > 0
            && let Some(first) = self.first.take()
        {
            buffer.put_slice(&[first]);
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.rest).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Unread {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.rest).poll_write(cx, bytes)
    }
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.rest).poll_write_vectored(cx, bytes)
    }
    fn is_write_vectored(&self) -> bool {
        self.rest.is_write_vectored()
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.rest).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.rest).poll_shutdown(cx)
    }
}
