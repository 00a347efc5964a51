//! A JSON object. Its members are sorted by name, and its clones share them until one is edited.

mod members;

pub(crate) use members::Members;
pub use members::{IntoIter, Iter, IterMut};

use crate::value::document::Source;
use crate::value::write::after_map;
use crate::{Size, Value};
use std::ops::{self, Range};
use std::sync::OnceLock;
use triomphe::Arc;

/// A smaller object is rarely measured again without the one around it.
const MIN_VALUES_OF_KEPT_SIZE: usize = 8;

/// A JSON object. A new one allocates nothing.
#[derive(Clone, Default)]
pub struct Map(Option<Arc<Node>>);

#[derive(Clone)]
enum Node {
    /// The size is kept until the next edit. An edit further down passes through this node too.
    Built(Members, OnceLock<Size>),
    /// An object of a text, which hasn't been edited. It has at least one member.
    Lazy(Source, OnceLock<Members>),
}

impl Node {
    #[inline]
    fn members(&self) -> &Members {
        match self {
            Self::Built(members, _) => members,
            Self::Lazy(source, members) => members.get_or_init(|| source.members()),
        }
    }
}

static NO_MEMBERS: Members = Members::new();

impl Map {
    #[inline]
    pub const fn new() -> Self {
        Self(None)
    }

    pub(crate) fn built(members: Members) -> Self {
        Self(Some(Arc::new(Node::Built(members, OnceLock::new()))))
    }

    pub(crate) fn lazy(source: Source) -> Self {
        Self(Some(Arc::new(Node::Lazy(source, OnceLock::new()))))
    }

    #[inline]
    pub(crate) fn source(&self) -> Option<&Source> {
        match self.0.as_deref()? {
            Node::Lazy(source, _) => Some(source),
            Node::Built(..) => None,
        }
    }

    #[inline]
    fn members(&self) -> &Members {
        self.0.as_deref().map_or(&NO_MEMBERS, Node::members)
    }

    pub(crate) fn size(&self) -> Size {
        match self.0.as_deref() {
            Some(Node::Lazy(source, _)) => source.size(),
            Some(Node::Built(_, size)) => size.get().copied().unwrap_or_else(|| {
                let measured = Size::for_members(self);
                if measured.values < MIN_VALUES_OF_KEPT_SIZE {
                    measured
                } else {
                    *size.get_or_init(|| measured)
                }
            }),
            None => Size {
                bytes: "{}".len(),
                objects: 1,
                values: 0,
                depth: 1,
            },
        }
    }

    /// Makes this level the map's own. The objects below it stay shared.
    fn members_mut(&mut self) -> &mut Members {
        if !self.is_own() {
            self.make_own();
        }
        let Some(Node::Built(members, size)) = self.0.as_mut().and_then(Arc::get_mut) else {
            unreachable!("the node was made the map's own above");
        };
        size.take();
        members
    }

    #[inline]
    fn is_own(&self) -> bool {
        matches!(&self.0, Some(node) if node.is_unique() && matches!(**node, Node::Built(..)))
    }

    #[inline(never)]
    fn make_own(&mut self) {
        let members = match self.0.as_mut().and_then(Arc::get_mut) {
            Some(Node::Lazy(source, members)) => members.take().unwrap_or_else(|| source.members()),
            // The other owners get the parsed members too, or they would have other nodes for the
            // same objects.
            _ => self
                .0
                .as_deref()
                .map_or_else(Members::new, |node| node.members().clone()),
        };
        self.0 = Some(Arc::new(Node::Built(members, OnceLock::new())));
    }

    /// Like [`Self::members_mut`], but leaves a map alone that lacks the member.
    fn members_with(&mut self, name: &str) -> Option<&mut Members> {
        (self.is_own() || self.contains_key(name)).then(|| self.members_mut())
    }

    /// See [`Value::shares`].
    #[inline]
    pub fn shares(&self, other: &Self) -> bool {
        matches!((&self.0, &other.0), (Some(a), Some(b)) if Arc::ptr_eq(a, b))
    }

    /// The JSON of an object that [`parse_lazily`](crate::parse_lazily) has read, unless it is
    /// empty or was edited.
    #[inline]
    pub fn text(&self) -> Option<&str> {
        self.source().map(Source::text)
    }

    /// Whether this object was read from the text of `whole`, at any path, and neither has been edited.
    pub fn is_part_of(&self, whole: &Value) -> bool {
        self.text().is_some_and(|own| {
            let text = whole.as_object().and_then(Self::text);
            text.is_some_and(|text| text.as_bytes().as_ptr_range().contains(&own.as_ptr()))
        })
    }

    /// Like [`Self::text`], until the members are first read.
    pub(crate) fn unparsed_text(&self) -> Option<&str> {
        match self.0.as_deref()? {
            Node::Lazy(source, members) if members.get().is_none() => Some(source.text()),
            _ => None,
        }
    }

    /// The position of [`Self::text`] in the whole document.
    pub fn span(&self) -> Option<Range<usize>> {
        self.source().map(Source::span)
    }

    /// Like [`Self::span`], for the name and the value of a member.
    pub fn span_of(&self, name: &str) -> Option<Range<usize>> {
        self.source()?.span_of(name)
    }

    #[inline]
    pub fn len(&self) -> usize {
        self.members().iter().len()
    }

    /// This parses nothing.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.source().is_none() && self.len() == 0
    }

    pub fn get(&self, name: &str) -> Option<&Value> {
        // With only tail calls, this function saves no registers.
        let parsed = match self.0.as_deref()? {
            Node::Built(members, _) => Some(members),
            Node::Lazy(_, members) => members.get(),
        };
        match parsed {
            Some(members) => members.get(name),
            None => self.parse_and_get(name),
        }
    }

    #[inline(never)]
    fn parse_and_get(&self, name: &str) -> Option<&Value> {
        self.members().get(name)
    }

    #[inline]
    pub fn contains_key(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    pub fn get_mut(&mut self, name: &str) -> Option<&mut Value> {
        self.members_with(name)?.get_mut(name)
    }

    /// Returns the value that is replaced.
    pub fn insert(&mut self, name: String, value: Value) -> Option<Value> {
        self.members_mut().insert(name, value)
    }

    pub fn remove(&mut self, name: &str) -> Option<Value> {
        self.members_with(name)?.remove(name)
    }

    #[inline]
    pub fn entry<K: AsRef<str> + Into<String>>(&mut self, name: K) -> Entry<'_, K> {
        Entry(self.members_mut(), name)
    }

    pub fn retain(&mut self, mut keep: impl FnMut(&String, &mut Value) -> bool) {
        if !self.is_empty() {
            self.members_mut().retain(&mut keep);
        }
    }

    #[inline]
    pub fn iter(&self) -> Iter<'_> {
        self.members().iter()
    }

    pub fn iter_mut(&mut self) -> IterMut<'_> {
        self.members_mut().iter_mut()
    }

    #[inline]
    pub fn keys(&self) -> impl DoubleEndedIterator<Item = &String> + ExactSizeIterator + Clone {
        self.iter().map(|(name, _)| name)
    }

    #[inline]
    pub fn values(&self) -> impl DoubleEndedIterator<Item = &Value> + ExactSizeIterator + Clone {
        self.iter().map(|(_, value)| value)
    }

    #[inline]
    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut Value> {
        self.iter_mut().map(|(_, value)| value)
    }
}

/// The place of a member, which may be missing.
pub struct Entry<'a, K>(&'a mut Members, K);

impl<'a, K: AsRef<str> + Into<String>> Entry<'a, K> {
    #[inline]
    pub fn or_insert(self, value: Value) -> &'a mut Value {
        self.or_insert_with(|| value)
    }

    #[inline]
    pub fn or_insert_with(self, value: impl FnOnce() -> Value) -> &'a mut Value {
        let Self(members, name) = self;
        if members.get(name.as_ref()).is_none() {
            return members.add(name.into(), value());
        }
        members.get_mut(name.as_ref()).expect("the member was just found")
    }
}

impl PartialEq for Map {
    fn eq(&self, other: &Self) -> bool {
        // Another text proves nothing, because it may differ only in order or escapes.
        let spells = |a: &Self, b: &Self| a.unparsed_text().is_some_and(|text| after_map(b, text).is_some());
        self.shares(other)
            || spells(self, other)
            || spells(other, self)
            || (self.len() == other.len() && self.iter().eq(other))
    }
}

impl Eq for Map {}

impl ops::Index<&str> for Map {
    type Output = Value;

    fn index(&self, name: &str) -> &Value {
        self.get(name).expect("the map has this member")
    }
}

impl Extend<(String, Value)> for Map {
    fn extend<I: IntoIterator<Item = (String, Value)>>(&mut self, members: I) {
        for (name, value) in members {
            self.insert(name, value);
        }
    }
}

impl FromIterator<(String, Value)> for Map {
    fn from_iter<I: IntoIterator<Item = (String, Value)>>(members: I) -> Self {
        let mut map = Self::new();
        map.extend(members);
        map
    }
}

impl IntoIterator for Map {
    type Item = (String, Value);
    type IntoIter = IntoIter;

    fn into_iter(mut self) -> IntoIter {
        std::mem::replace(self.members_mut(), Members::new()).into_members()
    }
}

impl<'a> IntoIterator for &'a Map {
    type Item = (&'a String, &'a Value);
    type IntoIter = Iter<'a>;

    #[inline]
    fn into_iter(self) -> Iter<'a> {
        self.iter()
    }
}

impl<'a> IntoIterator for &'a mut Map {
    type Item = (&'a String, &'a mut Value);
    type IntoIter = IterMut<'a>;

    fn into_iter(self) -> IterMut<'a> {
        self.iter_mut()
    }
}
