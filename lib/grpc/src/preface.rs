//! Passes the connection preface of HTTP/2 on in one piece.
//!
//! hyper-util tries HTTP/1 first. If the preface is split after its first line, it responds with an error.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, ReadBuf};

/// The connection preface of HTTP/2 (RFC 9113, section 3.4).
pub(crate) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Holds a connection's first bytes back while they are an incomplete preface.
#[derive(Default)]
pub(crate) struct WholePreface {
    held: Vec<u8>,
    is_decided: bool,
}

impl WholePreface {
    pub fn poll_read(
        &mut self,
        mut stream: Pin<&mut impl AsyncRead>,
        cx: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while !self.is_decided {
            let mut chunk = [0; PREFACE.len()];
            let mut chunk = ReadBuf::new(&mut chunk[self.held.len()..]);
            ready!(stream.as_mut().poll_read(cx, &mut chunk))?;
            self.held.extend(chunk.filled());
            self.is_decided =
                chunk.filled().is_empty() || self.held == PREFACE || !PREFACE.starts_with(&self.held);
        }
        if self.held.is_empty() {
            return stream.poll_read(cx, out);
        }
        let length = self.held.len().min(out.remaining());
        out.put_slice(self.held.drain(..length).as_slice());
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::{PREFACE, Pin, ReadBuf, WholePreface};
    use tokio::io::AsyncReadExt as _;

    /// Returns the result of each read from a stream that is split once.
    async fn reads(bytes: &[u8], split: usize) -> Vec<Vec<u8>> {
        let mut stream = bytes[..split].chain(&bytes[split..]);
        let mut preface = WholePreface::default();
        let mut reads = Vec::new();
        loop {
            let mut buffer = [0; 64];
            let mut out = ReadBuf::new(&mut buffer);
            let read = std::future::poll_fn(|cx| preface.poll_read(Pin::new(&mut stream), cx, &mut out));
            read.await.unwrap();
            if out.filled().is_empty() {
                return reads;
            }
            reads.push(out.filled().to_vec());
        }
    }

    #[tokio::test]
    async fn a_split_preface_is_read_in_one_piece() {
        let bytes = [PREFACE, b"frames"].concat();
        for split in 0..=PREFACE.len() {
            assert_eq!(reads(&bytes, split).await, [PREFACE, b"frames"]);
        }
    }

    #[tokio::test]
    async fn other_bytes_arrive_unchanged() {
        let post = b"POST /api HTTP/1.1\r\nHost: a\r\n\r\n";
        for bytes in [post, &PREFACE[..20], b""] {
            for split in 0..=bytes.len() {
                assert_eq!(reads(bytes, split).await.concat(), bytes);
            }
        }
        assert_eq!(reads(post, 2).await[0], b"PO");
    }
}
