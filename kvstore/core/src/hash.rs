//! Hashes of a member's data. Members with equal data compute equal hashes.
//!
//! Both hashes read the whole state, so they are computed in slices. After each slice, the caller can pause
//! or stop. The hashes don't depend on how many compacted versions a member has removed so far.

use crate::encoding::{self, Kind, Position};
use crate::meta::{self, Meta};
use crate::read::{Cursor, Read, ReadError, Space};
use crate::rejection::{Error, Rejection};
use crate::revision::Revision;

/// The version of the algorithm of [`state_hash`]. Hashes of different versions can't be compared.
pub const STATE_HASH_DEFINITION: u32 = 1;

/// The number of bytes that are hashed in one slice. The caller can pause between slices.
const SLICE_BYTES: usize = 1 << 20;

/// The initial input of the history hash: the name of etcd's bucket of keys.
/// It keeps an empty history from hashing to 0.
const HISTORY_NAME: &[u8] = b"key";

/// Called after each slice. Returning `false` stops the computation.
pub type OnSlice<'a> = &'a mut dyn FnMut() -> bool;

/// CRC-32C of the history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Crc {
    pub hash: u32,
    pub compacted: Revision,
    /// The revision up to which events were hashed.
    pub revision: Revision,
    /// The store's current revision when the hash was computed.
    pub current: Revision,
}

/// Hashes every event up to `revision` (0: the current one) that a compaction at that revision would keep, so
/// that the hash is the same before, during and after a compaction. etcd achieves this by remembering hashes
/// computed during a compaction (`server/storage/mvcc/hash.go`). The values differ from etcd's, whose records
/// have another format. `None` if the computation was stopped.
///
/// # Errors
/// [`Rejection::Compacted`], [`Rejection::FutureRevision`]; or when the store can't be read.
pub fn hash_kv(view: &dyn Read, revision: Revision, on_slice: OnSlice<'_>) -> Result<Option<Crc>, Error> {
    let meta = Meta::read(view)?;
    let revision = if revision == Revision::NONE {
        meta.revision
    } else {
        revision
    };
    if revision < meta.compacted {
        return Err(Rejection::Compacted.into());
    }
    if revision > meta.revision {
        return Err(Rejection::FutureRevision.into());
    }
    let mut sum = Sum::new(on_slice);
    sum.add(HISTORY_NAME, &[]);
    let up_to = UpTo {
        revision,
        compacted: revision,
    };
    Ok(add_history(view, up_to, &mut sum)?.then_some(Crc {
        hash: sum.hash,
        compacted: meta.compacted,
        revision,
        current: meta.revision,
    }))
}

/// Hashes the whole replicated state: all stored versions (both by revision and by key), live keys, leases,
/// alarms, users and members. It excludes member-local records, and the key counts, which are derived from
/// the live keys. `None` if the computation was stopped.
pub fn state_hash(view: &dyn Read, on_slice: OnSlice<'_>) -> Result<Option<u32>, ReadError> {
    let meta = Meta::read(view)?;
    let up_to = UpTo {
        revision: meta.revision,
        compacted: meta.compacted,
    };
    let mut sum = Sum::new(on_slice);
    for space in Space::STATE {
        let complete = match space {
            Space::History => add_history(view, up_to, &mut sum)?,
            Space::Keys => add_keys(view, &mut sum)?,
            Space::Counts => true,
            _ => add_space(view, space, &mut sum)?,
        };
        if !complete {
            return Ok(None);
        }
    }
    Ok(Some(sum.hash))
}

/// An incremental hash over records.
struct Sum<'a> {
    hash: u32,
    unpaused: usize,
    on_slice: OnSlice<'a>,
}

impl<'a> Sum<'a> {
    fn new(on_slice: OnSlice<'a>) -> Self {
        Self {
            hash: 0,
            unpaused: 0,
            on_slice,
        }
    }

    fn add(&mut self, key: &[u8], value: &[u8]) {
        self.hash = crc32c::crc32c_append(self.hash, key);
        self.hash = crc32c::crc32c_append(self.hash, value);
    }

    /// Counts a record as read, whether it is hashed or not. Returns `false` if the caller wants to stop.
    fn visited(&mut self, key: &[u8], value: &[u8]) -> bool {
        // Add a fixed overhead, so that many small records also fill a slice.
        self.unpaused += 64 + key.len() + value.len();
        if self.unpaused < SLICE_BYTES {
            return true;
        }
        self.unpaused = 0;
        (self.on_slice)()
    }
}

fn add_space(view: &dyn Read, space: Space, sum: &mut Sum<'_>) -> Result<bool, ReadError> {
    let mut cursor = view.scan(space);
    cursor.seek(&[])?;
    while let Some((key, value)) = cursor.entry() {
        if space != Space::Meta || !meta::LOCAL_KEYS.contains(&key) {
            sum.add(key, value);
        }
        if !sum.visited(key, value) {
            return Ok(false);
        }
        cursor.advance()?;
    }
    Ok(true)
}

/// Selects the events to hash.
#[derive(Clone, Copy)]
struct UpTo {
    /// Only events up to this revision are hashed.
    revision: Revision,
    /// Events that a compaction at this revision would remove are skipped.
    compacted: Revision,
}

fn add_history(view: &dyn Read, up_to: UpTo, sum: &mut Sum<'_>) -> Result<bool, ReadError> {
    let UpTo { revision, compacted } = up_to;
    // If the compaction has finished, no superseded events are left, so there is no need to check each event.
    let clean = meta::compaction_done(view)? >= compacted;
    let mut versions = view.cursor(Space::Keys);
    let mut cursor = view.scan(Space::History);
    cursor.seek(&[])?;
    while let Some((key, value)) = cursor.entry() {
        let at = encoding::parse_history_key(key)?;
        if at.revision > revision {
            break;
        }
        if clean || is_kept(&mut *versions, at, value, compacted)? {
            sum.add(key, value);
        }
        if !sum.visited(key, value) {
            return Ok(false);
        }
        cursor.advance()?;
    }
    Ok(true)
}

/// Whether compaction keeps the event at `at`.
fn is_kept(
    versions: &mut dyn Cursor,
    at: Position,
    value: &[u8],
    compacted: Revision,
) -> Result<bool, ReadError> {
    if at.revision >= compacted {
        return Ok(true);
    }
    let (kind, kv) = encoding::parse_history_value(value)?;
    if kind == Kind::Tombstone {
        return Ok(false);
    }
    // The event is superseded if its key has a newer version at or before the compacted revision.
    versions.seek(&encoding::version_key(&kv.key, compacted))?;
    let Some((found, _)) = versions.entry() else {
        return Ok(true);
    };
    let later = encoding::parse_version_key(found)?.1 > at.revision;
    Ok(!later || found >= encoding::key_versions(&kv.key).1.as_slice())
}

/// Hashes the `Keys` space. For each key, this covers the versions from the compacted revision on, and the
/// newest version before that revision if it is a put.
fn add_keys(view: &dyn Read, sum: &mut Sum<'_>) -> Result<bool, ReadError> {
    let compacted = Meta::read(view)?.compacted;
    let mut cursor = view.scan(Space::Keys);
    cursor.seek(&[])?;
    // The key for which the newest version before the compacted revision was already seen.
    // Its older ones are skipped.
    let mut settled: Option<Vec<u8>> = None;
    while let Some((entry, value)) = cursor.entry() {
        let (key, revision) = encoding::parse_version_key(entry)?;
        let kept = if revision > compacted {
            true
        } else if settled.as_ref() == Some(&key) {
            false
        } else {
            let (kind, _) = encoding::parse_version_value(value)?;
            settled = Some(key);
            kind == Kind::Put || revision == compacted
        };
        if kept {
            sum.add(entry, value);
        }
        if !sum.visited(entry, value) {
            return Ok(false);
        }
        cursor.advance()?;
    }
    Ok(true)
}
