//! A cursor for reading much of a space, as snapshots and hashes do.
//!
//! An iterator of RocksDB keeps all files and memtables that existed when it was created. During a long scan,
//! that could double the size of the store. So the scan replaces its iterator now and then, on the same view.

use super::{RocksCursor, RocksView};
use kvstore_core::{Cursor, ReadError, Space};
use rocksdb::ReadOptions;

pub const READAHEAD: usize = 1 << 20;
/// The bytes that one iterator returns. The seek of the next one is negligible beside them.
const BYTES_PER_ITERATOR: usize = 32 << 20;

pub struct Scan<'a> {
    view: &'a RocksView<'a>,
    space: Space,
    cursor: RocksCursor<'a>,
    bytes: usize,
}

impl<'a> Scan<'a> {
    pub fn new(view: &'a RocksView<'a>, space: Space) -> Self {
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        options.set_readahead_size(READAHEAD);
        let family = view.engine.family(space, view.side);
        Self {
            view,
            space,
            cursor: RocksCursor {
                engine: view.engine,
                iterator: family.map(|family| view.snapshot.raw_iterator_cf_opt(family, options)),
            },
            bytes: 0,
        }
    }
}

impl Cursor for Scan<'_> {
    fn seek(&mut self, key: &[u8]) -> Result<(), ReadError> {
        self.cursor.seek(key)
    }

    fn seek_back(&mut self, key: &[u8]) -> Result<(), ReadError> {
        self.cursor.seek_back(key)
    }

    fn retreat(&mut self) -> Result<(), ReadError> {
        self.cursor.retreat()
    }

    fn advance(&mut self) -> Result<(), ReadError> {
        if let Some((key, value)) = self.cursor.entry() {
            self.bytes += key.len() + value.len();
            if self.bytes >= BYTES_PER_ITERATOR {
                let mut next = Self::new(self.view, self.space);
                next.seek(key)?;
                *self = next;
            }
        }
        self.cursor.advance()
    }

    fn entry(&self) -> Option<(&[u8], &[u8])> {
        self.cursor.entry()
    }
}
