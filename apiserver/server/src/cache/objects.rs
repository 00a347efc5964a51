//! The current objects of a cache, in key order and by node.
//!
//! Entries are kept in runs that readers share. So a reader holds the cache's lock only to copy one pointer
//! for each run, and counts the objects of a range without visiting them.

use super::{Entry, Filter};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A longer run is split in two.
const MAX_RUN: usize = 512;

/// Entries in key order. No run is empty.
#[derive(Default)]
struct Sorted {
    runs: Vec<Arc<Vec<Arc<Entry>>>>,
    /// The [`hash`] of each key in `runs`. Bisecting a run misses the CPU's cache twice in each step.
    hashes: Vec<Vec<u16>>,
    len: usize,
}

fn hash(key: &str) -> u16 {
    key.bytes().fold(0_u16, |hash, byte| {
        hash.wrapping_mul(31).wrapping_add(u16::from(byte))
    })
}

impl Sorted {
    /// Returns the run and the index in it at which `key` is or belongs.
    fn locate(&self, key: &str) -> (usize, usize) {
        let Some((_, later)) = self.runs.split_first() else {
            return (0, 0);
        };
        let run = later.partition_point(|run| run[0].key.as_str() <= key);
        let entries = &self.runs[run];
        let wanted = hash(key);
        match self.hashes[run].iter().position(|hash| *hash == wanted) {
            Some(index) if entries[index].key == key => (run, index),
            _ => (run, entries.partition_point(|entry| entry.key.as_str() < key)),
        }
    }

    fn get(&self, key: &str) -> Option<&Arc<Entry>> {
        let (run, index) = self.locate(key);
        self.runs.get(run)?.get(index).filter(|entry| entry.key == key)
    }

    fn insert(&mut self, entry: Arc<Entry>) -> Option<Arc<Entry>> {
        let (run, index) = self.locate(&entry.key);
        if self.runs.is_empty() {
            self.runs.push(Arc::default());
            self.hashes.push(Vec::new());
        }
        let entries = Arc::make_mut(&mut self.runs[run]);
        if let Some(present) = entries.get_mut(index).filter(|present| present.key == entry.key) {
            return Some(std::mem::replace(present, entry));
        }
        self.hashes[run].insert(index, hash(&entry.key));
        entries.insert(index, entry);
        self.len += 1;
        if entries.len() >= MAX_RUN {
            let upper = entries.split_off(MAX_RUN / 2);
            self.runs.insert(run + 1, Arc::new(upper));
            let upper = self.hashes[run].split_off(MAX_RUN / 2);
            self.hashes.insert(run + 1, upper);
        }
        None
    }

    fn remove(&mut self, key: &str) -> Option<Arc<Entry>> {
        let (run, index) = self.locate(key);
        self.runs.get(run)?.get(index).filter(|entry| entry.key == key)?;
        let entries = Arc::make_mut(&mut self.runs[run]);
        let removed = entries.remove(index);
        self.hashes[run].remove(index);
        self.len -= 1;
        if entries.is_empty() {
            self.runs.remove(run);
            self.hashes.remove(run);
        } else if entries.len() < entries.capacity() / 4 {
            entries.shrink_to_fit();
            self.hashes[run].shrink_to_fit();
        }
        Some(removed)
    }

    fn snapshot(&self, keys: &KeyRange) -> Snapshot {
        let (first, skipped) = self.locate(&keys.start);
        let (last, taken) = match &keys.end {
            Some(end) => self.locate(end),
            None => (
                self.runs.len().saturating_sub(1),
                self.runs.last().map_or(0, |run| run.len()),
            ),
        };
        let runs = self.runs.get(first..=last).unwrap_or_default().to_vec();
        let before_last: usize = runs.iter().rev().skip(1).map(|run| run.len()).sum();
        Snapshot {
            len: (before_last + taken).saturating_sub(skipped),
            runs,
            skipped,
        }
    }
}

/// The keys that a filter can match, from a given key on.
pub(super) struct KeyRange {
    start: String,
    /// Exclusive, and not before `start`.
    end: Option<String>,
}

impl KeyRange {
    pub(super) fn new(filter: &Filter, start: &str) -> Self {
        let (first, end) = match (filter.key(), &filter.namespace) {
            (Some(key), _) => (key.clone(), Some(key + "\0")),
            // '0' is the byte after '/', so this range covers exactly one namespace.
            (None, Some(namespace)) => (format!("{namespace}/"), Some(format!("{namespace}0"))),
            (None, None) => (String::new(), None),
        };
        let start = first.max(start.to_owned());
        Self {
            end: end.map(|end| end.max(start.clone())),
            start,
        }
    }

    pub(super) fn contains(&self, key: &str) -> bool {
        self.start.as_str() <= key && self.end.as_deref().is_none_or(|end| key < end)
    }
}

/// The entries of a key range at one moment.
#[derive(Default)]
pub(super) struct Snapshot {
    runs: Vec<Arc<Vec<Arc<Entry>>>>,
    skipped: usize,
    pub len: usize,
}

impl Snapshot {
    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<Entry>> {
        self.runs
            .iter()
            .flat_map(|run| run.iter())
            .skip(self.skipped)
            .take(self.len)
    }
}

#[derive(Default)]
pub(super) struct Objects {
    all: Sorted,
    by_node: BTreeMap<String, Sorted>,
}

impl Objects {
    pub(super) fn len(&self) -> usize {
        self.all.len
    }

    pub(super) fn get(&self, key: &str) -> Option<&Arc<Entry>> {
        self.all.get(key)
    }

    /// Returns the entry that was replaced.
    pub(super) fn insert(&mut self, entry: Arc<Entry>) -> Option<Arc<Entry>> {
        let previous = self.all.insert(Arc::clone(&entry));
        if let Some(moved) = previous
            .as_ref()
            .filter(|previous| previous.node() != entry.node())
        {
            self.remove_from_node(moved);
        }
        if let Some(node) = entry.node().map(str::to_owned) {
            self.by_node.entry(node).or_default().insert(entry);
        }
        previous
    }

    pub(super) fn remove(&mut self, key: &str) -> Option<Arc<Entry>> {
        self.all.remove(key).inspect(|entry| self.remove_from_node(entry))
    }

    fn remove_from_node(&mut self, entry: &Entry) {
        if let Some(node) = entry.node()
            && let Some(entries) = self.by_node.get_mut(node)
        {
            entries.remove(&entry.key);
            if entries.len == 0 {
                self.by_node.remove(node);
            }
        }
    }

    /// Returns the entries in `keys`. If `filter` names a node, only those of that node are included.
    pub(super) fn snapshot(&self, filter: &Filter, keys: &KeyRange) -> Snapshot {
        let entries = filter
            .node
            .as_ref()
            .map_or(Some(&self.all), |node| self.by_node.get(node));
        entries.map(|entries| entries.snapshot(keys)).unwrap_or_default()
    }
}
