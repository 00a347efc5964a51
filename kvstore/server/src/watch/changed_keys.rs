//! The keys of recent events, without their values.
//!
//! When an API server fails over, each of its watches resumes from its own last revision. Most of
//! them have missed nothing, because their resource rarely changes. With these keys, they find
//! that out without reading the history.

use super::event::Published;
use kvstore_core::{KeyRange, Revision};
use std::collections::VecDeque;
use std::ops::RangeInclusive;

/// The memory for keys. It holds about 100,000 keys as long as those of Kubernetes.
const MAX_BYTES: usize = 8 << 20;
/// How many keys one search compares. The hub is locked meanwhile.
const COMPARED: usize = 20_000;
/// How many revisions one search returns for reading.
const FOUND: i64 = 1000;
/// Spans that are at most this many revisions apart are joined, which saves a seek.
const GAP: i64 = 4;

type Record = (Revision, Box<[u8]>);

#[derive(Default)]
pub(super) struct ChangedKeys {
    /// The records cover all revisions after this one.
    after: Revision,
    records: VecDeque<Record>,
    bytes: usize,
}

/// The revisions that have events in a key range.
#[derive(Debug, PartialEq, Eq)]
pub struct Spans {
    /// In ascending order. They may include some revisions without such events.
    pub revisions: Vec<RangeInclusive<Revision>>,
    /// The first revision that wasn't searched.
    pub next: Revision,
}

impl ChangedKeys {
    /// Creates an index whose first revision will be the one after `revision`.
    pub(super) fn after(revision: Revision) -> Self {
        Self {
            after: revision,
            ..Self::default()
        }
    }

    pub(super) fn push(&mut self, published: &Published) {
        for kv in published.events.iter().filter_map(|event| event.kv.as_ref()) {
            // The key is copied, because it may share its buffer with the value.
            self.records.push_back((published.revision, kv.key[..].into()));
            self.bytes += size_of::<Record>() + kv.key.len();
        }
        while self.bytes > MAX_BYTES
            && let Some((revision, key)) = self.records.pop_front()
        {
            self.bytes -= size_of::<Record>() + key.len();
            self.after = revision;
        }
    }

    /// Searches from revision `from` towards `newest`.
    /// Returns `None` if the keys of `from` are no longer kept.
    pub(super) fn find(&self, range: &KeyRange, from: Revision, newest: Revision) -> Option<Spans> {
        if from <= self.after {
            return None;
        }
        let start = self.records.partition_point(|(revision, _)| *revision < from);
        let mut spans = Spans {
            revisions: Vec::new(),
            next: newest + 1,
        };
        let mut current = from;
        let mut found = 0;
        for (compared, (revision, key)) in self.records.range(start..).enumerate() {
            if *revision != current && (compared >= COMPARED || found >= FOUND) {
                spans.next = *revision;
                break;
            }
            current = *revision;
            if !range.contains(key) {
                continue;
            }
            match spans.revisions.last_mut() {
                Some(last) if current <= *last.end() + GAP => {
                    found += current.0 - last.end().0;
                    *last = *last.start()..=current;
                }
                _ => {
                    found += GAP;
                    spans.revisions.push(current..=current);
                }
            }
        }
        Some(spans)
    }
}

#[cfg(test)]
mod tests {
    use super::{ChangedKeys, FOUND, KeyRange, Published, Revision};
    use proto::mvccpb::{Event, KeyValue};

    /// Revisions 1 to `newest` each change a busy key. Those in `rare` then also change a rare one.
    fn index(newest: i64, rare: &[i64]) -> ChangedKeys {
        let event = |key: &'static str| Event {
            kv: Some(KeyValue {
                key: key.into(),
                ..KeyValue::default()
            }),
            ..Event::default()
        };
        let mut index = ChangedKeys::after(Revision(0));
        for revision in 1..=newest {
            let mut events = vec![event("busy/a-key-of-a-usual-length-in-a-cluster")];
            events.extend(rare.contains(&revision).then(|| event("rare/key")));
            index.push(&Published::new(Revision(revision), events));
        }
        index
    }

    /// Returns what each search finds, until `newest` is reached.
    fn searches(index: &ChangedKeys, prefix: &str, from: i64, newest: i64) -> Option<Vec<Vec<i64>>> {
        let range = KeyRange::new(format!("{prefix}/").into(), format!("{prefix}0").into());
        let mut next = Revision(from);
        let mut all = Vec::new();
        while next <= Revision(newest) {
            let spans = index.find(&range, next, Revision(newest))?;
            let revisions = spans.revisions.iter();
            all.push(revisions.flat_map(|span| span.start().0..=span.end().0).collect());
            next = spans.next;
        }
        Some(all)
    }

    #[test]
    fn a_quiet_range_reads_only_the_revisions_around_its_events() {
        let index = index(50_000, &[5, 100, 102, 20_009, 20_010, 50_000]);
        let rare = searches(&index, "rare", 10, 50_000).expect("kept");
        assert_eq!(rare.concat(), [100, 101, 102, 20_009, 20_010, 50_000]);
        assert_eq!(searches(&index, "none", 1, 50_000), Some(vec![vec![]; 3]));
    }

    #[test]
    fn a_busy_range_gets_every_revision_in_bounded_pages() {
        let pages = searches(&index(5000, &[]), "busy", 7, 5000).expect("kept");
        assert!(pages.iter().all(|page| page.len() as i64 <= FOUND));
        assert_eq!(pages.concat(), (7..=5000).collect::<Vec<_>>());
    }

    #[test]
    fn a_revision_that_has_lost_any_of_its_keys_is_not_covered() {
        let index = index(200_000, &[]);
        let oldest = index.after.0;
        assert!(oldest > 0);
        assert_eq!(searches(&index, "busy", oldest, 200_000), None);
        let kept = searches(&index, "busy", oldest + 1, 200_000).expect("kept");
        assert_eq!(kept.concat(), (oldest + 1..=200_000).collect::<Vec<_>>());
    }
}
