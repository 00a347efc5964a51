//! Exact counts of live keys without visiting all of them.
//!
//! The key space is divided into buckets of at most [`MAX_BUCKET_KEYS`] live keys. `Counts` stores the number
//! of live keys of each bucket under its first possible key; the first bucket starts at the empty key. A
//! count adds up whole buckets and visits keys only in the two buckets at the ends of the range. For a
//! million keys, it reads a few thousand small records instead of a million values.
//!
//! Invariants: the counts of all buckets add up to the number of live keys.
//! No bucket is empty, except the first.

use crate::key_range::{End, KeyRange};
use crate::overlay::Overlay;
use crate::read::{Batch, Read, ReadError, Space};
use bytes::Bytes;

/// A bucket is split when it holds more keys than this.
/// The limit is large enough to keep the table small, and small enough to visit a bucket within microseconds.
const MAX_BUCKET_KEYS: u64 = 512;

/// Records that `key` exists now. Call it after writing the live record.
pub fn add(state: &mut Overlay<'_>, key: &[u8]) -> Result<(), ReadError> {
    let (start, count) = bucket(state, key)?;
    let count = count + 1;
    if count <= MAX_BUCKET_KEYS {
        write(state, start, count);
        return Ok(());
    }
    let half = count / 2;
    let mut cursor = state.cursor(Space::Live);
    cursor.seek(&start)?;
    for _ in 0..half {
        cursor.advance()?;
    }
    let middle = cursor.entry().map(|(key, _)| Bytes::copy_from_slice(key));
    drop(cursor);
    let middle =
        middle.ok_or_else(|| ReadError::corrupt(Space::Counts, "a bucket has fewer keys than its count"))?;
    write(state, start, half);
    write(state, middle, count - half);
    Ok(())
}

/// Records that `key` doesn't exist any more.
pub fn remove(state: &mut Overlay<'_>, key: &[u8]) -> Result<(), ReadError> {
    let (start, count) = bucket(state, key)?;
    let count = count
        .checked_sub(1)
        .ok_or_else(|| ReadError::corrupt(Space::Counts, "the count of a bucket would become negative"))?;
    if count == 0 {
        state.delete(Space::Counts, start);
    } else {
        write(state, start, count);
    }
    Ok(())
}

/// The number of live keys in `range`.
pub fn count(view: &dyn Read, range: &KeyRange) -> Result<u64, ReadError> {
    if range.is_empty() {
        return Ok(0);
    }
    if range.is_single() {
        return Ok(u64::from(view.get(Space::Live, &range.start)?.is_some()));
    }
    let mut table = view.cursor(Space::Counts);
    table.seek(&range.start)?;
    let mut total = 0;
    // First, count the keys up to the first bucket that starts within the range.
    let first = table
        .entry()
        .map(|(start, _)| start.to_vec())
        .filter(|start| !range.is_past(start));
    let Some(first) = first else {
        return visit(view, &range.start, range);
    };
    if first != range.start.as_ref() {
        let head = KeyRange {
            start: range.start.clone(),
            end: End::Before(Bytes::copy_from_slice(&first)),
        };
        total += visit(view, &head.start, &head)?;
    }
    // Then add whole buckets as long as another one follows within the range.
    let mut last = (first, 0);
    while let Some((start, value)) = table.entry() {
        if range.is_past(start) {
            break;
        }
        total += last.1;
        last = (start.to_vec(), parse(value)?);
        table.advance()?;
    }
    // The last bucket may extend past the end of the range.
    match (&range.end, table.entry()) {
        (End::Before(end), Some((next, _))) if next == end.as_ref() => Ok(total + last.1),
        (End::Open, _) => Ok(total + last.1),
        _ => Ok(total + visit(view, &last.0, range)?),
    }
}

/// Divides the live keys of a state that is being restored into buckets. Keys must be added in order.
#[derive(Default)]
pub struct Rebuild {
    start: Bytes,
    count: u64,
}

impl Rebuild {
    /// The size of a bucket after a split.
    const FILL: u64 = MAX_BUCKET_KEYS / 2;

    pub fn add(&mut self, key: &[u8], batch: &mut Batch) {
        if self.count == Self::FILL {
            let start = std::mem::replace(&mut self.start, Bytes::copy_from_slice(key));
            let count = std::mem::take(&mut self.count);
            batch.put(Space::Counts, start, count.to_be_bytes().to_vec());
        }
        self.count += 1;
    }

    pub fn finish(self, batch: &mut Batch) {
        if self.count > 0 {
            batch.put(Space::Counts, self.start, self.count.to_be_bytes().to_vec());
        }
    }
}

/// Counts the keys from `from` to the end of `range` one by one.
fn visit(view: &dyn Read, from: &[u8], range: &KeyRange) -> Result<u64, ReadError> {
    let mut cursor = view.cursor(Space::Live);
    cursor.seek(from)?;
    let mut count = 0;
    while let Some((key, _)) = cursor.entry() {
        if range.is_past(key) {
            break;
        }
        count += 1;
        cursor.advance()?;
    }
    Ok(count)
}

/// The bucket that `key` belongs to.
fn bucket(state: &Overlay<'_>, key: &[u8]) -> Result<(Bytes, u64), ReadError> {
    let mut cursor = state.cursor(Space::Counts);
    cursor.seek_back(key)?;
    match cursor.entry() {
        Some((start, value)) => Ok((Bytes::copy_from_slice(start), parse(value)?)),
        None => Ok((Bytes::new(), 0)),
    }
}

fn write(state: &mut Overlay<'_>, start: Bytes, count: u64) {
    state.put(Space::Counts, start, count.to_be_bytes().to_vec());
}

fn parse(value: &[u8]) -> Result<u64, ReadError> {
    let bytes = value
        .try_into()
        .map_err(|_| ReadError::corrupt(Space::Counts, "invalid count"))?;
    Ok(u64::from_be_bytes(bytes))
}
