//! Revisions: the logical clock of the key space. Messages and records hold them as plain integers.

use std::fmt;
use std::ops::{Add, Sub};

/// A point in the history of the key space. Each command that changes keys creates the next revision.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Revision(pub i64);

impl Revision {
    /// No revision. In a request, it stands for the current one.
    pub const NONE: Self = Self(0);
    /// The revision of an empty store.
    pub const FIRST: Self = Self(1);
    /// The compacted revision of a store before its first compaction.
    pub const NOT_COMPACTED: Self = Self(-1);
}

impl Add<i64> for Revision {
    type Output = Self;

    fn add(self, count: i64) -> Self {
        Self(self.0 + count)
    }
}

impl Sub<i64> for Revision {
    type Output = Self;

    fn sub(self, count: i64) -> Self {
        Self(self.0 - count)
    }
}

impl fmt::Display for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
