//! Accepts clients whose HTTP/2 `:authority` header is invalid.
//!
//! Clients of etcd up to 3.4 send a member's whole URL as the authority when they address a single member
//! (`clientv3/client.go`, `Dial`). On unix sockets, gRPC clients send the socket's path. grpc-go
//! ignores the authority, but `h2` resets the stream. This module changes the bytes of such
//! clients before `h2` sees them.
//!
//! - If the authority in the first header block is valid, the rest of the connection is passed on unchecked.
//! - Only the authority is changed. `h2` keeps the header table, and enforces all limits.
//! - Anything that isn't understood is left unchanged, for `h2` to reject.
//! - A connection buffers at most one header block, of up to [`MAX_FRAME`] bytes.

mod header_block;

use crate::preface::PREFACE;
use bytes::{Buf as _, BufMut as _, BytesMut};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

const FRAME_HEAD: usize = 9;
/// The size limit of a frame. A longer header block is passed on unchanged.
const MAX_FRAME: usize = 16 << 10;
/// How many frames a header block may have. `h2` allows no more.
const MAX_FRAGMENTS: usize = 7;

const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;
const END_STREAM: u8 = 0x1;
const END_HEADERS: u8 = 0x4;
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
    /// Received bytes that don't form a complete preface or header block yet.
    held: BytesMut,
    begun: bool,
    /// The remaining bytes of the current frame, if it isn't part of a header block.
    rest: usize,
    /// Whether an authority has been replaced. If so, later header blocks are inspected too.
    replacing: bool,
}

impl Scan {
    /// Inspects newly received `bytes` and appends them to `seen`, but holds back an incomplete preface or
    /// header block. Returns false when the rest of the stream needs no inspection.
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
            let Some(head) = Head::read(&self.held) else {
                return true;
            };
            if head.kind != HEADERS {
                self.rest = FRAME_HEAD + head.length;
                continue;
            }
            let (block, length) = match assemble(&self.held, head.stream) {
                Ok(assembled) => assembled,
                Err(NoBlock::Incomplete) => return true,
                Err(NoBlock::Invalid) => return false,
            };
            let frames = self.held.split_to(length);
            match header_block::with_valid_authority(&block).filter(|block| block.len() <= MAX_FRAME) {
                Some(block) => {
                    self.replacing = true;
                    seen.put_uint(block.len() as u64, 3);
                    seen.put_slice(&[HEADERS, head.flags & END_STREAM | END_HEADERS]);
                    seen.put_u32(head.stream);
                    seen.put_slice(&block);
                }
                None => seen.unsplit(frames),
            }
            if !self.replacing {
                return false;
            }
        }
    }
}

/// The fixed part of a frame (RFC 9113, section 4.1).
struct Head {
    length: usize,
    kind: u8,
    flags: u8,
    stream: u32,
}

impl Head {
    fn read(bytes: &[u8]) -> Option<Self> {
        let mut bytes = bytes.get(..FRAME_HEAD)?;
        Some(Self {
            length: bytes.get_uint(3) as usize,
            kind: bytes.get_u8(),
            flags: bytes.get_u8(),
            stream: bytes.get_u32(),
        })
    }
}

enum NoBlock {
    Incomplete,
    /// The frames are malformed or exceed a limit.
    Invalid,
}

/// Joins the HEADERS frame at the start of `bytes` with its CONTINUATION frames.
/// Returns the header block, and the length of these frames.
fn assemble(bytes: &[u8], stream: u32) -> Result<(Vec<u8>, usize), NoBlock> {
    let mut block = Vec::new();
    let mut end = 0;
    for number in 0..MAX_FRAGMENTS {
        let head = Head::read(&bytes[end..]).ok_or(NoBlock::Incomplete)?;
        let kind = if number == 0 { HEADERS } else { CONTINUATION };
        if head.kind != kind || head.stream != stream || block.len() + head.length > MAX_FRAME {
            return Err(NoBlock::Invalid);
        }
        let start = end + FRAME_HEAD;
        end = start + head.length;
        let mut payload = bytes.get(start..end).ok_or(NoBlock::Incomplete)?;
        if kind == HEADERS {
            payload = fragment(payload, head.flags).ok_or(NoBlock::Invalid)?;
        }
        block.extend_from_slice(payload);
        if head.flags & END_HEADERS != 0 {
            return Ok((block, end));
        }
    }
    Err(NoBlock::Invalid)
}

/// The payload of a HEADERS frame without its padding and priority.
fn fragment(mut payload: &[u8], flags: u8) -> Option<&[u8]> {
    if flags & PADDED != 0 {
        let (padding, rest) = payload.split_first()?;
        payload = &rest[..rest.len().checked_sub(usize::from(*padding))?];
    }
    payload.get(if flags & PRIORITY != 0 { 5 } else { 0 }..)
}

#[cfg(test)]
mod tests;
