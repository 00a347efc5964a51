//! Limits the size of the nftables rules that NetworkPolicies generate on one node, for each address family.
//!
//! An entry is one range of addresses or ports. Rules and sets count as several entries, in proportion to the
//! time that `nft` needs for them.

use super::PolicyError;

pub(super) const JUMP: usize = 2;
pub(super) const RULE: usize = 20;
/// The cost of one nftables set, in entries. It is high because load time is quadratic in the number of sets.
pub(super) const SET: usize = 200;

/// The maximum number of entries and of selector comparisons for one namespace.
/// A single policy may use half of each, so that it can't starve the namespace's other policies.
const ENTRIES: usize = 200_000;
const COMPARISONS: usize = 10_000_000;
/// Entries that each namespace gets, whatever other namespaces use.
const RESERVED_ENTRIES: usize = 5_000;
/// The pool that all namespaces share for entries beyond their reservation.
const SHARED_ENTRIES: usize = 400_000;

/// The remaining budget of a node.
pub(super) struct Budget {
    shared: usize,
    /// The entries that the current namespace has used.
    entries: usize,
    comparisons: usize,
}

/// The limits of one policy, and its usage so far.
pub(super) struct Meter {
    entries: usize,
    max_entries: usize,
    comparisons: usize,
    max_comparisons: usize,
}

impl Budget {
    pub fn new() -> Self {
        Self {
            shared: SHARED_ENTRIES,
            entries: 0,
            comparisons: 0,
        }
    }

    pub fn next_namespace(&mut self) {
        let borrowed = self.entries.saturating_sub(RESERVED_ENTRIES);
        *self = Self {
            shared: self.shared.saturating_sub(borrowed),
            ..Self::new()
        };
    }

    /// Runs `expand` to generate one policy's rules, and charges its cost.
    /// If the policy is rejected, only its selector comparisons are charged.
    pub fn spend<T>(
        &mut self,
        expand: impl FnOnce(&mut Meter) -> Result<T, PolicyError>,
    ) -> Result<T, PolicyError> {
        let entries = ENTRIES.min(RESERVED_ENTRIES + self.shared);
        let mut meter = Meter {
            entries: 0,
            max_entries: entries.saturating_sub(self.entries).min(ENTRIES / 2),
            comparisons: 0,
            max_comparisons: COMPARISONS.saturating_sub(self.comparisons).min(COMPARISONS / 2),
        };
        let result = expand(&mut meter);
        self.comparisons += meter.comparisons;
        result.inspect(|_| self.entries += meter.entries)
    }
}

impl Meter {
    pub fn has_room(&self, entries: usize) -> Result<(), PolicyError> {
        if self.entries.saturating_add(entries) > self.max_entries {
            return Err(PolicyError::TooLarge(self.max_entries));
        }
        Ok(())
    }

    pub fn add_entries(&mut self, count: usize) -> Result<(), PolicyError> {
        self.has_room(count).map(|()| self.entries += count)
    }

    /// Charges `count` selector comparisons. Call it before making them.
    pub fn add_comparisons(&mut self, count: usize) -> Result<(), PolicyError> {
        let total = self.comparisons.saturating_add(count);
        if total > self.max_comparisons {
            return Err(PolicyError::TooSlow(self.max_comparisons));
        }
        self.comparisons = total;
        Ok(())
    }
}
