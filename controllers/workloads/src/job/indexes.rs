//! Sets of completion indexes in their text form, such as `0,2-4`.
//! Source: `pkg/controller/job/indexed_job_utils.go` (1.36).

use controllers_runtime::object::MetaView;
use k8s_openapi::api::core::v1::Pod;
use std::collections::BTreeMap;

pub const INDEX: &str = "batch.kubernetes.io/job-completion-index";

/// A set of indexes, stored as intervals (first to last). Intervals neither overlap nor touch, and lie in
/// `0..i32::MAX`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Indexes(BTreeMap<i32, i32>);

impl Indexes {
    /// Parses an index list, ignoring malformed parts and indexes at or above `limit`.
    pub fn parse(text: &str, limit: i32) -> Self {
        let mut all = Self::default();
        for part in text.split(',') {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            if let (Ok(first), Ok(last)) = (first.parse::<i32>(), last.parse::<i32>()) {
                all.add(first, last.min(limit.saturating_sub(1)));
            }
        }
        all
    }

    pub fn insert(&mut self, index: i32) {
        self.add(index, index);
    }

    pub fn contains(&self, index: i32) -> bool {
        self.next_absent(index) != index
    }

    pub fn len(&self) -> i32 {
        self.0.iter().map(|(first, last)| last - first + 1).sum()
    }

    pub fn union(&self, other: &Self) -> Self {
        let mut all = self.clone();
        for (&first, &last) in &other.0 {
            all.add(first, last);
        }
        all
    }

    pub fn common_with(&self, other: &Self) -> i32 {
        let only_in_other = self.union(other).len() - self.len();
        other.len() - only_in_other
    }

    /// The indexes below `limit` that aren't in the set, beginning with the lowest.
    pub fn absent(self, limit: i32) -> impl Iterator<Item = i32> {
        let first = self.next_absent(0);
        std::iter::successors(Some(first), move |index| {
            Some(self.next_absent(index.checked_add(1)?))
        })
        .take_while(move |index| *index < limit)
    }

    fn next_absent(&self, from: i32) -> i32 {
        let before = self.0.range(..=from).next_back();
        before.map_or(from, |(_, last)| from.max(last + 1))
    }

    fn add(&mut self, first: i32, last: i32) {
        let mut first = first.max(0);
        let mut last = last.min(i32::MAX - 1);
        if first > last {
            return;
        }
        while let Some((&from, &to)) = self.0.range(..=last + 1).next_back()
            && to + 1 >= first
        {
            self.0.remove(&from);
            (first, last) = (first.min(from), last.max(to));
        }
        self.0.insert(first, last);
    }
}

impl std::fmt::Display for Indexes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let text = |(first, last): (&i32, &i32)| match last - first {
            0 => first.to_string(),
            // Two consecutive indexes are written as `1,2`, not as a range.
            1 => format!("{first},{last}"),
            _ => format!("{first}-{last}"),
        };
        f.write_str(&self.0.iter().map(text).collect::<Vec<_>>().join(","))
    }
}

/// The pod's completion index.
pub fn index_of(pod: &Pod) -> Option<i32> {
    pod.metadata
        .annotation(INDEX)?
        .parse()
        .ok()
        .filter(|&index| index >= 0)
}

#[cfg(test)]
mod tests {
    use super::Indexes;
    use proptest::collection::vec;
    use std::collections::BTreeSet;

    #[test]
    fn indexes_are_read_and_written_as_ranges() {
        for text in ["", "0", "0,1", "0,2-4,7", "1-9"] {
            assert_eq!(Indexes::parse(text, 100).to_string(), text);
        }
        assert_eq!(Indexes::parse("0-9", 5).to_string(), "0-4");
    }

    fn both(ranges: &[(i32, i32)]) -> (Indexes, BTreeSet<i32>) {
        let parts: Vec<_> = ranges
            .iter()
            .map(|(first, last)| format!("{first}-{last}"))
            .collect();
        let plain = ranges.iter().flat_map(|&(first, last)| first..=last.min(29));
        (Indexes::parse(&parts.join(","), 30), plain.collect())
    }

    proptest::proptest! {
        #[test]
        fn intervals_agree_with_a_plain_set(a in vec((0..35, 0..35), 0..6), b in vec((0..35, 0..35), 0..6)) {
            let ((one, plain), (other, other_plain)) = (both(&a), both(&b));
            assert_eq!(one.len() as usize, plain.len());
            assert_eq!(one.common_with(&other) as usize, plain.intersection(&other_plain).count());
            assert!((0..35).all(|index| one.contains(index) == plain.contains(&index)));
            assert!(one.absent(30).eq((0..30).filter(|index| !plain.contains(index))));
        }
    }
}
