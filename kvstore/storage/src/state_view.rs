//! The replicated state as readers see it: one view, shared by all readers and renewed after each write.
//!
//! Taking a view of the engine costs locks and lookups, so a view is taken after each batch of writes instead
//! of one for each reader. Two spaces are needed by every request, `Meta` and `Counts`. They are small and
//! are kept in memory beside the view, in maps that share their structure from one view to the next.
//!
//! Invariants:
//! - A view shows a single state, between two batches. This includes the spaces in memory.
//! - All writes to the state's spaces go through [`StateCache`], one at a time.
//! - A revision that is written in pieces appears in a view only when it is whole.

use crate::engine::{Engine, SharedRead};
use crate::error::StorageError;
use bytes::Bytes;
use kvstore_core::{Batch, Cursor, Draft, Overlay, Read, ReadError, Space, undo_unfinished};
use parking_lot::{Mutex, MutexGuard};
use rpds::RedBlackTreeMapSync;
use std::ops::Bound;
use std::sync::{Arc, Weak};

type Map = RedBlackTreeMapSync<Bytes, Bytes>;

/// The spaces that are kept in memory.
const PINNED: [Space; 2] = [Space::Meta, Space::Counts];

/// The size of the writes that undo an unfinished revision.
const UNDO_PIECE_BYTES: usize = 4 << 20;

/// A view of one state. It can be held indefinitely, even across an await.
pub struct StateView {
    base: Box<dyn SharedRead>,
    pinned: [Map; PINNED.len()],
}

impl StateView {
    fn load(engine: &Arc<dyn Engine>) -> Result<Self, ReadError> {
        let base = Arc::clone(engine).shared_view();
        let mut pinned: [Map; PINNED.len()] = Default::default();
        for (space, map) in PINNED.into_iter().zip(&mut pinned) {
            let mut cursor = base.cursor(space);
            cursor.seek(&[])?;
            while let Some((key, value)) = cursor.entry() {
                map.insert_mut(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
                cursor.advance()?;
            }
        }
        Ok(Self { base, pinned })
    }

    fn pinned(&self, space: Space) -> Option<&Map> {
        let at = PINNED.iter().position(|pinned| *pinned == space)?;
        self.pinned.get(at)
    }
}

impl Read for StateView {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        match self.pinned(space) {
            Some(map) => Ok(map.get(key).cloned()),
            None => self.base.get(space, key),
        }
    }

    fn cursor(&self, space: Space) -> Box<dyn Cursor + '_> {
        match self.pinned(space) {
            Some(map) => Box::new(MapCursor {
                map,
                walk: None,
                at: None,
            }),
            None => self.base.cursor(space),
        }
    }

    fn scan(&self, space: Space) -> Box<dyn Cursor + '_> {
        match self.pinned(space) {
            Some(_) => self.cursor(space),
            None => self.base.scan(space),
        }
    }
}

/// Provides the newest view and performs the writes that create the next one.
pub struct StateCache {
    engine: Arc<dyn Engine>,
    current: Mutex<Arc<StateView>>,
    /// Replaced views that may still be in use.
    former: Mutex<Vec<Weak<StateView>>>,
    /// Held while writing, so that views appear in the order of the writes. It is `true` while the engine has
    /// pieces of a revision, which no view may show.
    writing: Mutex<bool>,
}

/// The next state, which readers see once it is committed. From its first piece on, all other writes wait.
pub struct StateDraft<'a> {
    cache: &'a StateCache,
    view: Arc<StateView>,
    writing: Option<MutexGuard<'a, bool>>,
}

impl StateCache {
    /// Loads the state. If a crash has left pieces of a revision, they are undone first.
    pub fn open(engine: Arc<dyn Engine>) -> Result<Self, StorageError> {
        let view = StateView::load(&engine)?;
        let cache = Self {
            engine,
            current: Mutex::new(Arc::new(view)),
            former: Mutex::default(),
            writing: Mutex::new(false),
        };
        let mut draft = cache.draft();
        let mut state = Overlay::on_draft(&mut draft, UNDO_PIECE_BYTES);
        let events = undo_unfinished(&mut state)?;
        let batch = state.into_batch();
        draft.commit(&batch)?;
        if events > 0 {
            tracing::info!(
                events,
                "undid a partly written revision, which the log will apply again"
            );
        }
        Ok(cache)
    }

    pub fn engine(&self) -> &Arc<dyn Engine> {
        &self.engine
    }

    /// The state after the last write.
    pub fn view(&self) -> Arc<StateView> {
        Arc::clone(&self.current())
    }

    /// The number of readers that hold a view, whether it is the newest or not.
    pub fn open_views(&self) -> usize {
        // Don't count the reference that this cache holds.
        let newest = Arc::strong_count(&self.current()) - 1;
        let former = self.former.lock();
        newest + former.iter().map(Weak::strong_count).sum::<usize>()
    }

    /// Writes `batch` and publishes the new state to readers.
    ///
    /// # Errors
    /// When the disk fails. Nothing has changed then.
    pub fn write(&self, batch: &Batch) -> Result<(), StorageError> {
        self.draft().commit(batch)
    }

    /// Begins a write that may be too large for one batch.
    pub fn draft(&self) -> StateDraft<'_> {
        StateDraft {
            cache: self,
            view: self.view(),
            writing: None,
        }
    }

    /// Calls `replace` to install another state, and then reloads the view.
    ///
    /// # Errors
    /// The same as for `replace`, and when the new state can't be read.
    pub fn replace(
        &self,
        replace: impl FnOnce(&dyn Engine) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let _one_at_a_time = self.writing.lock();
        replace(&*self.engine)?;
        self.show(Arc::new(StateView::load(&self.engine)?));
        Ok(())
    }

    fn show(&self, view: Arc<StateView>) {
        let before = std::mem::replace(&mut *self.current(), view);
        let mut former = self.former.lock();
        former.retain(|view| view.strong_count() > 0);
        if Arc::strong_count(&before) > 1 {
            former.push(Arc::downgrade(&before));
        }
        drop(former);
        // Drop the old view outside the lock, because dropping it takes other locks in the engine.
        drop(before);
    }

    fn current(&self) -> MutexGuard<'_, Arc<StateView>> {
        self.current.lock()
    }
}

impl StateDraft<'_> {
    /// Writes the last `batch`, and publishes the new state to readers.
    ///
    /// # Errors
    /// When the disk fails. Readers see no change then.
    pub fn commit(mut self, batch: &Batch) -> Result<(), StorageError> {
        if !batch.is_empty() {
            self.write_hidden(batch)?;
        }
        if let Some(mut has_pieces) = self.writing {
            self.cache.show(self.view);
            *has_pieces = false;
        }
        Ok(())
    }

    fn write_hidden(&mut self, batch: &Batch) -> Result<(), StorageError> {
        if self.writing.is_none() {
            let mut has_pieces = self.cache.writing.lock();
            if std::mem::replace(&mut *has_pieces, true) {
                let failure = self.cache.engine.failure();
                return Err(failure
                    .unwrap_or_else(|| StorageError::Poisoned("an earlier write is unfinished".to_owned())));
            }
            self.writing = Some(has_pieces);
            // A step of a compaction may have been written since the draft began.
            self.view = self.cache.view();
        }
        self.cache.engine.write(batch)?;
        let mut pinned = self.view.pinned.clone();
        for write in &batch.0 {
            let Some(at) = PINNED.iter().position(|pinned| *pinned == write.space) else {
                continue;
            };
            match &write.value {
                Some(value) => pinned[at].insert_mut(write.key.clone(), value.clone()),
                None => {
                    pinned[at].remove_mut(&write.key);
                }
            }
        }
        self.view = Arc::new(StateView {
            base: Arc::clone(&self.cache.engine).shared_view(),
            pinned,
        });
        Ok(())
    }
}

impl Read for StateDraft<'_> {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        self.view.get(space, key)
    }

    fn cursor(&self, space: Space) -> Box<dyn Cursor + '_> {
        self.view.cursor(space)
    }
}

impl Draft for StateDraft<'_> {
    fn write(&mut self, batch: &Batch) -> Result<(), ReadError> {
        self.write_hidden(batch)
            .map_err(|error| ReadError::Io(error.to_string()))
    }
}

/// A position in a map. Moving forward reuses its iterator.
struct MapCursor<'a> {
    map: &'a Map,
    walk: Option<Box<dyn Iterator<Item = (&'a Bytes, &'a Bytes)> + 'a>>,
    at: Option<(&'a Bytes, &'a Bytes)>,
}

impl MapCursor<'_> {
    fn last(&mut self, to: Bound<&[u8]>) {
        self.walk = None;
        self.at = self.map.range::<[u8], _>((Bound::Unbounded, to)).next_back();
    }
}

impl Cursor for MapCursor<'_> {
    fn seek(&mut self, key: &[u8]) -> Result<(), ReadError> {
        let from = Bound::Included(Bytes::copy_from_slice(key));
        let mut walk = self.map.range::<Bytes, _>((from, Bound::Unbounded));
        self.at = walk.next();
        self.walk = Some(Box::new(walk));
        Ok(())
    }

    fn seek_back(&mut self, key: &[u8]) -> Result<(), ReadError> {
        self.last(Bound::Included(key));
        Ok(())
    }

    fn retreat(&mut self) -> Result<(), ReadError> {
        if let Some((key, _)) = self.at {
            self.last(Bound::Excluded(key));
        }
        Ok(())
    }

    fn advance(&mut self) -> Result<(), ReadError> {
        self.at = self.walk.as_mut().and_then(Iterator::next);
        Ok(())
    }

    fn entry(&self) -> Option<(&[u8], &[u8])> {
        self.at.map(|(key, value)| (key.as_ref(), value.as_ref()))
    }
}
