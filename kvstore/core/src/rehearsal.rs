//! Finds out what a command would cost, before it is proposed.
//!
//! Every member must apply a committed command, and all other writes wait meanwhile. So a command that would
//! return too much, or read the store again and again, is refused while that still changes nothing.

use crate::bounded_read::BoundedRead;
use crate::command::Command;
use crate::count;
use crate::key_range::KeyRange;
use crate::page_counts::PageCounts;
use crate::range::{each_live, range_page};
use crate::read::{Read, ReadError};
use crate::rejection::{Error, Rejection};
use crate::response_memory::Reservation;
use crate::txn::Branch;
use crate::usage::StoredBytes;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{DeleteRangeRequest, RangeRequest, TxnRequest};
use std::ops::ControlFlow;

/// A command may return this many values, and scan this many ranges, without a rehearsal.
const FEW: u64 = 4;
/// What a transaction may read in any store, as [`BoundedRead`] counts it. That takes about a second.
const MIN_WORK: usize = 1 << 30;
/// What [`BoundedRead`] counts for a key of a range besides its size, at most.
const WORK_PER_KEY: u64 = 4 << 10;

/// An upper bound on what a request does, from the request alone.
#[derive(Default)]
struct Extent {
    /// The stored values that it returns or writes again.
    values: u64,
    scans: u64,
}

impl Extent {
    fn of(txn: &TxnRequest) -> Self {
        let mut extent = Self::default();
        extent.add_txn(txn);
        extent
    }

    fn add_txn(&mut self, txn: &TxnRequest) {
        for compare in &txn.compare {
            self.add(&compare.range_end, 0);
        }
        for op in txn.success.iter().chain(&txn.failure) {
            match &op.request {
                Some(Request::RequestRange(range)) if range.count_only => self.add(&range.range_end, 0),
                Some(Request::RequestRange(range)) => {
                    let limit = u64::try_from(range.limit).ok().filter(|limit| *limit > 0);
                    self.add(&range.range_end, limit.unwrap_or(u64::MAX));
                }
                Some(Request::RequestPut(put)) => self.add(&[], u64::from(put.prev_kv || put.ignore_value)),
                Some(Request::RequestDeleteRange(delete)) => self.add_delete(delete),
                Some(Request::RequestTxn(nested)) => self.add_txn(nested),
                None => {}
            }
        }
    }

    fn add_delete(&mut self, delete: &DeleteRangeRequest) {
        self.add(&delete.range_end, if delete.prev_kv { u64::MAX } else { 0 });
    }

    fn add(&mut self, range_end: &[u8], values: u64) {
        let is_scan = !range_end.is_empty();
        self.scans += u64::from(is_scan);
        let values = if is_scan { values } else { values.min(1) };
        self.values = self.values.saturating_add(values);
    }
}

/// Whether `command` may cost enough to be worth a [rehearsal](rehearse).
pub fn needs_rehearsal(command: &Command) -> bool {
    let mut extent = command.txn.as_ref().map(Extent::of).unwrap_or_default();
    if let Some(delete) = &command.delete_range {
        extent.add_delete(delete);
    }
    extent.values > FEW || extent.scans > FEW
}

/// Reads what `command` would read in `view`, and reserves the memory of its response in `response`.
/// The reads don't see the command's own writes, so the result is an estimate.
///
/// # Errors
/// [`Rejection::ResponseTooLarge`], [`Rejection::TooManyRequests`] and [`Rejection::TooManyReads`]; or when
/// the store can't be read.
pub fn rehearse(view: &dyn Read, command: &Command, response: &mut Reservation) -> Result<(), Error> {
    if let Some(delete) = &command.delete_range {
        return read(view, &keys_of(delete), response);
    }
    let Some(txn) = &command.txn else {
        return Ok(());
    };
    within_work_limit(view, txn, |view| {
        for op in Branch::choose(view, txn)?.operations() {
            match op {
                Request::RequestRange(range) => read(view, range, response)?,
                Request::RequestDeleteRange(delete) if delete.prev_kv => {
                    read(view, &keys_of(delete), response)?
                }
                Request::RequestDeleteRange(delete) => {
                    let range = KeyRange::new(delete.key.clone(), delete.range_end.clone());
                    each_live::<ReadError>(view, &range, |_| Ok(ControlFlow::Continue(())))?;
                }
                // A value that is written again takes disk space that the request's size doesn't show.
                Request::RequestPut(put) if put.prev_kv || put.ignore_value => {
                    let key = RangeRequest {
                        key: put.key.clone(),
                        ..RangeRequest::default()
                    };
                    read(view, &key, response)?;
                }
                Request::RequestPut(_) | Request::RequestTxn(_) => {}
            }
        }
        Ok(())
    })
}

/// Runs `work`, which executes the reads of `txn`, unless it reads the whole store more than a few times.
pub(crate) fn within_work_limit<T>(
    view: &dyn Read,
    txn: &TxnRequest,
    work: impl FnOnce(&dyn Read) -> Result<T, Error>,
) -> Result<T, Error> {
    if Extent::of(txn).scans <= FEW {
        return work(view);
    }
    let stored = StoredBytes::read(view)?.unwrap_or_default().kept();
    let one_pass = stored + count::count(view, &KeyRange::everything())? * WORK_PER_KEY;
    let limit = usize::try_from(one_pass * FEW).unwrap_or(usize::MAX);
    let bounded = BoundedRead::new(view, limit.max(MIN_WORK));
    match work(&bounded) {
        // The caller's own limit may have ended the read instead.
        Err(Error::Read(ReadError::Interrupted)) if bounded.is_spent() => Err(Rejection::TooManyReads.into()),
        result => result,
    }
}

fn keys_of(delete: &DeleteRangeRequest) -> RangeRequest {
    RangeRequest {
        key: delete.key.clone(),
        range_end: delete.range_end.clone(),
        ..RangeRequest::default()
    }
}

fn read(view: &dyn Read, request: &RangeRequest, response: &mut Reservation) -> Result<(), Error> {
    match range_page(view, request, &PageCounts::default(), response) {
        // This member may be behind, so only the log's order decides whether a revision is available.
        Ok(_) | Err(Error::Rejected(Rejection::Compacted | Rejection::FutureRevision)) => Ok(()),
        Err(error) => Err(error),
    }
}
