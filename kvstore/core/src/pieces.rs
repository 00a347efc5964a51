//! Writes a revision that is too large for memory to the disk in several pieces.
//!
//! Invariants:
//! - Readers see none of the pieces until the last one is written; the [`Draft`](crate::Draft) hides them.
//! - Each piece ends between two events, and holds a mark that only the last one removes. The current
//!   revision and the applied index advance only with the last piece.
//! - A member that finds the mark at its start [undoes](undo_unfinished) the pieces. It then applies the same
//!   log entry again. The history still has each key's previous version, because no compaction removes the
//!   newest version of a live key.

use crate::encoding::{self, Position};
use crate::ids::LeaseId;
use crate::meta::Meta;
use crate::overlay::Overlay;
use crate::past::get_at;
use crate::read::{Read as _, ReadError, Space};
use crate::{count, lease};
use bytes::Bytes;
use prost::Message as _;

/// The key in `Meta` that marks the revision after the current one as partly written.
const UNFINISHED: &[u8] = b"unfinished";

/// Writes the pending writes as a piece of the next revision, if they are large enough and may be written.
pub(crate) fn write_if_full(state: &mut Overlay<'_>) -> Result<(), ReadError> {
    if !state.is_piece_due() {
        return Ok(());
    }
    state.put(Space::Meta, UNFINISHED, Bytes::new());
    state.write_piece()
}

/// Removes the mark, if a piece has set it.
pub(crate) fn finish(state: &mut Overlay<'_>) {
    if state.has_written_pieces() {
        state.delete(Space::Meta, UNFINISHED);
    }
}

/// Undoes the pieces of a revision that a crash has interrupted. Returns the number of undone events.
/// A crash may interrupt this too.
///
/// # Errors
/// When the store can't be read or written.
pub fn undo_unfinished(state: &mut Overlay<'_>) -> Result<u64, ReadError> {
    if state.get(Space::Meta, UNFINISHED)?.is_none() {
        return Ok(0);
    }
    state.allow_pieces(true);
    let mut next = Position {
        revision: Meta::read(state)?.revision + 1,
        sub: 0,
    };
    let mut undone = 0;
    while let Some((position, key)) = first_event(state, next)? {
        undo(state, position, key)?;
        write_if_full(state)?;
        undone += 1;
        next.sub = position.sub + 1;
    }
    state.delete(Space::Meta, UNFINISHED);
    Ok(undone)
}

/// The position and the key of the first event of `from`'s revision at or after `from`.
fn first_event(state: &Overlay<'_>, from: Position) -> Result<Option<(Position, Bytes)>, ReadError> {
    let mut cursor = state.cursor(Space::History);
    cursor.seek(&encoding::history_key(from))?;
    let Some((position, value)) = cursor.entry() else {
        return Ok(None);
    };
    let position = encoding::parse_history_key(position)?;
    let key = encoding::parse_history_head(value)?.1.key;
    Ok((position.revision == from.revision).then(|| (position, key.into())))
}

/// Removes the event at `position`, and gives `key` the version that it had before that revision.
fn undo(state: &mut Overlay<'_>, position: Position, key: Bytes) -> Result<(), ReadError> {
    let previous = get_at(state, &key, position.revision - 1)?;
    let current = state.get(Space::Live, &key)?;
    if let Some(current) = &current {
        lease::detach(state, LeaseId(encoding::parse_head(current)?.lease), &key);
    }
    match &previous {
        Some(previous) => {
            state.put(Space::Live, key.clone(), previous.encode_to_vec());
            // A restored key may name a lease that doesn't exist, and is attached to none then.
            if lease::lease(state, LeaseId(previous.lease))?.is_some() {
                lease::attach(state, LeaseId(previous.lease), &key);
            }
        }
        None => state.delete(Space::Live, key.clone()),
    }
    match (current, previous) {
        (None, Some(_)) => count::add(state, &key)?,
        (Some(_), None) => count::remove(state, &key)?,
        _ => {}
    }
    state.delete(Space::Keys, encoding::version_key(&key, position.revision));
    state.delete(Space::History, encoding::history_key(position));
    Ok(())
}
