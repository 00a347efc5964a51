//! A list as protobuf. Its length comes first, so the items are measured before any is sent. They aren't held
//! meanwhile: the cache of messages has them, or they are transcoded again.

use super::chunk::CHUNK_BYTES;
use crate::cache::{Entry, Form, Message, Messages};
use bytes::Bytes;
use kubeschema::protobuf::{CLOSING, Encoder, ProtobufError, open_item};
use std::sync::Arc;

const COPIED_BYTES: usize = 32 << 10;

pub(super) enum Part {
    /// An entry whose stored kind is that of the list's items.
    Stored(Arc<Entry>),
    Message(Message),
}

pub(super) struct ProtobufList {
    messages: Arc<Messages>,
    pub encoder: Encoder,
    form: Form,
    parts: Vec<Part>,
    length: usize,
    /// Room to measure what precedes an item.
    opening: Vec<u8>,
}

impl ProtobufList {
    /// `encoder` is that of the items.
    pub(super) fn new(messages: Arc<Messages>, encoder: Encoder, form: Form) -> Self {
        Self {
            messages,
            encoder,
            form,
            parts: Vec::new(),
            length: 0,
            opening: Vec::new(),
        }
    }

    /// Adds an item, and returns its size.
    pub(super) fn push(&mut self, part: Part) -> Result<usize, ProtobufError> {
        let size = self.read(&part, Message::len)?;
        self.opening.clear();
        open_item(&mut self.opening, size);
        self.length += self.opening.len() + size;
        self.parts.push(part);
        Ok(size)
    }

    fn read<T>(&self, part: &Part, read: impl FnOnce(&Message) -> T) -> Result<T, ProtobufError> {
        match part {
            Part::Stored(entry) => self
                .messages
                .read(entry, self.form, entry.revision, &self.encoder, read),
            Part::Message(message) => Ok(read(message)),
        }
    }

    /// Returns the chunks of the body. `head` is the message of the empty list, and `list` its encoder.
    pub(super) fn into_chunks(
        mut self,
        list: &Encoder,
        head: Vec<u8>,
    ) -> impl Iterator<Item = Bytes> + use<> {
        let mut start = [list.opening(head.len() + self.length), head].concat();
        let mut left = start.len() + self.length + CLOSING.len();
        let mut parts = std::mem::take(&mut self.parts).into_iter();
        let chunks = std::iter::from_fn(move || {
            let mut chunk = std::mem::take(&mut start);
            chunk.reserve_exact(left.min(CHUNK_BYTES + COPIED_BYTES));
            // A large message is shared with the cache, and follows the chunk without a copy.
            let mut large = None;
            while left > 0 && large.is_none() && chunk.len() < CHUNK_BYTES {
                let Some(part) = parts.next() else {
                    chunk.extend_from_slice(CLOSING);
                    break;
                };
                let copied = self.read(&part, |message| {
                    open_item(&mut chunk, message.len());
                    large = message
                        .whole()
                        .filter(|whole| whole.len() >= COPIED_BYTES)
                        .cloned();
                    if large.is_none() {
                        message.pieces().for_each(|piece| chunk.extend_from_slice(piece));
                    }
                });
                copied.expect("the item was transcoded before");
            }
            left -= chunk.len() + large.as_ref().map_or(0, Bytes::len);
            if large.is_some() {
                chunk.shrink_to_fit();
            }
            (!chunk.is_empty()).then(|| [Some(chunk.into()), large])
        });
        chunks.flatten().flatten()
    }
}
