//! Remembers how many keys follow a page of a range.
//!
//! Every page reports the number of keys from its start to the end of the range. At an old revision, that
//! number can only be found by visiting the keys. A list in a busy store would take quadratic time, and might
//! never finish before its revision is compacted.
//!
//! The keys at a revision never change, so a remembered count is never out of date.

use crate::key_range::{End, KeyRange, successor};
use crate::revision::Revision;
use bytes::Bytes;
use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// A list counts its keys again if this many pages of other lists are read between two of its own.
const CAPACITY: usize = 256;
/// Ranges with longer keys aren't remembered.
const MAX_KEY_BYTES: usize = 2048;

/// The counts of the ranges that continue recent pages. Use one for each state.
#[derive(Debug, Default)]
pub struct PageCounts(Mutex<VecDeque<Rest>>);

#[derive(Debug)]
struct Rest {
    revision: Revision,
    range: KeyRange,
    count: u64,
}

impl PageCounts {
    pub(crate) fn get(&self, range: &KeyRange, revision: Revision) -> Option<u64> {
        let is_same = |rest: &&Rest| rest.revision == revision && rest.range == *range;
        self.lock().iter().rfind(is_same).map(|rest| rest.count)
    }

    /// Records that `range` has `count` keys after `last` at `revision`.
    pub(crate) fn record(&self, range: &KeyRange, revision: Revision, last: &[u8], count: u64) {
        let end = match &range.end {
            _ if last.len() > MAX_KEY_BYTES => return,
            // A copy doesn't keep the buffer of the request alive.
            End::Before(end) if end.len() <= MAX_KEY_BYTES => End::Before(Bytes::copy_from_slice(end)),
            End::Open => End::Open,
            End::Before(_) | End::Single => return,
        };
        let start = successor(last);
        let mut rests = self.lock();
        if rests.len() == CAPACITY {
            rests.pop_front();
        }
        rests.push_back(Rest {
            revision,
            range: KeyRange { start, end },
            count,
        });
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<Rest>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
