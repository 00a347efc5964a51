//! Ranges in key order, whose stored records are already encoded as the response needs them.
//!
//! Such a response may be larger than memory. gRPC needs its length first, so the records that don't fit are
//! only measured, and are read again from the same view while the response is sent.

use super::Query;
use crate::encoding;
use crate::meta::Meta;
use crate::page_counts::PageCounts;
use crate::read::Read;
use crate::rejection::{Error, Rejection};
use crate::response_memory::{MAX_MESSAGE_BYTES, Reservation};
use crate::revision::Revision;
use bytes::{BufMut as _, Bytes, BytesMut};
use proto::etcdserverpb::RangeRequest;
use std::ops::ControlFlow;

/// The tag of field 2, `kvs`, of an `etcdserverpb.RangeResponse`.
const KVS_TAG: u8 = 2 << 3 | 2;
/// The maximum size of a field's tag and length prefix.
const KV_OVERHEAD: usize = 11;

/// The size of a chunk of an encoded response. A larger record gets its own chunk.
const CHUNK_BYTES: usize = 64 << 10;
/// The most bytes of a response that are held at once, however much memory is free.
const HELD_BYTES: usize = 32 << 20;
/// How much of a [`Remainder`] is read at once.
const PART_BYTES: usize = 512 << 10;

/// The response to a range, with its key-value pairs already encoded as protobuf.
#[derive(Debug, Clone, PartialEq)]
pub struct EncodedRange {
    /// The current revision.
    pub revision: Revision,
    /// Consecutive encoded `kvs` fields of an `etcdserverpb.RangeResponse`, in chunks of whole fields.
    pub kvs: Vec<Bytes>,
    /// The fields that follow, if memory had no room for them.
    pub remainder: Option<Remainder>,
    pub more: bool,
    pub count: i64,
}

/// The last `kvs` fields of a response, which are still to be read.
#[derive(Debug, Clone, PartialEq)]
pub struct Remainder {
    /// The request, from the first key of these fields on.
    request: RangeRequest,
    bytes: usize,
}

impl Remainder {
    /// The length of the encoded fields.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Reads the next fields from the view in which they were measured. Also returns what then remains.
    ///
    /// # Errors
    /// When the store can't be read.
    pub fn read(view: &dyn Read, remainder: &Self) -> Result<(Vec<Bytes>, Option<Self>), Error> {
        let meta = Meta::read(view)?;
        let query = Query::new(view, &remainder.request, meta, meta.revision)?;
        let mut chunks = Chunks::default();
        let mut bytes = 0;
        let mut rest = None;
        query.each(|record| {
            if bytes >= PART_BYTES {
                rest = Some(Self::from(&remainder.request, record, remainder.bytes - bytes)?);
                return Ok(ControlFlow::Break(()));
            }
            chunks.push(record);
            bytes += field_bytes(record);
            Ok(if bytes < remainder.bytes {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            })
        })?;
        Ok((chunks.finish(), rest))
    }

    fn from(request: &RangeRequest, first: &[u8], bytes: usize) -> Result<Self, Error> {
        let request = RangeRequest {
            key: encoding::parse_head(first)?.key.into(),
            ..request.clone()
        };
        Ok(Self { request, bytes })
    }
}

/// Like [`super::range_page`], but doesn't decode the records, and needs no memory for all of them.
/// Returns `None` if they would have to be sorted, or are only counted.
///
/// # Errors
/// The same as for [`super::range`], and [`Rejection::MessageTooLarge`].
pub fn encoded_range(
    view: &dyn Read,
    request: &RangeRequest,
    counts: &PageCounts,
    response: &mut Reservation,
) -> Result<Option<EncodedRange>, Error> {
    let meta = Meta::read(view)?;
    let query = Query::new(view, request, meta, meta.revision)?;
    if !query.selection.is_in_key_order() || request.count_only {
        return Ok(None);
    }
    let limit = query.selection.limit;
    let mut chunks = Chunks::default();
    let mut remainder: Option<Remainder> = None;
    let mut taken = 0;
    let mut bytes = 0;
    let mut last = Vec::new();
    let visited = query.each(|record| {
        if taken == limit {
            return Ok(ControlFlow::Break(()));
        }
        taken += 1;
        let size = field_bytes(record);
        bytes += size;
        if bytes > MAX_MESSAGE_BYTES {
            return Err(Rejection::MessageTooLarge.into());
        }
        match &mut remainder {
            Some(remainder) => remainder.bytes += size,
            // The first record is held in any case, because it would be read later too.
            None if bytes <= HELD_BYTES && response.grow(size).is_ok() || taken == 1 => chunks.push(record),
            None => remainder = Some(Remainder::from(request, record, size)?),
        }
        if taken == limit && !query.range.is_single() {
            last = encoding::parse_head(record)?.key;
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(Some(EncodedRange {
        revision: meta.revision,
        kvs: chunks.finish(),
        remainder,
        more: visited.is_none(),
        count: visited.map_or_else(|| query.count_page(counts, taken, &last), Ok)?,
    }))
}

fn field_bytes(record: &[u8]) -> usize {
    1 + prost::length_delimiter_len(record.len()) + record.len()
}

/// Collects encoded `kvs` fields in chunks, so that a long response needs no large allocation and no buffer
/// has to be reallocated.
#[derive(Default)]
struct Chunks {
    full: Vec<Bytes>,
    last: BytesMut,
}

impl Chunks {
    fn push(&mut self, record: &[u8]) {
        let needed = record.len() + KV_OVERHEAD;
        if !self.last.is_empty() && self.last.len() + needed > CHUNK_BYTES {
            let next = BytesMut::with_capacity(needed.max(CHUNK_BYTES));
            self.full.push(std::mem::replace(&mut self.last, next).freeze());
        }
        self.last.reserve(needed);
        self.last.put_u8(KVS_TAG);
        prost::encoding::encode_varint(record.len() as u64, &mut self.last);
        self.last.put_slice(record);
    }

    fn finish(mut self) -> Vec<Bytes> {
        if !self.last.is_empty() {
            self.full.push(self.last.freeze());
        }
        self.full
    }
}

#[cfg(test)]
mod tests {
    use super::{CHUNK_BYTES, Chunks};
    use prost::Message as _;
    use proto::etcdserverpb::RangeResponse;
    use proto::mvccpb::KeyValue;

    #[test]
    fn pieces_hold_whole_records_and_only_a_large_one_outgrows_them() {
        let records: Vec<KeyValue> = [10, 40_000, 25_000, 300_000, 1, 65_536, 64_000, 1_500, 0]
            .into_iter()
            .map(|length| KeyValue {
                key: "k".into(),
                value: vec![b'v'; length].into(),
                ..KeyValue::default()
            })
            .collect();
        let mut chunks = Chunks::default();
        for record in &records {
            chunks.push(&record.encode_to_vec());
        }
        let chunks = chunks.finish();
        let mut found = Vec::new();
        for piece in chunks {
            let kvs = RangeResponse::decode(piece.clone()).expect("whole fields").kvs;
            assert!(
                piece.len() <= CHUNK_BYTES || kvs.len() == 1,
                "{} bytes",
                piece.len()
            );
            found.extend(kvs);
        }
        assert_eq!(found, records);
        assert!(Chunks::default().finish().is_empty());
    }
}
