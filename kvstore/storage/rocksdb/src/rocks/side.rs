//! The two sets of column families, called sides. One holds the state, and the other is the
//! staging area for snapshots.

use kvstore_core::Space;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// One of the two sets of column families for the state's spaces. Other spaces have a single column family.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Side(bool);

impl Side {
    pub const FIRST: Self = Self(false);

    pub const fn other(self) -> Self {
        Self(!self.0)
    }

    /// Encodes the side as it is stored.
    pub fn record(self) -> Vec<u8> {
        vec![u8::from(self.0)]
    }

    pub fn parse(record: &[u8]) -> Option<Self> {
        match record {
            [0] => Some(Self(false)),
            [1] => Some(Self(true)),
            _ => None,
        }
    }

    /// The column family of `space` on this side.
    pub const fn family(self, space: Space) -> &'static str {
        if !self.0 {
            return space.name();
        }
        match space {
            Space::Meta => "meta.2",
            Space::History => "history.2",
            Space::Keys => "keys.2",
            Space::Live => "live.2",
            Space::Counts => "counts.2",
            Space::Leases => "leases.2",
            Space::LeaseKeys => "lease_keys.2",
            Space::Log | Space::RaftState => space.name(),
        }
    }
}

/// All column families, and the space of each.
pub fn families() -> Vec<(Space, &'static str)> {
    let first = Space::ALL.map(|space| (space, Side::FIRST.family(space)));
    let second = Space::STATE.map(|space| (space, Side::FIRST.other().family(space)));
    first.into_iter().chain(second).collect()
}

/// The side that currently holds the state.
#[derive(Default)]
pub struct Current {
    side: AtomicBool,
    /// Each view holds a clone of its side's token.
    readers: [Arc<()>; 2],
}

impl Current {
    /// Marks `side` as being read until the result is dropped.
    pub fn read(&self, side: Side) -> Arc<()> {
        Arc::clone(&self.readers[usize::from(side.0)])
    }

    pub fn is_read(&self, side: Side) -> bool {
        Arc::strong_count(&self.readers[usize::from(side.0)]) > 1
    }

    pub fn get(&self) -> Side {
        Side(self.side.load(Ordering::SeqCst))
    }

    pub fn set(&self, side: Side) {
        self.side.store(side.0, Ordering::SeqCst);
    }
}
