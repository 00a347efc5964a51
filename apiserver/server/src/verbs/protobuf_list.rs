//! A list as protobuf. Its length comes first, so the items are measured before any is sent. They aren't held
//! meanwhile: the cache of messages has them, or they are transcoded again.

use super::chunk::Chunks;
use crate::cache::{Entry, Form, Messages};
use bytes::Bytes;
use kubeschema::protobuf::{CLOSING, Encoder, ProtobufError, item_opening};
use std::sync::Arc;

pub(super) enum Part {
    /// An entry whose stored kind is that of the list's items.
    Stored(Arc<Entry>),
    Message(Bytes),
}

pub(super) struct ProtobufList {
    messages: Arc<Messages>,
    pub encoder: Encoder,
    form: Form,
    parts: Vec<Part>,
    length: usize,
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
        }
    }

    /// Adds an item, and returns its size.
    pub(super) fn push(&mut self, part: Part) -> Result<usize, ProtobufError> {
        let size = self.message(&part)?.len();
        self.length += item_opening(size).len() + size;
        self.parts.push(part);
        Ok(size)
    }

    fn message(&self, part: &Part) -> Result<Bytes, ProtobufError> {
        match part {
            Part::Stored(entry) => self.messages.of(entry, self.form, entry.revision, &self.encoder),
            Part::Message(message) => Ok(message.clone()),
        }
    }

    /// Returns the chunks of the body. `head` is the message of the empty list, and `list` its encoder.
    pub(super) fn into_chunks(
        mut self,
        list: &Encoder,
        head: Vec<u8>,
    ) -> impl Iterator<Item = Bytes> + use<> {
        let mut chunks = Chunks::default();
        chunks.push(list.opening(head.len() + self.length));
        chunks.push(head);
        let mut parts = std::mem::take(&mut self.parts).into_iter();
        let mut closing = CLOSING;
        std::iter::from_fn(move || {
            while !chunks.is_full() {
                let Some(part) = parts.next() else {
                    chunks.push(std::mem::take(&mut closing));
                    break;
                };
                let message = self.message(&part).expect("the item was transcoded before");
                chunks.push(item_opening(message.len()));
                chunks.push(message);
            }
            chunks.pop()
        })
    }
}
