//! Reading keys, now or at an earlier revision (etcd `server/etcdserver/txn/range.go`).

use crate::count;
use crate::encoding;
use crate::key_range::KeyRange;
use crate::meta::Meta;
use crate::page_counts::PageCounts;
use crate::past::{count_past, past};
use crate::read::{Read, ReadError, Space};
use crate::rejection::{Error, Rejection};
use crate::revision::Revision;
use bytes::{BufMut as _, Bytes, BytesMut};
use proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use proto::etcdserverpb::{RangeRequest, RangeResponse, ResponseHeader};
use proto::mvccpb::KeyValue;
use std::cmp::Ordering;

/// The tag of field 2, `kvs`, of an `etcdserverpb.RangeResponse`.
const KVS_TAG: u8 = 2 << 3 | 2;
/// The maximum size of a field's tag and length prefix.
const KV_OVERHEAD: usize = 11;

/// The size of a chunk of an encoded response. A larger record gets its own chunk.
const CHUNK_BYTES: usize = 64 << 10;

/// Executes `request` on `view`. Only the revision in the response's header is set; the server sets the rest.
///
/// # Errors
/// [`Rejection::Compacted`] and [`Rejection::FutureRevision`]; or when the store can't be read.
pub fn range(view: &dyn Read, request: &RangeRequest) -> Result<RangeResponse, Error> {
    range_page(view, request, &PageCounts::default())
}

/// Like [`range`], for a request that may be one page of a list.
/// `counts` spares the next page from counting its keys.
///
/// # Errors
/// The same as for [`range`].
pub fn range_page(
    view: &dyn Read,
    request: &RangeRequest,
    counts: &PageCounts,
) -> Result<RangeResponse, Error> {
    let meta = Meta::read(view)?;
    decoded_range(view, request, meta, meta.revision, counts)
}

/// The response to a range, with its key-value pairs already encoded as protobuf.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EncodedRange {
    /// The current revision.
    pub revision: Revision,
    /// Consecutive encoded `kvs` fields of an `etcdserverpb.RangeResponse`, in chunks of whole fields.
    pub kvs: Vec<Bytes>,
    pub more: bool,
    pub count: i64,
}

/// Like [`range_page`], but copies the stored records unchanged, because they are already encoded as the
/// response needs them. Returns `None` if the records would have to be sorted, filtered or trimmed.
///
/// # Errors
/// The same as for [`range`].
pub fn encoded_range(
    view: &dyn Read,
    request: &RangeRequest,
    counts: &PageCounts,
) -> Result<Option<EncodedRange>, Error> {
    let selection = Selection::new(request);
    if !selection.is_plain() || selection.order != SortOrder::None || request.keys_only || request.count_only
    {
        return Ok(None);
    }
    let meta = Meta::read(view)?;
    let current = meta.revision;
    let revision = readable(request, meta, current)?;
    let range = KeyRange::new(request.key.clone(), request.range_end.clone());
    let mut response = EncodedRange {
        revision: current,
        kvs: Vec::new(),
        more: false,
        count: 0,
    };
    if range.is_empty() {
        return Ok(Some(response));
    }
    let mut taken = 0;
    let mut chunks = Chunks::default();
    let mut last = Bytes::new();
    let collect = |record: &[u8]| {
        taken += 1;
        if taken <= selection.limit {
            chunks.push(record);
        }
        if taken == selection.limit && !range.is_single() {
            last = encoding::parse_kv(Space::Live, Bytes::copy_from_slice(record))?.key;
        }
        Ok(())
    };
    let take = selection.limit.saturating_add(1);
    if revision == current {
        live(view, &range, take, collect)?;
    } else {
        past(view, &range, revision, take, collect)?;
    }
    response.kvs = chunks.finish();
    response.more = taken > selection.limit;
    let mut count = taken as u64;
    if response.more {
        count = count_at(view, &range, revision, current, counts)?;
        counts.record(
            &range,
            revision,
            &last,
            count.saturating_sub(selection.limit as u64),
        );
    }
    response.count = i64::try_from(count).unwrap_or(i64::MAX);
    Ok(Some(response))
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

/// The revision that `request` reads, if it is available.
fn readable(request: &RangeRequest, meta: Meta, current: Revision) -> Result<Revision, Rejection> {
    let revision = if request.revision <= 0 {
        current
    } else {
        Revision(request.revision)
    };
    if revision > current {
        return Err(Rejection::FutureRevision);
    }
    if revision < meta.compacted {
        return Err(Rejection::Compacted);
    }
    Ok(revision)
}

fn count_at(
    view: &dyn Read,
    range: &KeyRange,
    revision: Revision,
    current: Revision,
    counts: &PageCounts,
) -> Result<u64, ReadError> {
    match counts.get(range, revision) {
        Some(count) => Ok(count),
        None if revision == current => count::count(view, range),
        None => count_past(view, range, revision, current),
    }
}

/// Like [`range`], but runs within a command whose writes have advanced the revision to `current`.
pub fn range_at(
    view: &dyn Read,
    request: &RangeRequest,
    meta: Meta,
    current: Revision,
) -> Result<RangeResponse, Error> {
    // The command may write more at this revision, so its counts must not be remembered.
    decoded_range(view, request, meta, current, &PageCounts::default())
}

fn decoded_range(
    view: &dyn Read,
    request: &RangeRequest,
    meta: Meta,
    current: Revision,
    counts: &PageCounts,
) -> Result<RangeResponse, Error> {
    let revision = readable(request, meta, current)?;
    let range = KeyRange::new(request.key.clone(), request.range_end.clone());
    let mut response = RangeResponse {
        header: Some(ResponseHeader {
            revision: current.0,
            ..ResponseHeader::default()
        }),
        ..RangeResponse::default()
    };
    if range.is_empty() {
        return Ok(response);
    }
    let selection = Selection::new(request);
    let mut kvs = Vec::new();
    if !request.count_only {
        let take = if selection.is_plain() {
            selection.limit.saturating_add(1)
        } else {
            usize::MAX
        };
        let collect = |record: &[u8]| {
            kvs.push(encoding::parse_kv(Space::Live, Bytes::copy_from_slice(record))?);
            Ok(())
        };
        if revision == current {
            live(view, &range, take, collect)?;
        } else {
            past(view, &range, revision, take, collect)?;
        }
    }
    let complete = !request.count_only && (!selection.is_plain() || kvs.len() <= selection.limit);
    let mut count = kvs.len() as u64;
    if !complete {
        count = count_at(view, &range, revision, current, counts)?;
        if let Some(last) = kvs.get(selection.limit - 1) {
            counts.record(
                &range,
                revision,
                &last.key,
                count.saturating_sub(selection.limit as u64),
            );
        }
    }
    response.count = i64::try_from(count).unwrap_or(i64::MAX);
    selection.filter(&mut kvs);
    selection.sort(&mut kvs);
    response.more = kvs.len() > selection.limit;
    kvs.truncate(selection.limit);
    if request.keys_only {
        for kv in &mut kvs {
            kv.value = Bytes::new();
        }
    }
    response.kvs = kvs;
    Ok(response)
}

/// Selects and sorts the fetched keys for the response.
struct Selection<'a> {
    request: &'a RangeRequest,
    limit: usize,
    order: SortOrder,
}

impl<'a> Selection<'a> {
    fn new(request: &'a RangeRequest) -> Self {
        let mut order = request.sort_order();
        if request.sort_target() != SortTarget::Key && order == SortOrder::None {
            order = SortOrder::Ascend;
        }
        let limit = match usize::try_from(request.limit) {
            Ok(0) | Err(_) => usize::MAX,
            Ok(limit) => limit,
        };
        Self {
            request,
            limit,
            order,
        }
    }

    /// Whether only the first keys of the range are fetched. If a sort target but no order is given, etcd
    /// fetches the first keys and sorts them afterwards. This store does the same.
    fn is_plain(&self) -> bool {
        let r = self.request;
        let key_order = r.sort_target() == SortTarget::Key && self.order != SortOrder::Descend
            || r.sort_order() == SortOrder::None;
        key_order
            && r.min_mod_revision == 0
            && r.max_mod_revision == 0
            && r.min_create_revision == 0
            && r.max_create_revision == 0
    }

    fn filter(&self, kvs: &mut Vec<KeyValue>) {
        let r = self.request;
        let within =
            |value: i64, min: i64, max: i64| (min == 0 || value >= min) && (max == 0 || value <= max);
        kvs.retain(|kv| {
            within(kv.mod_revision, r.min_mod_revision, r.max_mod_revision)
                && within(kv.create_revision, r.min_create_revision, r.max_create_revision)
        });
    }

    fn sort(&self, kvs: &mut [KeyValue]) {
        if self.order == SortOrder::None {
            return;
        }
        let descend = self.order == SortOrder::Descend;
        // Ties stay in key order, even in a descending sort.
        // etcd does this for small ranges and leaves the order undefined for larger ones.
        let mut by = |compare: fn(&KeyValue, &KeyValue) -> Ordering| {
            kvs.sort_by(|a, b| if descend { compare(b, a) } else { compare(a, b) });
        };
        match self.request.sort_target() {
            SortTarget::Key => by(|a, b| a.key.cmp(&b.key)),
            SortTarget::Version => by(|a, b| a.version.cmp(&b.version)),
            SortTarget::Create => by(|a, b| a.create_revision.cmp(&b.create_revision)),
            SortTarget::Mod => by(|a, b| a.mod_revision.cmp(&b.mod_revision)),
            SortTarget::Value => by(|a, b| a.value.cmp(&b.value)),
        }
    }
}

/// Calls `visit` with the encoded `KeyValue`s of the first `take` live keys of `range`.
fn live(
    view: &dyn Read,
    range: &KeyRange,
    take: usize,
    mut visit: impl FnMut(&[u8]) -> Result<(), ReadError>,
) -> Result<(), ReadError> {
    if range.is_single() {
        return match view.get(Space::Live, &range.start)? {
            Some(record) => visit(&record),
            None => Ok(()),
        };
    }
    let mut cursor = view.cursor(Space::Live);
    cursor.seek(&range.start)?;
    let mut taken = 0;
    while let Some((key, record)) = cursor.entry() {
        if taken == take || range.is_past(key) {
            break;
        }
        visit(record)?;
        taken += 1;
        cursor.advance()?;
    }
    Ok(())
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
