//! Finds the records that hold the newest versions of a history's live keys, in bounded memory.
//!
//! One pass over the history covers a range of fingerprints. When too many keys are in it, the range is cut
//! short, and the rest is left to further passes. The result takes one bit for each record.

use crate::fingerprint::Fingerprint;
use std::collections::BTreeMap;

/// The keys of one pass take about 100 MiB at this number.
const MAX_KEYS: usize = 3_000_000;

/// The records of the live keys. Records are numbered from 0, in the order of the history.
pub struct LiveKeys(Vec<u64>);

/// One reading of the history.
pub struct Pass {
    capacity: usize,
    /// The records of the live keys from `from` (inclusive) to `to` (exclusive). `None` is no limit.
    keys: BTreeMap<Fingerprint, usize>,
    from: Option<Fingerprint>,
    to: Option<Fingerprint>,
    records: usize,
}

impl LiveKeys {
    /// Calls `read` once for about every three million keys. Each time, it must show the same records to the pass.
    pub fn find<E>(read: impl FnMut(&mut Pass) -> Result<(), E>) -> Result<Self, E> {
        Self::find_with(MAX_KEYS, read)
    }

    fn find_with<E>(capacity: usize, mut read: impl FnMut(&mut Pass) -> Result<(), E>) -> Result<Self, E> {
        let mut words = Vec::new();
        let mut from = None;
        loop {
            let mut pass = Pass {
                capacity,
                keys: BTreeMap::new(),
                from,
                to: None,
                records: 0,
            };
            read(&mut pass)?;
            words.resize(pass.records.div_ceil(64), 0);
            for record in pass.keys.into_values() {
                words[record / 64] |= 1 << (record % 64);
            }
            if pass.to.is_none() {
                return Ok(Self(words));
            }
            from = pass.to;
        }
    }

    pub fn contains(&self, record: usize) -> bool {
        self.0
            .get(record / 64)
            .is_some_and(|word| word & (1 << (record % 64)) != 0)
    }

    pub fn count(&self) -> u64 {
        self.0.iter().map(|word| u64::from(word.count_ones())).sum()
    }
}

impl Pass {
    /// Takes the next record of the history.
    pub fn observe(&mut self, key: &[u8], is_deleted: bool) {
        let record = self.records;
        self.records += 1;
        let print = Fingerprint::from_key(key);
        if Some(print) < self.from || self.to.is_some_and(|to| print >= to) {
            return;
        }
        if is_deleted {
            self.keys.remove(&print);
            return;
        }
        self.keys.insert(print, record);
        if self.keys.len() > self.capacity {
            self.to = self.keys.pop_last().map(|(last, _)| last);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{BTreeMap, LiveKeys};
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn the_result_is_exact_whatever_the_capacity(
            events in prop::collection::vec((0..40_u8, prop::bool::weighted(0.3)), 0..200),
            capacity in 1..20_usize,
        ) {
            let newest: BTreeMap<u8, usize> = events.iter().map(|(key, _)| *key).zip(0..).collect();
            let mut expected: Vec<usize> = newest.into_values().filter(|record| !events[*record].1).collect();
            expected.sort_unstable();
            let live = LiveKeys::find_with(capacity, |pass| {
                for &(key, is_deleted) in &events {
                    pass.observe(&[key], is_deleted);
                    prop_assert!(pass.keys.len() <= capacity);
                }
                Ok(())
            })?;
            let found: Vec<usize> = (0..300).filter(|record| live.contains(*record)).collect();
            prop_assert_eq!(live.count(), expected.len() as u64);
            prop_assert_eq!(found, expected);
        }
    }
}
