//! Reading keys, now or at an earlier revision (etcd `server/etcdserver/txn/range.go`).

mod encoded;
mod selection;

pub use encoded::{EncodedRange, Remainder, encoded_range};

use crate::count;
use crate::encoding;
use crate::key_range::KeyRange;
use crate::meta::Meta;
use crate::page_counts::PageCounts;
use crate::past::{count_past, past};
use crate::read::{Read, ReadError, Space};
use crate::rejection::{Error, Rejection};
use crate::response_memory::{Reservation, decoded_bytes};
use crate::revision::Revision;
use bytes::Bytes;
use proto::etcdserverpb::{RangeRequest, RangeResponse, ResponseHeader};
use proto::mvccpb::KeyValue;
use selection::Selection;
use std::ops::ControlFlow;

/// Executes `request` on `view`, whatever memory that takes. Only the revision in the response's header is
/// set; the server sets the rest.
///
/// # Errors
/// [`Rejection::Compacted`] and [`Rejection::FutureRevision`]; or when the store can't be read.
pub fn range(view: &dyn Read, request: &RangeRequest) -> Result<RangeResponse, Error> {
    range_page(
        view,
        request,
        &PageCounts::default(),
        &mut Reservation::unlimited(),
    )
}

/// Like [`range`], for a client's request, which may be one page of a list.
/// `counts` spares the next page from counting its keys.
///
/// # Errors
/// The same as for [`range`], and when `response` can't grow.
pub fn range_page(
    view: &dyn Read,
    request: &RangeRequest,
    counts: &PageCounts,
    response: &mut Reservation,
) -> Result<RangeResponse, Error> {
    let meta = Meta::read(view)?;
    Query::new(view, request, meta, meta.revision)?.decode(counts, response, usize::MAX)
}

/// Like [`range_page`], for a request in key order. The page also ends once it has about `bytes`.
///
/// # Errors
/// The same as for [`range`].
pub fn range_chunk(
    view: &dyn Read,
    request: &RangeRequest,
    counts: &PageCounts,
    bytes: usize,
) -> Result<RangeResponse, Error> {
    let meta = Meta::read(view)?;
    Query::new(view, request, meta, meta.revision)?.decode(counts, &mut Reservation::unlimited(), bytes)
}

/// Like [`range_page`], but runs within a command whose writes have advanced the revision to `current`.
pub fn range_at(
    view: &dyn Read,
    request: &RangeRequest,
    meta: Meta,
    current: Revision,
    response: &mut Reservation,
) -> Result<RangeResponse, Error> {
    // The command may write more at this revision, so its counts must not be remembered.
    Query::new(view, request, meta, current)?.decode(&PageCounts::default(), response, usize::MAX)
}

/// A request whose revision is available.
struct Query<'a> {
    view: &'a dyn Read,
    request: &'a RangeRequest,
    selection: Selection<'a>,
    range: KeyRange,
    /// The revision that is read.
    revision: Revision,
    current: Revision,
}

impl<'a> Query<'a> {
    fn new(
        view: &'a dyn Read,
        request: &'a RangeRequest,
        meta: Meta,
        current: Revision,
    ) -> Result<Self, Rejection> {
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
        Ok(Self {
            view,
            request,
            selection: Selection::new(request),
            range: KeyRange::new(request.key.clone(), request.range_end.clone()),
            revision,
            current,
        })
    }

    /// Calls `visit` with each encoded `KeyValue` that the filters let through, in key order. Returns the
    /// number of keys in the range, unless `visit` has stopped before its end.
    fn each(
        &self,
        mut visit: impl FnMut(&[u8]) -> Result<ControlFlow<()>, Error>,
    ) -> Result<Option<i64>, Error> {
        let mut visited = Some(0);
        let pick = |record: &[u8]| {
            let flow = match self.selection.pick(record)? {
                Some(record) => visit(&record)?,
                None => ControlFlow::Continue(()),
            };
            visited = visited.filter(|_| flow.is_continue()).map(|count| count + 1);
            Ok::<_, Error>(flow)
        };
        if self.revision == self.current {
            each_live(self.view, &self.range, pick)?;
        } else if !self.range.is_empty() {
            past(self.view, &self.range, self.revision, pick)?;
        }
        Ok(visited)
    }

    /// The number of keys in the range.
    fn count(&self, counts: &PageCounts) -> Result<u64, ReadError> {
        match counts.get(&self.range, self.revision) {
            Some(count) => Ok(count),
            None if self.revision == self.current => count::count(self.view, &self.range),
            None => count_past(self.view, &self.range, self.revision, self.current),
        }
    }

    /// Like [`Query::count`], for a page of `taken` keys up to `last`. Remembers the count of the next page.
    fn count_page(&self, counts: &PageCounts, taken: usize, last: &[u8]) -> Result<i64, ReadError> {
        let count = self.count(counts)?;
        if !self.selection.has_filters() {
            let rest = count.saturating_sub(taken as u64);
            counts.record(&self.range, self.revision, last, rest);
        }
        Ok(count.cast_signed())
    }

    /// Builds the response. A page in key order ends once it has `page_bytes`.
    fn decode(
        &self,
        counts: &PageCounts,
        memory: &mut Reservation,
        page_bytes: usize,
    ) -> Result<RangeResponse, Error> {
        let mut response = RangeResponse {
            header: Some(ResponseHeader {
                revision: self.current.0,
                ..ResponseHeader::default()
            }),
            ..RangeResponse::default()
        };
        if self.request.count_only {
            response.count = self.count(counts)?.cast_signed();
            return Ok(response);
        }
        let limit = self.selection.limit;
        let takes_first_keys = self.selection.takes_first_keys();
        // Like etcd, a request that sorts only the first keys sorts one more than it returns.
        let first_keys = limit.saturating_add(usize::from(!self.selection.is_in_key_order()));
        let kvs = &mut response.kvs;
        let mut more = false;
        let visited = self.each(|record| {
            if takes_first_keys && (kvs.len() == first_keys || memory.bytes() > page_bytes) {
                return Ok(ControlFlow::Break(()));
            }
            let kv = encoding::parse_kv(Space::Live, Bytes::copy_from_slice(record))?;
            memory.grow(decoded_bytes(&kv))?;
            kvs.push(kv);
            if !takes_first_keys && kvs.len() > limit.saturating_add(limit / 4) {
                more |= self.keep_best(kvs, memory);
            }
            Ok(ControlFlow::Continue(()))
        })?;
        let taken = kvs.len().min(limit);
        response.count = match visited {
            Some(count) => count,
            None => self.count_page(counts, taken, &kvs[taken - 1].key)?,
        };
        more |= self.keep_best(kvs, memory);
        response.more = more || visited.is_none();
        if self.request.keys_only {
            for kv in kvs {
                kv.value = Bytes::new();
            }
        }
        Ok(response)
    }

    /// Sorts `kvs`, and drops those beyond the limit. Returns whether there were any.
    fn keep_best(&self, kvs: &mut Vec<KeyValue>, memory: &mut Reservation) -> bool {
        self.selection.sort(kvs);
        let has_more = kvs.len() > self.selection.limit;
        if has_more {
            memory.shrink(
                kvs.drain(self.selection.limit..)
                    .map(|kv| decoded_bytes(&kv))
                    .sum(),
            );
        }
        has_more
    }
}

/// Calls `visit` with the encoded `KeyValue` of each live key of `range`, until it says to stop.
pub fn each_live<E: From<ReadError>>(
    view: &dyn Read,
    range: &KeyRange,
    mut visit: impl FnMut(&[u8]) -> Result<ControlFlow<()>, E>,
) -> Result<(), E> {
    if range.is_single() {
        let record = view.get(Space::Live, &range.start)?;
        return record.map_or(Ok(()), |record| visit(&record).map(drop));
    }
    let mut cursor = view.cursor(Space::Live);
    cursor.seek(&range.start)?;
    while let Some((key, record)) = cursor.entry() {
        if range.is_past(key) || visit(record)?.is_break() {
            break;
        }
        cursor.advance()?;
    }
    Ok(())
}
