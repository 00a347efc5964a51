//! The keys that a controller has yet to check after a start or a takeover.

use crate::object::Key;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};

/// The place of a key in the backlog. The highest goes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    Listed { version: u64 },
    Watched { number: u64 },
}

type Names = BTreeSet<(Rank, String)>;

#[derive(Default)]
pub(super) struct Backlog {
    ranks: BTreeMap<Key, Rank>,
    namespaces: BTreeMap<String, Names>,
    /// Each namespace, by its highest rank.
    heads: BTreeSet<(Rank, String)>,
    /// The namespace that had the last turn.
    turn: String,
}

impl Backlog {
    /// Adds a key, or raises its rank.
    pub(super) fn insert(&mut self, key: Key, rank: Rank) {
        if self.ranks.get(&key).is_none_or(|earlier| *earlier < rank) {
            self.remove(&key);
            self.change(&key.namespace, |names| names.insert((rank, key.name.clone())));
            self.ranks.insert(key, rank);
        }
    }

    pub(super) fn remove(&mut self, key: &Key) {
        if let Some((key, rank)) = self.ranks.remove_entry(key) {
            self.change(&key.namespace, |names| names.remove(&(rank, key.name)));
        }
    }

    pub(super) fn len(&self) -> usize {
        self.ranks.len()
    }

    pub(super) fn keep_highest(&mut self, count: usize) {
        let mut all: Vec<_> = std::mem::take(self).ranks.into_iter().collect();
        all.sort_by_key(|(_, rank)| *rank);
        for (key, rank) in all.into_iter().rev().take(count) {
            self.insert(key, rank);
        }
    }

    /// Takes the highest key among the namespaces for which `is_wanted` is true.
    pub(super) fn pop_highest(&mut self, is_wanted: impl Fn(&str) -> bool) -> Option<Key> {
        let (_, namespace) = self.heads.iter().rfind(|(_, namespace)| is_wanted(namespace))?;
        self.pop_in(namespace.clone())
    }

    /// Takes the highest key of the namespace whose turn it is.
    pub(super) fn pop_in_turn(&mut self) -> Option<Key> {
        let mut later = self
            .namespaces
            .range::<String, _>((Excluded(&self.turn), Unbounded));
        self.turn = later.next().or(self.namespaces.first_key_value())?.0.clone();
        self.pop_in(self.turn.clone())
    }

    fn pop_in(&mut self, namespace: String) -> Option<Key> {
        let (_, name) = self.change(&namespace, Names::pop_last)?;
        let key = Key { namespace, name };
        self.ranks.remove(&key);
        Some(key)
    }

    fn change<T>(&mut self, namespace: &str, change: impl FnOnce(&mut Names) -> T) -> T {
        let names = self.namespaces.entry(namespace.to_owned()).or_default();
        let head = |names: &Names| names.last().map(|(rank, _)| (*rank, namespace.to_owned()));
        if let Some(before) = head(names) {
            self.heads.remove(&before);
        }
        let result = change(names);
        self.heads.extend(head(names));
        if names.is_empty() {
            self.namespaces.remove(namespace);
        }
        result
    }
}
