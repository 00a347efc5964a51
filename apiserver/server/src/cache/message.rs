//! An object as a protobuf message. Its long field sets stay shared with the other objects of its template.

use bytes::Bytes;
use kubeschema::protobuf::{CLOSING, Encoder, ProtobufError};

#[derive(Debug)]
pub(crate) struct Message {
    own: Bytes,
    /// The field sets, each with its position in `own`.
    shared: Box<[(usize, Bytes)]>,
}

impl From<Vec<u8>> for Message {
    fn from(whole: Vec<u8>) -> Self {
        Self {
            own: whole.into(),
            shared: Box::default(),
        }
    }
}

impl Message {
    /// `json` has a gap for each of the `sets`.
    pub(super) fn transcode(encoder: &Encoder, json: &[u8], sets: Vec<Bytes>) -> Result<Self, ProtobufError> {
        let lengths: Vec<_> = sets.iter().map(Bytes::len).collect();
        let (own, gaps) = encoder.message_with_gaps(json, &lengths)?;
        Ok(Self {
            own: own.into_boxed_slice().into(),
            shared: gaps.into_iter().zip(sets).collect(),
        })
    }

    pub(crate) fn len(&self) -> usize {
        self.own.len() + self.shared.iter().map(|(_, set)| set.len()).sum::<usize>()
    }

    /// The memory that only this message holds.
    pub(super) fn own_bytes(&self) -> usize {
        self.own.len() + size_of_val(&*self.shared)
    }

    /// The message, if it is in one piece.
    pub(crate) fn whole(&self) -> Option<&Bytes> {
        self.shared.is_empty().then_some(&self.own)
    }

    pub(crate) fn pieces(&self) -> impl Iterator<Item = &[u8]> {
        let mut start = 0;
        let pairs = self.shared.iter().flat_map(move |(at, set)| {
            let before = std::mem::replace(&mut start, *at)..*at;
            [&self.own[before], &**set]
        });
        let rest = self.shared.last().map_or(0, |(at, _)| *at);
        pairs.chain([&self.own[rest..]])
    }

    /// Puts the message in its envelope.
    pub(crate) fn seal(&self, encoder: &Encoder) -> Vec<u8> {
        let mut sealed = encoder.opening(self.len());
        sealed.reserve_exact(self.len() + CLOSING.len());
        self.pieces()
            .chain([CLOSING])
            .for_each(|piece| sealed.extend_from_slice(piece));
        sealed
    }
}
