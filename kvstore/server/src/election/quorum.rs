//! Majorities of voters.

use kvstore_core::MemberId;
use std::collections::BTreeSet;

/// The voters of a membership: one set, or two during a joint-consensus change.
/// A quorum is a majority of each set.
#[derive(Debug, Clone, Copy)]
pub struct Voters<'a>(pub &'a [BTreeSet<MemberId>]);

impl Voters<'_> {
    /// The greatest `v` such that `value` is at least `v` for a quorum of the voters; `None` if
    /// there are no voters.
    pub fn reached<T: Ord + Copy>(self, value: impl Fn(MemberId) -> T) -> Option<T> {
        let reached_in = |set: &BTreeSet<MemberId>| {
            let mut values: Vec<T> = set.iter().map(|id| value(*id)).collect();
            values.sort_unstable();
            values.get(values.len().saturating_sub(1) / 2).copied()
        };
        self.0.iter().map(reached_in).min().flatten()
    }

    pub fn is_quorum(self, agrees: impl Fn(MemberId) -> bool) -> bool {
        self.reached(agrees) == Some(true)
    }
}

#[cfg(test)]
mod tests {
    use super::Voters;
    use kvstore_core::MemberId;
    use std::collections::BTreeSet;

    #[test]
    fn a_quorum_is_more_than_half_of_each_set() {
        for size in 1..=5 {
            let sets = [(0..size).map(MemberId).collect::<BTreeSet<MemberId>>()];
            for agreeing in 0..=size {
                assert_eq!(Voters(&sets).is_quorum(|id| id.0 < agreeing), agreeing * 2 > size);
            }
        }
        let joint = [
            BTreeSet::from([1, 2, 3].map(MemberId)),
            BTreeSet::from([3, 4, 5].map(MemberId)),
        ];
        assert_eq!(Voters(&joint).reached(|id| id.0), Some(2));
        assert!(!Voters(&[]).is_quorum(|_| true));
    }
}
