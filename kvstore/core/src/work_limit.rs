//! Bounds the work of a command: from the request alone, and while it reads.

use crate::bounded_read::BoundedRead;
use crate::command::Command;
use crate::count;
use crate::key_range::KeyRange;
use crate::read::{Read, ReadError};
use crate::rejection::{Error, Rejection};
use crate::usage::StoredBytes;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{DeleteRangeRequest, TxnRequest};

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

/// Whether `command` may cost enough to be worth a [rehearsal](crate::rehearse).
pub fn needs_rehearsal(command: &Command) -> bool {
    let mut extent = command.txn.as_ref().map(Extent::of).unwrap_or_default();
    if let Some(delete) = &command.delete_range {
        extent.add_delete(delete);
    }
    extent.values > FEW || extent.scans > FEW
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
