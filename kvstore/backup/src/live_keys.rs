//! Counts the keys that exist at the end of a history, in bounded memory.
//!
//! One pass over the history counts a range of fingerprints. When too many keys are in it, the range is cut
//! short, and the rest is left to further passes.

use crate::fingerprint::Fingerprint;
use std::collections::BTreeSet;

/// The keys of one pass take about 100 MiB at this number.
pub const MAX_KEYS: usize = 4_000_000;

pub struct LiveKeys {
    capacity: usize,
    /// The live keys from `from` (inclusive) to `to` (exclusive). `None` is no limit.
    keys: BTreeSet<Fingerprint>,
    from: Option<Fingerprint>,
    to: Option<Fingerprint>,
    /// The keys that earlier passes have counted.
    before: u64,
}

impl LiveKeys {
    /// Holds at most `capacity` keys, which must not be zero.
    pub fn new(capacity: usize) -> Self {
        Self {
            capacity,
            keys: BTreeSet::new(),
            from: None,
            to: None,
            before: 0,
        }
    }

    /// Records the next event of the history.
    pub fn observe(&mut self, key: &[u8], is_deleted: bool) {
        let print = Fingerprint::from_key(key);
        if Some(print) < self.from || self.to.is_some_and(|to| print >= to) {
            return;
        }
        if is_deleted {
            self.keys.remove(&print);
        } else if self.keys.insert(print) && self.keys.len() > self.capacity {
            self.to = self.keys.pop_last();
        }
    }

    /// Ends a pass. Returns the number of keys, or `None` if the history must be observed again.
    pub fn end_pass(&mut self) -> Option<u64> {
        self.before += std::mem::take(&mut self.keys).len() as u64;
        self.from = self.to.take();
        self.from.is_none().then_some(self.before)
    }
}

#[cfg(test)]
mod tests {
    use super::{BTreeSet, LiveKeys};
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn the_count_is_exact_whatever_the_capacity(
            events in prop::collection::vec((0..40_u8, prop::bool::weighted(0.3)), 0..100),
            capacity in 1..20_usize,
        ) {
            let mut expected = BTreeSet::new();
            for &(key, is_deleted) in &events {
                if is_deleted { expected.remove(&key) } else { expected.insert(key) };
            }
            let mut live = LiveKeys::new(capacity);
            let counted = loop {
                for &(key, is_deleted) in &events {
                    live.observe(&[key], is_deleted);
                    prop_assert!(live.keys.len() <= capacity);
                }
                if let Some(counted) = live.end_pass() {
                    break counted;
                }
            };
            prop_assert_eq!(counted, expected.len() as u64);
        }
    }
}
