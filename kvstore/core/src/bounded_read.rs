//! A view of the store that interrupts a read once the read has visited a given number of bytes
//! (its budget), or is overdue.

use crate::read::{Cursor, Read, ReadError, Space};
use bytes::Bytes;
use std::cell::Cell;

/// The cost that is charged for each record in addition to its size, in bytes.
const RECORD: usize = 512;
const STEP: usize = 32 << 10;

/// Passes reads on to another view until the budget is used up.
/// After that, they fail with [`ReadError::Interrupted`].
pub struct BoundedRead<'a> {
    view: &'a dyn Read,
    budget: Cell<usize>,
    is_overdue: &'a dyn Fn() -> bool,
}

impl<'a> BoundedRead<'a> {
    /// `budget` is in bytes. A small record counts as 512 bytes.
    pub fn new(view: &'a dyn Read, budget: usize) -> Self {
        Self {
            view,
            budget: Cell::new(budget),
            is_overdue: &|| false,
        }
    }

    /// Also ends the read once `is_overdue` says so. It is asked after every 32 KiB of the budget.
    #[must_use]
    pub fn until(self, is_overdue: &'a dyn Fn() -> bool) -> Self {
        Self { is_overdue, ..self }
    }

    /// Whether the budget is used up.
    pub fn is_spent(&self) -> bool {
        self.budget.get() == 0
    }

    fn spend(&self, bytes: usize) {
        let before = self.budget.get();
        let left = before.saturating_sub(RECORD + bytes);
        let is_overdue = before.div_ceil(STEP) != left.div_ceil(STEP) && (self.is_overdue)();
        self.budget.set(if is_overdue { 0 } else { left });
    }

    fn check(&self) -> Result<(), ReadError> {
        if self.is_spent() {
            return Err(ReadError::Interrupted);
        }
        Ok(())
    }
}

impl Read for BoundedRead<'_> {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        self.check()?;
        let found = self.view.get(space, key)?;
        self.spend(found.as_ref().map_or(0, Bytes::len));
        Ok(found)
    }

    fn cursor(&self, space: Space) -> Box<dyn Cursor + '_> {
        Box::new(BoundedCursor {
            cursor: self.view.cursor(space),
            read: self,
        })
    }

    fn scan(&self, space: Space) -> Box<dyn Cursor + '_> {
        Box::new(BoundedCursor {
            cursor: self.view.scan(space),
            read: self,
        })
    }
}

struct BoundedCursor<'a> {
    cursor: Box<dyn Cursor + 'a>,
    read: &'a BoundedRead<'a>,
}

impl Cursor for BoundedCursor<'_> {
    fn seek(&mut self, key: &[u8]) -> Result<(), ReadError> {
        self.read.check()?;
        self.read.spend(0);
        self.cursor.seek(key)
    }

    fn seek_back(&mut self, key: &[u8]) -> Result<(), ReadError> {
        self.read.check()?;
        self.read.spend(0);
        self.cursor.seek_back(key)
    }

    fn retreat(&mut self) -> Result<(), ReadError> {
        self.read.check()?;
        self.read.spend(0);
        self.cursor.retreat()
    }

    fn advance(&mut self) -> Result<(), ReadError> {
        self.read.check()?;
        self.cursor.advance()
    }

    /// Subtracts the value's size from the budget here, because callers read an entry before they advance.
    fn entry(&self) -> Option<(&[u8], &[u8])> {
        let entry = self.cursor.entry();
        self.read.spend(entry.map_or(0, |(_, value)| value.len()));
        entry
    }

    fn key(&self) -> Option<&[u8]> {
        self.read.spend(0);
        self.cursor.key()
    }
}
