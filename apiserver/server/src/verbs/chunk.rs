//! Joins the small pieces of a streamed response. Large pieces are sent without a copy.

use bytes::Bytes;
use std::collections::VecDeque;

pub(super) const CHUNK_BYTES: usize = 64 << 10;

/// A buffer of encoded pieces that haven't been sent yet.
#[derive(Default)]
pub(super) struct Chunks {
    pieces: VecDeque<Bytes>,
    bytes: usize,
}

impl Chunks {
    /// Whether a chunk should be sent before more is encoded.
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
        // A large piece that is shared with the watch cache is sent alone, without a copy. Other
        // pieces are joined and returned now, because bytes that stay in this buffer don't count
        // against the user's memory limit.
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
