//! Pending writes on top of a view, so that a batch of commands can read its own writes before
//! they are on disk.

use crate::read::{Batch, Cursor, Draft, Read, ReadError, Space, Write};
use bytes::Bytes;
use std::cell::RefCell;
use std::collections::btree_map;
use std::collections::{BTreeMap, VecDeque};
use std::iter::Peekable;

type Pending = BTreeMap<Bytes, Option<Bytes>>;

/// How many lookups of live keys are remembered. A transaction compares its key and then replaces it, and
/// those of an API server all compare the same few keys too.
const LOOKUPS: usize = 6;

/// The memory of a pending write besides its key and value: the map's entry, and the headers of two buffers.
const WRITE_OVERHEAD: usize = 128;

/// A writable [`Read`]. The writes are returned as a single [`Batch`], unless they leave
/// [in pieces](crate::pieces).
pub struct Overlay<'a> {
    base: Base<'a>,
    pending: [Pending; Space::ALL.len()],
    /// The memory of the pending writes. A key that is written twice counts twice.
    bytes: usize,
    /// What `base` has for the keys that were read last, the newest first.
    lookups: RefCell<VecDeque<(Vec<u8>, Option<Bytes>)>>,
}

enum Base<'a> {
    View(&'a dyn Read),
    Draft {
        draft: &'a mut dyn Draft,
        piece_bytes: usize,
        allows_pieces: bool,
        has_pieces: bool,
    },
}

impl Base<'_> {
    fn view(&self) -> &dyn Read {
        match self {
            Self::View(view) => *view,
            Self::Draft { draft, .. } => &**draft,
        }
    }
}

impl<'a> Overlay<'a> {
    /// An overlay that keeps all its writes and events in memory.
    pub fn new(base: &'a dyn Read) -> Self {
        Self::on(Base::View(base))
    }

    /// An overlay that can write a large revision to `draft`, in pieces of about `piece_bytes`.
    pub fn on_draft(draft: &'a mut dyn Draft, piece_bytes: usize) -> Self {
        Self::on(Base::Draft {
            draft,
            piece_bytes,
            allows_pieces: false,
            has_pieces: false,
        })
    }

    fn on(base: Base<'a>) -> Self {
        Self {
            base,
            pending: Default::default(),
            bytes: 0,
            lookups: RefCell::default(),
        }
    }

    pub fn put(&mut self, space: Space, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        self.insert(space, key.into(), Some(value.into()));
    }

    pub fn delete(&mut self, space: Space, key: impl Into<Bytes>) {
        self.insert(space, key.into(), None);
    }

    /// The memory of the pending writes.
    pub fn pending_bytes(&self) -> usize {
        self.bytes
    }

    /// Sets whether the next command may be written in pieces. The first piece takes the pending writes along,
    /// so these must be a state in which a member can start: they have to include the applied index.
    pub fn allow_pieces(&mut self, allow: bool) {
        if let Base::Draft { allows_pieces, .. } = &mut self.base {
            *allows_pieces = allow;
        }
    }

    /// Returns the writes that no piece has taken. Each key occurs once, with its last value.
    pub fn into_batch(self) -> Batch {
        batch_of(self.pending)
    }

    pub(crate) fn piece_bytes(&self) -> usize {
        match self.base {
            Base::View(_) => usize::MAX,
            Base::Draft { piece_bytes, .. } => piece_bytes,
        }
    }

    pub(crate) fn is_piece_due(&self) -> bool {
        matches!(self.base, Base::Draft { allows_pieces: true, piece_bytes, .. } if self.bytes > piece_bytes)
    }

    pub(crate) fn has_written_pieces(&self) -> bool {
        matches!(self.base, Base::Draft { has_pieces: true, .. })
    }

    /// Moves the pending writes to the draft, if there is one.
    pub(crate) fn write_piece(&mut self) -> Result<(), ReadError> {
        let Base::Draft {
            draft, has_pieces, ..
        } = &mut self.base
        else {
            return Ok(());
        };
        *has_pieces = true;
        self.bytes = 0;
        self.lookups.get_mut().clear();
        draft.write(&batch_of(std::mem::take(&mut self.pending)))
    }

    fn insert(&mut self, space: Space, key: Bytes, value: Option<Bytes>) {
        self.bytes += WRITE_OVERHEAD + key.len() + value.as_ref().map_or(0, Bytes::len);
        self.pending[space.number()].insert(key, value);
    }

    fn live_in_base(&self, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        let mut lookups = self.lookups.borrow_mut();
        let known = lookups.iter().position(|(known, _)| known == key);
        let (key, value) = match known.and_then(|at| lookups.remove(at)) {
            Some(lookup) => lookup,
            None => (key.to_vec(), self.base.view().get(Space::Live, key)?),
        };
        lookups.truncate(LOOKUPS - 1);
        lookups.push_front((key, value.clone()));
        Ok(value)
    }
}

fn batch_of(pending: [Pending; Space::ALL.len()]) -> Batch {
    let mut writes = Vec::with_capacity(pending.iter().map(Pending::len).sum());
    for (space, pending) in Space::ALL.into_iter().zip(pending) {
        writes.extend(
            pending
                .into_iter()
                .map(|(key, value)| Write { space, key, value }),
        );
    }
    Batch(writes)
}

impl Read for Overlay<'_> {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        match self.pending[space.number()].get(key) {
            Some(written) => Ok(written.clone()),
            None if space == Space::Live => self.live_in_base(key),
            None => self.base.view().get(space, key),
        }
    }

    fn cursor(&self, space: Space) -> Box<dyn Cursor + '_> {
        let pending = &self.pending[space.number()];
        let base = self.base.view().cursor(space);
        if pending.is_empty() {
            return base;
        }
        Box::new(OverlayCursor {
            base,
            pending,
            ahead: None,
            back: None,
        })
    }
}

struct OverlayCursor<'a> {
    base: Box<dyn Cursor + 'a>,
    pending: &'a Pending,
    /// The pending writes at or after the cursor's position; `None` before the first forward seek.
    ahead: Option<Peekable<btree_map::Range<'a, Bytes, Option<Bytes>>>>,
    /// The pending entry that [`Cursor::seek_back`] found; `None` if the cursor is on an entry of
    /// the base view.
    back: Option<(&'a Bytes, &'a Bytes)>,
}

impl OverlayCursor<'_> {
    /// Skips entries of the base view that were overwritten or deleted.
    fn settle(&mut self) -> Result<(), ReadError> {
        let Some(ahead) = &mut self.ahead else {
            return Ok(());
        };
        while let Some((key, value)) = ahead.peek() {
            match self.base.entry() {
                Some((base, _)) if base < key.as_ref() => return Ok(()),
                Some((base, _)) if base == key.as_ref() => self.base.advance()?,
                _ => {}
            }
            if value.is_some() {
                return Ok(());
            }
            ahead.next();
        }
        Ok(())
    }

    /// Moves to the last visible entry up to `end`.
    /// The base view's cursor must already be at its last such entry.
    fn back_to(&mut self, end: std::ops::Bound<&[u8]>) -> Result<(), ReadError> {
        self.back = None;
        let pending = self.pending.range::<[u8], _>((std::ops::Bound::Unbounded, end));
        for (key, value) in pending.rev() {
            match self.base.entry() {
                Some((base, _)) if base > key.as_ref() => return Ok(()),
                // A pending write overwrites or deletes this entry of the base view.
                Some((base, _)) if base == key.as_ref() => self.base.retreat()?,
                _ => {}
            }
            if let Some(value) = value {
                self.back = Some((key, value));
                return Ok(());
            }
        }
        Ok(())
    }

    /// The pending entry, if the cursor is on it.
    fn pending_entry(&self) -> Option<(&[u8], &[u8])> {
        // `Peekable::peek` needs `&mut`. Cloning the iterator copies two pointers.
        let (key, value) = self.ahead.as_ref()?.clone().next()?;
        match self.base.entry() {
            Some((base, _)) if base < key.as_ref() => None,
            _ => Some((key.as_ref(), value.as_deref()?)),
        }
    }
}

impl Cursor for OverlayCursor<'_> {
    fn seek(&mut self, key: &[u8]) -> Result<(), ReadError> {
        self.back = None;
        self.base.seek(key)?;
        let from = (std::ops::Bound::Included(key), std::ops::Bound::Unbounded);
        self.ahead = Some(self.pending.range::<[u8], _>(from).peekable());
        self.settle()
    }

    fn seek_back(&mut self, key: &[u8]) -> Result<(), ReadError> {
        self.ahead = None;
        self.base.seek_back(key)?;
        self.back_to(std::ops::Bound::Included(key))
    }

    fn retreat(&mut self) -> Result<(), ReadError> {
        let Some(here) = self.entry().map(|(key, _)| key.to_vec()) else {
            return Ok(());
        };
        if self.back.is_none() {
            self.base.retreat()?;
        }
        self.back_to(std::ops::Bound::Excluded(&here))
    }

    fn advance(&mut self) -> Result<(), ReadError> {
        if self.pending_entry().is_some() {
            if let Some(ahead) = &mut self.ahead {
                ahead.next();
            }
        } else {
            self.base.advance()?;
        }
        self.settle()
    }

    fn entry(&self) -> Option<(&[u8], &[u8])> {
        if let Some((key, value)) = self.back {
            return Some((key, value));
        }
        if self.ahead.is_some()
            && let Some(entry) = self.pending_entry()
        {
            return Some(entry);
        }
        self.base.entry()
    }
}
