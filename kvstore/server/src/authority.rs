//! Accepts clients whose HTTP/2 `:authority` header is invalid.
//!
//! Clients of etcd up to 3.4 send a member's whole URL as the authority when they address a single member (`etcdctl
//! --endpoints http://a:2379 endpoint status`, `defrag`, `move-leader`; `clientv3/client.go`, `Dial`). Some send the
//! path of a socket. grpc-go ignores the authority, but `h2` ends the stream with PROTOCOL_ERROR. This module changes
//! the bytes of such clients before `h2` sees them.
//!
//! - An authority is replaced by one of the same length, for example `http://a:2379` by `http---a-2379`, because the
//!   header tables (RFC 7541) must have the same size on both sides.
//! - The first HEADERS frame decides: if its authority is valid, the rest of the connection is passed on unchecked.
//! - Anything that isn't understood is left unchanged, for `h2` to reject. That includes an authority in a CONTINUATION
//!   frame, under a literal name, or with characters other than printable ASCII.

mod header_block;
mod huffman;

use bytes::{Buf as _, BufMut as _, BytesMut};
use header_block::Authority;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The connection preface of HTTP/2 (RFC 9113, section 3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const FRAME_HEAD: usize = 9;
/// The default frame size limit of `h2`, which isn't changed here.
const LARGEST_FRAME: usize = 16 << 10;
const HEADERS: u8 = 1;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;
/// Bytes to read at a time while the stream is inspected.
const CHUNK: usize = 4 << 10;

/// A client connection that rewrites an invalid `:authority` header.
pub struct AnyAuthority<S> {
    stream: S,
    /// Inspected bytes that `h2` hasn't read yet.
    seen: BytesMut,
    /// `None` once the rest of the stream needs no inspection.
    scan: Option<Scan>,
}

impl<S> AnyAuthority<S> {
    pub fn new(stream: S) -> Self {
        Self {
            stream,
            seen: BytesMut::new(),
            scan: Some(Scan::default()),
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for AnyAuthority<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        loop {
            if !this.seen.is_empty() {
                let length = this.seen.len().min(out.remaining());
                out.put_slice(&this.seen.split_to(length));
                return Poll::Ready(Ok(()));
            }
            let Some(scan) = &mut this.scan else {
                return Pin::new(&mut this.stream).poll_read(cx, out);
            };
            let mut chunk = [0; CHUNK];
            let mut chunk = ReadBuf::new(&mut chunk);
            ready!(Pin::new(&mut this.stream).poll_read(cx, &mut chunk))?;
            let ended = chunk.filled().is_empty();
            if !scan.pass(chunk.filled(), &mut this.seen) || ended {
                this.seen.unsplit(scan.held.split());
                this.scan = None;
            }
        }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for AnyAuthority<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().stream).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(cx)
    }
}

/// The position of the parser in the client's stream.
#[derive(Default)]
struct Scan {
    /// Received bytes that don't form a complete preface or frame yet.
    held: BytesMut,
    begun: bool,
    /// The remaining bytes of the current frame, if it isn't a HEADERS frame.
    rest: usize,
    /// Whether an authority has been replaced. If so, later frames are inspected too.
    replacing: bool,
}

impl Scan {
    /// Moves the complete elements of `bytes` to `seen`. Returns false when the rest needs no inspection.
    fn pass(&mut self, bytes: &[u8], seen: &mut BytesMut) -> bool {
        self.held.extend_from_slice(bytes);
        if !self.begun {
            let length = self.held.len().min(PREFACE.len());
            if self.held[..length] != PREFACE[..length] {
                return false;
            }
            if length < PREFACE.len() {
                return true;
            }
            seen.unsplit(self.held.split_to(length));
            self.begun = true;
        }
        loop {
            let rest = self.rest.min(self.held.len());
            seen.unsplit(self.held.split_to(rest));
            self.rest -= rest;
            if self.held.len() < FRAME_HEAD {
                return true;
            }
            let length = (&self.held[..3]).get_uint(3) as usize;
            let frame = FRAME_HEAD + length;
            if self.held[3] != HEADERS {
                self.rest = frame;
                continue;
            }
            if length > LARGEST_FRAME {
                return false;
            }
            if self.held.len() < frame {
                return true;
            }
            let frame = self.held.split_to(frame);
            match replaced(&frame) {
                Some(frame) => {
                    self.replacing = true;
                    seen.extend_from_slice(&frame);
                }
                None => seen.unsplit(frame),
            }
            if !self.replacing {
                return false;
            }
        }
    }
}

/// The HEADERS frame with a replaced authority, if its own is invalid.
fn replaced(frame: &[u8]) -> Option<BytesMut> {
    let (head, payload) = frame.split_at(FRAME_HEAD);
    let flags = head[4];
    let (mut before, mut padding) = (0, 0);
    if flags & PADDED != 0 {
        padding = usize::from(*payload.first()?);
        before += 1;
    }
    if flags & PRIORITY != 0 {
        before += 5;
    }
    let block = payload.get(before..payload.len().checked_sub(padding)?)?;
    let Authority { value, span } = header_block::authority(block)?;
    if http::uri::Authority::try_from(&value[..]).is_ok() {
        return None;
    }
    let replacement: Vec<u8> = value.iter().map(|byte| harmless(*byte)).collect();
    let mut changed = BytesMut::from(frame);
    changed.truncate(FRAME_HEAD + before + span.start);
    header_block::put_string(&mut changed, &replacement);
    changed.extend_from_slice(&payload[before + span.end..]);
    let length = changed.len() - FRAME_HEAD;
    if length > LARGEST_FRAME {
        return None;
    }
    (&mut changed[..3]).put_uint(length as u64, 3);
    Some(changed)
}

/// Keeps a byte that is valid anywhere in an authority, and replaces any other by `-`.
fn harmless(byte: u8) -> u8 {
    match byte {
        b'.' | b'0'..=b'9' | b'a'..=b'z' | b'A'..=b'Z' => byte,
        _ => b'-',
    }
}

#[cfg(test)]
mod tests;
