//! Finds the versions that keys had at an earlier revision.

use crate::count;
use crate::encoding::{self, Kind, Position};
use crate::key_range::KeyRange;
use crate::read::{Cursor, Read, ReadError, Space};
use crate::rejection::Error;
use crate::revision::Revision;
use bytes::Bytes;
use prost::Message as _;
use proto::mvccpb::KeyValue;
use std::ops::ControlFlow;

/// A count at an earlier revision may undo this many events, however few keys its range has.
const MIN_UNDONE_EVENTS: u64 = 2_000;
/// Reading this many bytes of the history costs about as much as one more step of a cursor.
const BYTES_PER_STEP: usize = 2 << 10;

/// A seek costs about as much as this many steps of a cursor, because it searches every level of
/// the database.
const STEPS_PER_SEEK: i64 = 8;

/// How to get past the older versions of a key.
enum Next {
    Stop,
    /// There are few.
    Step,
    /// There may be many. Even if they are compacted, a step would have to cross their deletions.
    Seek,
}

/// Calls `visit` with the encoded `KeyValue` of each key that `range` had at `revision`, until it says to stop.
pub fn past(
    view: &dyn Read,
    range: &KeyRange,
    revision: Revision,
    mut visit: impl FnMut(&[u8]) -> Result<ControlFlow<()>, Error>,
) -> Result<(), Error> {
    if range.is_single() {
        let kv = get_at(view, &range.start, revision)?;
        return kv.map_or(Ok(()), |kv| visit(&kv.encode_to_vec()).map(drop));
    }
    let mut emit = |record: &[u8]| {
        Ok(match visit(record)? {
            ControlFlow::Break(()) => Next::Stop,
            _ if encoding::parse_version(record)? <= STEPS_PER_SEEK => Next::Step,
            _ => Next::Seek,
        })
    };
    let mut live = view.cursor(Space::Live);
    each_past_key(view, range, revision, |position, unchanged| {
        // Live keys lie next to each other, whereas each version in the history would need another block.
        if let Some(key) = unchanged {
            skip_to(&mut *live, key)?;
        }
        match unchanged.and_then(|key| live.entry().filter(|(found, _)| *found == key)) {
            Some((_, record)) => emit(record),
            None => emit(encoding::history_record(&stored(view, position)?)?),
        }
    })
}

/// `key` at `revision`; `None` if it didn't exist or that version is compacted.
pub fn get_at(view: &dyn Read, key: &[u8], revision: Revision) -> Result<Option<KeyValue>, ReadError> {
    if let Some(live) = view.get(Space::Live, key)? {
        let kv = encoding::parse_kv(Space::Live, live)?;
        if kv.mod_revision <= revision.0 {
            return Ok(Some(kv));
        }
    }
    let mut cursor = view.cursor(Space::Keys);
    cursor.seek(&encoding::version_key(key, revision))?;
    let (_, end) = encoding::key_versions(key);
    match cursor.entry() {
        Some((found, value)) if found < end.as_slice() => {
            let (kind, sub) = encoding::parse_version_value(value)?;
            let (_, revision) = encoding::parse_version_key(found)?;
            match kind {
                Kind::Tombstone => Ok(None),
                Kind::Put => at(view, Position { revision, sub }).map(Some),
            }
        }
        _ => Ok(None),
    }
}

/// Calls `visit` with the position of the version of each key in `range` that existed at `revision`, in key
/// order, until it says to stop. It also gets the key, if that version is still the newest.
fn each_past_key<E: From<ReadError>>(
    view: &dyn Read,
    range: &KeyRange,
    revision: Revision,
    mut visit: impl FnMut(Position, Option<&[u8]>) -> Result<Next, E>,
) -> Result<(), E> {
    let mut cursor = view.cursor(Space::Keys);
    cursor.seek(&encoding::escape(&range.start))?;
    while let Some((encoded, _)) = cursor.entry() {
        let (key, newest) = encoding::parse_version_key(encoded)?;
        if range.is_past(&key) {
            break;
        }
        let (_, end) = encoding::key_versions(&key);
        if newest > revision {
            skip_to(&mut *cursor, &encoding::version_key(&key, revision))?;
        }
        let Some((found, value)) = cursor.entry().filter(|(found, _)| *found < end.as_slice()) else {
            continue;
        };
        let (kind, sub) = encoding::parse_version_value(value)?;
        let (_, revision) = encoding::parse_version_key(found)?;
        let unchanged = (revision == newest).then_some(key.as_slice());
        let next = match kind {
            Kind::Put => visit(Position { revision, sub }, unchanged)?,
            Kind::Tombstone => Next::Seek,
        };
        match next {
            Next::Stop => break,
            Next::Step => skip_to(&mut *cursor, &end)?,
            Next::Seek => cursor.seek(&end)?,
        }
    }
    Ok(())
}

/// Like [`Cursor::seek`], for a key that is probably near.
/// The cursor must be before `key`, or have no position.
fn skip_to(cursor: &mut dyn Cursor, key: &[u8]) -> Result<(), ReadError> {
    for _ in 0..STEPS_PER_SEEK {
        cursor.advance()?;
        match cursor.key() {
            Some(found) if found >= key => return Ok(()),
            Some(_) => {}
            None => break,
        }
    }
    cursor.seek(key)
}

/// The number of keys in `range` at `revision`. It starts from the current count and undoes the later
/// changes, unless there are so many that visiting the range's keys is cheaper.
pub fn count_past(
    view: &dyn Read,
    range: &KeyRange,
    revision: Revision,
    current: Revision,
) -> Result<u64, ReadError> {
    if range.is_empty() {
        return Ok(0);
    }
    let now = count::count(view, range)?;
    let steps = MIN_UNDONE_EVENTS + now * STEPS_PER_SEEK.unsigned_abs();
    if current.0.abs_diff(revision.0) <= steps
        && let Some(growth) = growth_since(view, range, revision, steps)?
    {
        return Ok(now.saturating_sub_signed(growth));
    }
    let mut count = 0;
    each_past_key::<ReadError>(view, range, revision, |_, _| {
        count += 1;
        Ok(Next::Seek)
    })?;
    Ok(count)
}

/// How many keys of `range` were created after `revision`, less those that were deleted.
/// `None` if finding out costs more than `steps`.
fn growth_since(
    view: &dyn Read,
    range: &KeyRange,
    revision: Revision,
    mut steps: u64,
) -> Result<Option<i64>, ReadError> {
    let mut growth = 0;
    let mut cursor = view.cursor(Space::History);
    cursor.seek(&encoding::history_key(Position {
        revision: revision + 1,
        sub: 0,
    }))?;
    while let Some((_, value)) = cursor.entry() {
        let Some(left) = steps.checked_sub(1 + (value.len() / BYTES_PER_STEP) as u64) else {
            return Ok(None);
        };
        steps = left;
        let (kind, kv) = encoding::parse_history_head(value)?;
        if range.contains(&kv.key) {
            growth += match kind {
                Kind::Put => i64::from(kv.version == 1),
                Kind::Tombstone => -1,
            };
        }
        cursor.advance()?;
    }
    Ok(Some(growth))
}

fn at(view: &dyn Read, position: Position) -> Result<KeyValue, ReadError> {
    Ok(encoding::parse_history_value(&stored(view, position)?)?.1)
}

/// Reads the history record at `position`, which comes from the index of a key's versions.
fn stored(view: &dyn Read, position: Position) -> Result<Bytes, ReadError> {
    view.get(Space::History, &encoding::history_key(position))?
        .ok_or_else(|| ReadError::corrupt(Space::Keys, format!("no history at {position:?}")))
}
