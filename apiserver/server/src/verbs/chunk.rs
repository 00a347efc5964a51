//! Joins the small pieces of a streamed response. Large pieces are sent without a copy.

use bytes::Bytes;
use std::collections::VecDeque;

const CHUNK_BYTES: usize = 64 << 10;

/// Pieces that are encoded, but not sent.
#[derive(Default)]
pub(super) struct Chunks {
    pieces: VecDeque<Bytes>,
    bytes: usize,
}

impl Chunks {
    /// Nothing more should be encoded before the next chunk is sent.
    pub(super) fn is_full(&self) -> bool {
        self.bytes >= CHUNK_BYTES
    }

    pub(super) fn push(&mut self, piece: impl Into<Bytes>) {
        let piece = piece.into();
        if !piece.is_empty() {
            self.bytes += piece.len();
            self.pieces.push_back(piece);
        }
    }

    pub(super) fn pop(&mut self) -> Option<Bytes> {
        // A large piece that only this response has goes out at once, because bytes are charged when they are sent.
        let joined = self
            .pieces
            .iter()
            .take_while(|piece| piece.len() < CHUNK_BYTES || piece.is_unique());
        let chunk = match joined.count() {
            0 | 1 => self.pieces.pop_front()?,
            count => self.pieces.drain(..count).collect::<Vec<_>>().concat().into(),
        };
        self.bytes -= chunk.len();
        Some(chunk)
    }
}
