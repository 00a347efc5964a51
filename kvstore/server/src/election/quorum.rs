//! Majorities of voters.

use std::collections::BTreeSet;

/// The voters of a membership: one set, or two while it changes. A quorum is a majority of each set.
#[derive(Debug, Clone, Copy)]
pub struct Voters<'a>(pub &'a [BTreeSet<u64>]);

impl Voters<'_> {
    /// The greatest value that a quorum has reached; `None` without voters.
    pub fn reached<T: Ord + Copy>(self, value: impl Fn(u64) -> T) -> Option<T> {
        let of_set = |set: &BTreeSet<u64>| {
            let mut values: Vec<T> = set.iter().map(|id| value(*id)).collect();
            values.sort_unstable();
            values.get(values.len().saturating_sub(1) / 2).copied()
        };
        self.0.iter().map(of_set).min().flatten()
    }

    pub fn is_quorum(self, agrees: impl Fn(u64) -> bool) -> bool {
        self.reached(agrees) == Some(true)
    }
}

#[cfg(test)]
mod tests {
    use super::Voters;
    use std::collections::BTreeSet;

    #[test]
    fn a_quorum_is_more_than_half_of_each_set() {
        for size in 1..=5 {
            let sets = [(0..size).collect::<BTreeSet<u64>>()];
            for agreeing in 0..=size {
                assert_eq!(Voters(&sets).is_quorum(|id| id < agreeing), agreeing * 2 > size);
            }
        }
        let joint = [BTreeSet::from([1, 2, 3]), BTreeSet::from([3, 4, 5])];
        assert_eq!(Voters(&joint).reached(|id| id), Some(2));
        assert!(!Voters(&[]).is_quorum(|_| true));
    }
}
