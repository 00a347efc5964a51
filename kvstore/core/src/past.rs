//! Finds the versions that keys had at an earlier revision.

use crate::count;
use crate::encoding::{self, Kind, Position};
use crate::key_range::KeyRange;
use crate::read::{Cursor, Read, ReadError, Space};
use crate::revision::Revision;
use bytes::Bytes;
use prost::Message as _;
use proto::mvccpb::KeyValue;
use std::collections::BTreeMap;

/// The number of keys at an earlier revision is computed from the current number by undoing later changes,
/// for at most this many revisions. For older revisions, counting the keys one by one is cheaper.
const MAX_UNDONE_REVISIONS: i64 = 2_000;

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

/// Calls `visit` with the encoded `KeyValue`s of the first `take` keys that `range` had at `revision`.
pub fn past(
    view: &dyn Read,
    range: &KeyRange,
    revision: Revision,
    take: usize,
    mut visit: impl FnMut(&[u8]) -> Result<(), ReadError>,
) -> Result<(), ReadError> {
    if range.is_single() {
        return get_at(view, &range.start, revision)?.map_or(Ok(()), |kv| visit(&kv.encode_to_vec()));
    }
    let mut taken = 0;
    let mut emit = |record: &[u8]| {
        visit(record)?;
        taken += 1;
        Ok(match encoding::parse_version(record)? {
            _ if taken == take => Next::Stop,
            ..=STEPS_PER_SEEK => Next::Step,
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
fn each_past_key(
    view: &dyn Read,
    range: &KeyRange,
    revision: Revision,
    mut visit: impl FnMut(Position, Option<&[u8]>) -> Result<Next, ReadError>,
) -> Result<(), ReadError> {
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

/// The number of keys in `range` at `revision`. For a recent revision, it starts from the current count and
/// undoes the later changes.
pub fn count_past(
    view: &dyn Read,
    range: &KeyRange,
    revision: Revision,
    current: Revision,
) -> Result<u64, ReadError> {
    if current.0 - revision.0 > MAX_UNDONE_REVISIONS {
        let mut count = 0;
        each_past_key(view, range, revision, |_, _| {
            count += 1;
            Ok(Next::Seek)
        })?;
        return Ok(count);
    }
    // The first event of a key after `revision` shows whether the key existed: a put contains the create
    // revision, and a tombstone implies that it existed. The last event shows whether it exists now.
    let mut touched: BTreeMap<Vec<u8>, (bool, bool)> = BTreeMap::new();
    let mut cursor = view.cursor(Space::History);
    cursor.seek(&encoding::history_key(Position {
        revision: revision + 1,
        sub: 0,
    }))?;
    while let Some((_, value)) = cursor.entry() {
        let (kind, kv) = encoding::parse_history_head(value)?;
        if range.contains(&kv.key) {
            let existed = kind == Kind::Tombstone || kv.create_revision <= revision.0;
            let exists = kind == Kind::Put;
            touched
                .entry(kv.key)
                .and_modify(|(_, last)| *last = exists)
                .or_insert((existed, exists));
        }
        cursor.advance()?;
    }
    let mut count = count::count(view, range)?;
    for (existed, exists) in touched.into_values() {
        count = count + u64::from(existed) - u64::from(exists);
    }
    Ok(count)
}

fn at(view: &dyn Read, position: Position) -> Result<KeyValue, ReadError> {
    Ok(encoding::parse_history_value(&stored(view, position)?)?.1)
}

/// Reads the history record at `position`, which comes from the index of a key's versions.
fn stored(view: &dyn Read, position: Position) -> Result<Bytes, ReadError> {
    view.get(Space::History, &encoding::history_key(position))?
        .ok_or_else(|| ReadError::corrupt(Space::Keys, format!("no history at {position:?}")))
}
