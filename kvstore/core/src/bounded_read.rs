//! A view of the store that interrupts a read once the read has visited a given number of bytes (its budget).

use crate::read::{Cursor, Read, ReadError, Space};
use bytes::Bytes;
use std::cell::Cell;

/// The cost that is charged for each record in addition to its size, in bytes.
const RECORD: usize = 512;

/// Passes reads on to another view until the budget is used up. After that, they fail with [`ReadError::Interrupted`].
pub struct BoundedRead<'a> {
    view: &'a dyn Read,
    budget: Cell<usize>,
}

impl<'a> BoundedRead<'a> {
    /// `budget` is in bytes. A small record counts as 512 bytes.
    pub fn new(view: &'a dyn Read, budget: usize) -> Self {
        Self {
            view,
            budget: Cell::new(budget),
        }
    }
}

fn spend(budget: &Cell<usize>, bytes: usize) {
    budget.set(budget.get().saturating_sub(RECORD + bytes));
}

fn check(budget: &Cell<usize>) -> Result<(), ReadError> {
    if budget.get() == 0 {
        return Err(ReadError::Interrupted);
    }
    Ok(())
}

impl Read for BoundedRead<'_> {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        check(&self.budget)?;
        let found = self.view.get(space, key)?;
        spend(&self.budget, found.as_ref().map_or(0, Bytes::len));
        Ok(found)
    }

    fn cursor(&self, space: Space) -> Box<dyn Cursor + '_> {
        Box::new(BoundedCursor {
            cursor: self.view.cursor(space),
            budget: &self.budget,
        })
    }

    fn scan(&self, space: Space) -> Box<dyn Cursor + '_> {
        Box::new(BoundedCursor {
            cursor: self.view.scan(space),
            budget: &self.budget,
        })
    }
}

struct BoundedCursor<'a> {
    cursor: Box<dyn Cursor + 'a>,
    budget: &'a Cell<usize>,
}

impl Cursor for BoundedCursor<'_> {
    fn seek(&mut self, key: &[u8]) -> Result<(), ReadError> {
        check(self.budget)?;
        spend(self.budget, 0);
        self.cursor.seek(key)
    }

    fn seek_back(&mut self, key: &[u8]) -> Result<(), ReadError> {
        check(self.budget)?;
        spend(self.budget, 0);
        self.cursor.seek_back(key)
    }

    fn retreat(&mut self) -> Result<(), ReadError> {
        check(self.budget)?;
        spend(self.budget, 0);
        self.cursor.retreat()
    }

    fn advance(&mut self) -> Result<(), ReadError> {
        check(self.budget)?;
        self.cursor.advance()
    }

    /// Subtracts the value's size from the budget here, because callers read an entry before they advance.
    fn entry(&self) -> Option<(&[u8], &[u8])> {
        let entry = self.cursor.entry();
        spend(self.budget, entry.map_or(0, |(_, value)| value.len()));
        entry
    }
}
