//! Compaction: old revisions become unreadable at once, and superseded versions are removed in
//! small steps afterwards.
//!
//! Each event makes the previous versions of its key obsolete. A step therefore visits only the events
//! between the last compaction and this one instead of the whole history, so the cost depends on the number
//! of writes and not on the size of the store. A tombstone at exactly the compacted revision is kept until
//! the next compaction, because a watcher may start there.

use crate::encoding::{self, Kind, Position};
use crate::meta::{self, Meta};
use crate::overlay::Overlay;
use crate::read::{Batch, Cursor, Read, ReadError, Space};
use crate::rejection::{Error, Rejection};
use crate::revision::Revision;
use crate::usage;
use std::collections::HashMap;

/// The memory for the keys that a step takes over from earlier ones: about 50,000 of Kubernetes.
const MAX_VISITED_BYTES: usize = 8 << 20;
/// A step ends, even within a revision, once its events have cost this much: their keys, and [`EVENT_BYTES`]
/// for each.
const MAX_STEP_BYTES: usize = 2 << 20;
const EVENT_BYTES: usize = 128;

/// Sets the compacted revision. Reads before `revision` are rejected from now on.
pub fn compact(state: &mut Overlay<'_>, revision: Revision) -> Result<(), Error> {
    let meta = Meta::read(state)?;
    if revision <= meta.compacted {
        return Err(Rejection::Compacted.into());
    }
    if revision > meta.revision {
        return Err(Rejection::FutureRevision.into());
    }
    meta::set_compacted(state, revision);
    Ok(())
}

/// The deletions of one step.
#[derive(Debug, Clone, PartialEq)]
pub struct CompactionStep {
    pub batch: Batch,
    /// The revision up to which superseded versions are removed after this step.
    pub reached: Revision,
    /// Whether this step completes the removal of superseded versions up to the compacted revision.
    pub finished: bool,
    /// The total size freed by this and all earlier steps; see [`crate::StoredBytes`].
    pub bytes_removed: u64,
}

/// What one step passes on to the next. It belongs to one state, and is void once a snapshot replaces that.
#[derive(Default)]
pub struct VisitedPuts {
    /// The revision that the step has reached, and the compacted revision towards which it went.
    progress: (Revision, Revision),
    /// The first event that wasn't visited.
    next: Option<Position>,
    /// The position and size of each key's last put before `next`. The next event of that key needs no lookups.
    puts: HashMap<Vec<u8>, (Position, u64)>,
    /// The memory that `puts` has taken, including that of removed keys.
    puts_bytes: usize,
}

/// Plans the next step, which visits about `max_events` events. It visits more to finish a revision, unless
/// that is a large one. Each member removes versions by itself; the deletions aren't replicated.
pub fn compaction_step(
    view: &dyn Read,
    max_events: usize,
    earlier: &mut VisitedPuts,
) -> Result<CompactionStep, ReadError> {
    let bound = Meta::read(view)?.compacted;
    let done = meta::compaction_done(view)?;
    let bytes_removed = meta::bytes_removed(view)?;
    let mut visited = std::mem::take(earlier);
    // The last step wasn't written, or has kept tombstones that a newer compaction removes.
    if visited.progress != (done, bound) {
        visited = VisitedPuts::default();
    }
    if visited.puts_bytes > MAX_VISITED_BYTES {
        visited.puts.clear();
        visited.puts_bytes = 0;
    }
    if done >= bound {
        return Ok(CompactionStep {
            batch: Batch::default(),
            reached: done,
            finished: true,
            bytes_removed,
        });
    }
    let mut removal = Removal {
        view,
        versions: view.cursor(Space::Keys),
        done,
        batch: Batch::default(),
        bytes: bytes_removed,
    };
    let mut events = 0;
    let mut cost = 0;
    let mut cursor = view.cursor(Space::History);
    // The first step starts at `done` itself, because the previous compaction kept the tombstones of that
    // revision. Visiting an event again is harmless: it finds no older version.
    let first = visited.next.unwrap_or(Position {
        revision: done,
        sub: 0,
    });
    cursor.seek(&encoding::history_key(first))?;
    let mut last = first.revision;
    while let Some((key, value)) = cursor.entry() {
        let position = encoding::parse_history_key(key)?;
        if position.revision > bound {
            break;
        }
        if events >= max_events && position.revision > last || cost >= MAX_STEP_BYTES {
            // The recorded progress never includes a partly visited revision.
            let reached = done.max(position.revision - 1);
            *earlier = VisitedPuts {
                progress: (reached, bound),
                next: Some(position),
                ..visited
            };
            return Ok(removal.finish(reached, false));
        }
        last = position.revision;
        events += usize::from(position.revision > done);
        let (kind, kv) = encoding::parse_history_head(value)?;
        cost += EVENT_BYTES + kv.key.len();
        if kind == Kind::Tombstone && position.revision < bound {
            removal.tombstone(position, &kv.key, value);
        }
        let previous = match kind {
            Kind::Put => {
                let bytes = usage::record_bytes(value, &encoding::version_key(&kv.key, position.revision));
                let previous = visited.puts.insert(kv.key.clone(), (position, bytes));
                if previous.is_none() {
                    visited.puts_bytes += EVENT_BYTES + kv.key.len();
                }
                previous
            }
            Kind::Tombstone => visited.puts.remove(&kv.key[..]),
        };
        // As in etcd, two nested transactions may put and then delete a key. The index has only the tombstone.
        if let Some((old, bytes)) = previous
            && old.revision == position.revision
            && position.revision < bound
        {
            removal.put(old, &kv.key, bytes);
        }
        // Skip a put that created its key: the only earlier version can be a tombstone, which
        // this loop removes anyway.
        if kind == Kind::Tombstone || Revision(kv.create_revision) < position.revision {
            match previous {
                Some((old, bytes)) if old.revision < position.revision => removal.put(old, &kv.key, bytes),
                _ => removal.versions_before(&kv.key, position.revision)?,
            }
        }
        cursor.advance()?;
    }
    Ok(removal.finish(bound, true))
}

/// The deletions of one step.
struct Removal<'a> {
    view: &'a dyn Read,
    /// A single cursor for all keys, because creating a cursor costs more than moving one.
    versions: Box<dyn Cursor + 'a>,
    /// The revision that earlier steps have reached.
    done: Revision,
    batch: Batch,
    bytes: u64,
}

impl Removal<'_> {
    fn tombstone(&mut self, position: Position, key: &[u8], value: &[u8]) {
        let version = encoding::version_key(key, position.revision);
        self.bytes += usage::record_bytes(value, &version);
        self.batch.delete(Space::History, encoding::history_key(position));
        self.batch.delete(Space::Keys, version);
    }

    fn put(&mut self, position: Position, key: &[u8], bytes: u64) {
        self.bytes += bytes;
        self.batch.delete(Space::History, encoding::history_key(position));
        self.batch
            .delete(Space::Keys, encoding::version_key(key, position.revision));
    }

    /// Deletes the remaining versions of `key` before `revision`.
    fn versions_before(&mut self, key: &[u8], revision: Revision) -> Result<(), ReadError> {
        let (_, end) = encoding::key_versions(key);
        self.versions.seek(&encoding::version_key(key, revision - 1))?;
        while let Some((found, value)) = self.versions.entry() {
            if found >= end.as_slice() {
                break;
            }
            let (_, old) = encoding::parse_version_key(found)?;
            let (_, sub) = encoding::parse_version_value(value)?;
            let at = encoding::history_key(Position { revision: old, sub });
            if let Some(record) = self.view.get(Space::History, &at)? {
                self.bytes += usage::record_bytes(&record, found);
            }
            self.batch.delete(Space::Keys, found.to_vec());
            self.batch.delete(Space::History, at);
            // Events visited in this step have already deleted their predecessors. A key that is overwritten
            // many times therefore costs a linear number of deletions, not a quadratic one.
            if old >= self.done {
                break;
            }
            self.versions.advance()?;
        }
        Ok(())
    }

    fn finish(mut self, reached: Revision, finished: bool) -> CompactionStep {
        // Neighbouring keys are inserted faster, and other writes wait meanwhile.
        self.batch
            .0
            .sort_unstable_by(|a, b| (a.space, &a.key).cmp(&(b.space, &b.key)));
        meta::write_compaction_done(&mut self.batch, reached, self.bytes);
        CompactionStep {
            batch: self.batch,
            reached,
            finished,
            bytes_removed: self.bytes,
        }
    }
}
