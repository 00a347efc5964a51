//! The members of one object, sorted by name.

use crate::Value;
use std::collections::{BTreeMap, btree_map};
use std::{slice, vec};

/// The most members of a list. Searching it compares little more than lengths, which is faster than a
/// B-tree's search. Filling a longer one would take quadratic time.
const FEW: usize = 40;

type Member = (String, Value);

#[derive(Clone)]
pub(crate) enum Members {
    /// The mask has at least the [`bit`] of each name.
    /// Most fields that are read are absent, and need no search.
    Few(Vec<Member>, u64),
    Many(BTreeMap<String, Value>),
}

impl Members {
    pub(crate) const fn new() -> Self {
        Self::Few(Vec::new(), 0)
    }

    /// Of members with the same name, the last one is kept.
    pub(crate) fn from_list(list: Vec<Member>) -> Self {
        if list.len() <= FEW && list.is_sorted_by(|(a, _), (b, _)| is_before(a, b)) {
            let mask = list.iter().fold(0, |mask, (name, _)| mask | bit(name));
            return Self::Few(list, mask);
        }
        let mut members = Self::Few(Vec::with_capacity(list.len().min(FEW)), 0);
        for (name, value) in list {
            members.insert(name, value);
        }
        members
    }

    #[inline]
    pub(super) fn get(&self, name: &str) -> Option<&Value> {
        match self {
            Self::Few(_, mask) if *mask & bit(name) == 0 => None,
            _ => self.search(name),
        }
    }

    #[inline(never)]
    fn search(&self, name: &str) -> Option<&Value> {
        match self {
            Self::Few(list, _) => list.iter().find(|(own, _)| own == name).map(|(_, value)| value),
            Self::Many(tree) => tree.get(name),
        }
    }

    #[inline]
    pub(super) fn get_mut(&mut self, name: &str) -> Option<&mut Value> {
        match self {
            Self::Few(_, mask) if *mask & bit(name) == 0 => None,
            Self::Few(list, _) => list
                .iter_mut()
                .find(|(own, _)| own == name)
                .map(|(_, value)| value),
            Self::Many(tree) => tree.get_mut(name),
        }
    }

    pub(crate) fn insert(&mut self, name: String, value: Value) -> Option<Value> {
        if let Self::Few(list, mask) = self
            && list.len() < FEW
            && list.last().is_none_or(|(last, _)| is_before(last, &name))
        {
            // The first `push` would take the longer way of a vector that grows.
            if list.capacity() == 0 {
                *list = Vec::with_capacity(4);
            }
            *mask |= bit(&name);
            list.push((name, value));
            return None;
        }
        if let Some(own) = self.get_mut(&name) {
            return Some(std::mem::replace(own, value));
        }
        self.add(name, value);
        None
    }

    /// Adds a member that is missing.
    pub(super) fn add(&mut self, name: String, value: Value) -> &mut Value {
        if let Self::Few(list, _) = self
            && list.len() == FEW
        {
            *self = Self::Many(std::mem::take(list).into_iter().collect());
        }
        match self {
            Self::Few(list, mask) => {
                *mask |= bit(&name);
                // Members mostly arrive in order.
                let before = list.iter().rposition(|(own, _)| is_before(own, &name));
                let at = before.map_or(0, |before| before + 1);
                list.insert(at, (name, value));
                &mut list[at].1
            }
            Self::Many(tree) => tree.entry(name).or_insert(value),
        }
    }

    pub(super) fn remove(&mut self, name: &str) -> Option<Value> {
        match self {
            Self::Few(list, _) => {
                let at = list.iter().position(|(own, _)| own == name)?;
                Some(list.remove(at).1)
            }
            Self::Many(tree) => tree.remove(name),
        }
    }

    pub(super) fn retain(&mut self, keep: &mut dyn FnMut(&String, &mut Value) -> bool) {
        match self {
            Self::Few(list, _) => list.retain_mut(|(name, value)| keep(name, value)),
            Self::Many(tree) => tree.retain(keep),
        }
    }

    #[inline]
    pub(super) fn iter(&self) -> Iter<'_> {
        Iter(match self {
            Self::Few(list, _) => Walk::Few(list.iter()),
            Self::Many(tree) => Walk::Many(tree.iter()),
        })
    }

    pub(super) fn iter_mut(&mut self) -> IterMut<'_> {
        IterMut(match self {
            Self::Few(list, _) => Walk::Few(list.iter_mut()),
            Self::Many(tree) => Walk::Many(tree.iter_mut()),
        })
    }

    pub(super) fn into_members(self) -> IntoIter {
        IntoIter(match self {
            Self::Few(list, _) => Walk::Few(list.into_iter()),
            Self::Many(tree) => Walk::Many(tree.into_iter()),
        })
    }
}

#[inline]
fn bit(name: &str) -> u64 {
    let first = name.bytes().next().map_or(0, u32::from);
    1_u64.rotate_left((name.len() as u32).wrapping_mul(9).wrapping_add(first))
}

/// Returns `a < b`. Names mostly differ in their first bytes, where a loop is faster than a call of `memcmp`.
#[inline]
fn is_before(a: &str, b: &str) -> bool {
    let difference = a.bytes().zip(b.bytes()).find(|(a, b)| a != b);
    difference.map_or(a.len() < b.len(), |(a, b)| a < b)
}

#[derive(Clone)]
enum Walk<F, M> {
    Few(F),
    Many(M),
}

/// Iterates over the members of a map in the order of their names.
#[derive(Clone)]
pub struct Iter<'a>(Walk<slice::Iter<'a, Member>, btree_map::Iter<'a, String, Value>>);

/// Like [`Iter`], with mutable values.
pub struct IterMut<'a>(Walk<slice::IterMut<'a, Member>, btree_map::IterMut<'a, String, Value>>);

/// Like [`Iter`], with owned members.
pub struct IntoIter(Walk<vec::IntoIter<Member>, btree_map::IntoIter<String, Value>>);

macro_rules! iterator {
    ($name:ident$(<$lifetime:lifetime>)?: $item:ty, $convert:expr) => {
        impl$(<$lifetime>)? Iterator for $name$(<$lifetime>)? {
            type Item = $item;

            #[inline]
            fn next(&mut self) -> Option<$item> {
                match &mut self.0 {
                    Walk::Few(list) => list.next().map($convert),
                    Walk::Many(tree) => tree.next(),
                }
            }

            #[inline]
            fn size_hint(&self) -> (usize, Option<usize>) {
                match &self.0 {
                    Walk::Few(list) => list.size_hint(),
                    Walk::Many(tree) => tree.size_hint(),
                }
            }
        }

        impl$(<$lifetime>)? DoubleEndedIterator for $name$(<$lifetime>)? {
            fn next_back(&mut self) -> Option<$item> {
                match &mut self.0 {
                    Walk::Few(list) => list.next_back().map($convert),
                    Walk::Many(tree) => tree.next_back(),
                }
            }
        }

        impl$(<$lifetime>)? ExactSizeIterator for $name$(<$lifetime>)? {}
    };
}
iterator!(Iter<'a>: (&'a String, &'a Value), |(name, value)| (name, value));
iterator!(IterMut<'a>: (&'a String, &'a mut Value), |(name, value)| (&*name, value));
iterator!(IntoIter: Member, std::convert::identity);
