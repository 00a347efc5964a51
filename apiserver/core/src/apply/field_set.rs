//! Sets of field paths, in their `FieldsV1` form.
//!
//! A set is a tree of objects whose keys are path elements: `f:name` is a field, `k:{…}` is a list item
//! identified by its keys, `v:…` is a set item identified by its value, and `i:…` is a list item identified
//! by its index. An element is a member if its object is empty or has the key `.`.
//!
//! An operation visits only the paths that both sets have.
//! So the rest of a stored set is neither parsed nor serialized.
//!
//! Follows `structured-merge-diff/v6/fieldpath/{set,serialize}.go`.

use std::fmt;

use jsontree::{Map, Skeleton, Value};

use super::typed::{Atom, Node};

/// A `FieldsV1` tree that is nested deeper than this is rejected.
const MAX_DEPTH: usize = 100;
const ITSELF: &str = ".";

/// One step of a field path, as its key in `FieldsV1`. The JSON in it is compact and sorted by name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PathElement(String);

impl PathElement {
    pub(super) fn field(name: &str) -> Self {
        Self(String::with_capacity("f:".len() + name.len()) + "f:" + name)
    }

    /// `keys` must be sorted by name.
    pub(super) fn key<'a>(keys: impl Iterator<Item = (&'a str, &'a Value)>) -> Self {
        let mut text = String::with_capacity(64) + "k:{";
        for (index, (name, value)) in keys.enumerate() {
            text.push_str(if index == 0 { "\"" } else { ",\"" });
            jsontree::write_unquoted(name, &mut text);
            text.push_str("\":");
            value.write_sorted(&mut text);
        }
        Self(text + "}")
    }

    pub(super) fn value(value: &Value) -> Self {
        Self(format!("v:{value}"))
    }

    pub(super) fn index(index: i64) -> Self {
        Self(format!("i:{index}"))
    }

    fn parse(text: &str) -> Option<Self> {
        let (kind, rest) = text.split_once(':')?;
        let json = || jsontree::parse(rest.as_bytes()).ok();
        Some(match kind {
            "f" => Self::field(rest),
            "k" => Self::key(json()?.as_object()?.iter().map(|(k, v)| (k.as_str(), v))),
            "v" => Self::value(&json()?),
            "i" => Self::index(rest.parse().ok()?),
            _ => return None,
        })
    }
}

impl fmt::Display for PathElement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.split_once(':').unwrap_or_default() {
            ("f", name) => write!(f, ".{name}"),
            ("k", json) => {
                let keys = jsontree::parse(json.as_bytes()).unwrap_or_default();
                let keys = keys.as_object().into_iter().flatten();
                let parts: Vec<String> = keys.map(|(k, v)| format!("{k}={v}")).collect();
                write!(f, "[{}]", parts.join(","))
            }
            ("v", json) => write!(f, "[={json}]"),
            (_, index) => write!(f, "[{index}]"),
        }
    }
}

/// A set of paths. The key [`ITSELF`] at its top belongs to the set above, and is ignored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct FieldSet(Map);

/// What a set has of one path element.
#[derive(Default)]
struct Child {
    is_member: bool,
    below: FieldSet,
}

/// Whether this is the unedited text of a member that has paths below it. This parses nothing.
fn is_member_text(map: &Map) -> bool {
    map.text().is_some_and(|text| text.starts_with(r#"{".":{},"#))
}

impl Child {
    fn new(value: Value) -> Self {
        let map = match value {
            Value::Object(map) => map,
            _ => Map::new(),
        };
        Self {
            is_member: map.is_empty() || is_member_text(&map) || map.contains_key(ITSELF),
            below: FieldSet(map),
        }
    }

    /// Returns `None` if the set has no path through the element.
    fn into_value(self) -> Option<Value> {
        if self.below.is_empty() {
            return self.is_member.then(|| Map::new().into());
        }
        let mut map = self.below.0;
        if self.is_member {
            map.entry(ITSELF).or_insert(Map::new().into());
        } else {
            map.remove(ITSELF);
        }
        Some(map.into())
    }
}

impl FieldSet {
    /// Checks a `FieldsV1` tree, and rewrites its keys in their canonical form.
    pub(super) fn from_value(value: &Value) -> Option<Self> {
        Self::read(value, 0)
    }

    /// Like [`Self::from_value`], but doesn't check a tree that this server has stored.
    /// One that kube-apiserver has written differs only by Go's further escapes in its keys.
    pub(super) fn from_stored(value: &Value) -> Option<Self> {
        let map = value.as_object()?;
        match map.text() {
            Some(text) if !text.contains(r"\\u") => Some(Self(map.clone())),
            _ => Self::from_value(value),
        }
    }

    /// Like [`Self::from_value`], and adapts the set to fields that have become atomic since it was written.
    /// A tree that needs no change is shared. That is quickest if it equals `likely`.
    pub(super) fn reconciled(value: &Value, node: Node<'_>, likely: &Self) -> Option<Self> {
        let map = value.as_object()?;
        if *map == likely.0 || !map.contains_key(ITSELF) && is_reconciled(map, node, 0) {
            return Some(Self(map.clone()));
        }
        let mut set = Self::from_value(value)?;
        set.collapse_atomics(node, &set.clone());
        Some(set)
    }

    /// Returns all paths below `value`, for [`Self::attach`]. Returns `None` if they are too deep to parse.
    pub(super) fn all_below(value: &Value, node: Node<'_>, lacks_key: &mut bool) -> Option<Self> {
        Some(Child::new(Skeleton::build(|out| write_all(value, node, lacks_key, out))?).below)
    }

    fn read(value: &Value, depth: usize) -> Option<Self> {
        let mut set = Self::default();
        if depth > MAX_DEPTH {
            return None;
        }
        for (key, below) in value.as_object()?.iter().filter(|(key, _)| *key != ITSELF) {
            let element = PathElement::parse(key)?;
            let is_member = Child::new(below.clone()).is_member;
            set.attach(|| element, is_member, Self::read(below, depth + 1)?);
        }
        Some(set)
    }

    pub(super) fn into_value(self) -> Value {
        self.0.into()
    }

    /// Creates a set from paths that consist of field names only.
    pub(super) fn from_fields(paths: &[&[&str]]) -> Self {
        let mut set = Self::default();
        for (first, rest) in paths.iter().filter_map(|path| path.split_first()) {
            set.attach(
                || PathElement::field(first),
                rest.is_empty(),
                Self::from_fields(&[rest]),
            );
        }
        set
    }

    fn children(&self) -> impl Iterator<Item = (&str, Child)> {
        let children = self.0.iter().filter(|(key, _)| *key != ITSELF);
        children.map(|(key, value)| (key.as_str(), Child::new(value.clone())))
    }

    fn child(&self, key: &str) -> Child {
        self.0.get(key).cloned().map(Child::new).unwrap_or_default()
    }

    /// Does nothing if the set has no path through `key`.
    fn change(&mut self, key: &str, change: impl FnOnce(&mut Child)) {
        let Some(value) = self.0.get_mut(key) else {
            return;
        };
        let mut child = Child::new(value.take());
        change(&mut child);
        match child.into_value() {
            Some(changed) => *value = changed,
            None => drop(self.0.remove(key)),
        }
    }

    /// Returns the set with fewer elements at its top. Finding the common elements from that one keeps a
    /// write linear if it has many fields and many managers.
    fn smaller(&self, other: &Self) -> Self {
        std::cmp::min_by_key(self, other, |set| set.0.len()).clone()
    }

    /// Calls `change` with what this set and `other` have of each element that is in both.
    fn change_common(&mut self, other: &Self, change: impl Fn(&str, &mut Child, Child)) {
        if other.0.is_empty() {
            return;
        }
        let smaller = self.smaller(other);
        for key in smaller
            .0
            .keys()
            .filter(|key| *key != ITSELF && other.0.contains_key(key))
        {
            self.change(key, |own| change(key, own, other.child(key)));
        }
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty() || self.0.keys().all(|key| key == ITSELF)
    }

    pub(super) fn has_member(&self, element: &PathElement) -> bool {
        self.child(&element.0).is_member
    }

    /// Returns the subset of paths below `element`, if there are any.
    pub(super) fn below(&self, element: &PathElement) -> Option<Self> {
        Some(self.child(&element.0).below).filter(|set| !set.is_empty())
    }

    /// Adds the paths of `below` under `element`, and with `is_member` the element itself.
    #[inline(always)]
    pub(super) fn attach(&mut self, element: impl FnOnce() -> PathElement, is_member: bool, below: Self) {
        if is_member || !below.is_empty() {
            self.add(element().0, Child { is_member, below });
        }
    }

    fn add(&mut self, key: String, added: Child) {
        if self.0.contains_key(&key) {
            self.change(&key, |own| {
                own.is_member |= added.is_member;
                own.below.extend(added.below);
            });
        } else if added.is_member && is_member_text(&added.below.0) {
            self.0.insert(key, added.below.into_value());
        } else if let Some(value) = added.into_value() {
            self.0.insert(key, value);
        }
    }

    /// Adds all paths of `other`.
    pub(super) fn extend(&mut self, other: Self) {
        if self.0.is_empty() {
            *self = other;
            return;
        }
        for (key, child) in other.children() {
            self.add(key.to_owned(), child);
        }
    }

    pub(super) fn union(mut self, other: Self) -> Self {
        self.extend(other);
        self
    }

    pub(super) fn intersection(&self, other: &Self) -> Self {
        let mut common = Self::default();
        for (key, _) in self.smaller(other).children() {
            let own = self.child(key);
            let theirs = other.child(key);
            let below = own.below.intersection(&theirs.below);
            common.attach(
                || PathElement(key.to_owned()),
                own.is_member && theirs.is_member,
                below,
            );
        }
        common
    }

    /// Removes the paths in `other`. Their descendants are kept.
    pub(super) fn subtract(&mut self, other: &Self) {
        self.change_common(other, |_, own, theirs| {
            own.is_member &= !theirs.is_member;
            own.below.subtract(&theirs.below);
        });
    }

    /// Returns the set without the paths in `other`. Their descendants are kept.
    pub(super) fn difference(mut self, other: &Self) -> Self {
        self.subtract(other);
        self
    }

    /// Returns the set without the paths in `other` and without their descendants.
    pub(super) fn recursive_difference(mut self, other: &Self) -> Self {
        self.change_common(other, |_, own, theirs| {
            if theirs.is_member {
                *own = Child::default()
            } else {
                own.below = std::mem::take(&mut own.below).recursive_difference(&theirs.below)
            }
        });
        self
    }

    /// Returns a copy in which every struct field on the path to a member is also a member.
    pub(super) fn with_named_fields(&self, node: Node<'_>) -> Self {
        let mut out = Self::default();
        for (key, child) in self.children() {
            let (is_declared, node) = match key.split_once(':') {
                Some(("f", name)) => (node.declares(name), node.field(name)),
                Some(("k", _)) => (false, node.item()),
                _ => (false, Node::Deduced),
            };
            let below = child.below.with_named_fields(node);
            out.attach(
                || PathElement(key.to_owned()),
                child.is_member || is_declared,
                below,
            );
        }
        out
    }

    /// Replaces the paths below each atomic field with that field (`ReconcileFieldSetWithSchema`).
    /// It looks only at the fields on the paths of `along`.
    pub(super) fn collapse_atomics(&mut self, node: Node<'_>, along: &Self) {
        self.change_common(along, |key, own, along| {
            let node = node_at(node, key);
            if node.is_atomic() {
                (own.is_member, own.below) = (true, Self::default());
            } else {
                own.below.collapse_atomics(node, &along.below);
            }
        });
    }

    /// Returns all paths in the set, in a stable order.
    pub(super) fn paths(&self) -> Vec<Vec<PathElement>> {
        let element = |key: &str| PathElement(key.to_owned());
        let members = self.children().filter(|(_, child)| child.is_member);
        let mut paths: Vec<_> = members.map(|(key, _)| vec![element(key)]).collect();
        for (key, child) in self.children() {
            let longer = child.below.paths().into_iter();
            paths.extend(longer.map(|rest| [vec![element(key)], rest].concat()));
        }
        paths
    }
}

fn node_at<'s>(parent: Node<'s>, key: &str) -> Node<'s> {
    key.strip_prefix("f:")
        .map_or_else(|| parent.item(), |name| parent.field(name))
}

/// Whether a tree is in its canonical form, and has no paths below atomic fields.
fn is_reconciled(set: &Map, node: Node<'_>, depth: usize) -> bool {
    depth < MAX_DEPTH
        && set.iter().all(|(key, below)| {
            let Some(below) = below.as_object() else {
                return false;
            };
            if key == ITSELF {
                return below.is_empty() && set.len() > 1;
            }
            let is_canonical =
                key.starts_with("f:") || PathElement::parse(key).is_some_and(|element| element.0 == *key);
            is_canonical
                && (below.is_empty() || {
                    let node = node_at(node, key);
                    !node.is_atomic() && is_reconciled(below, node, depth + 1)
                })
        })
}

/// Writes a member with all paths below it. A list item that can't be identified is left out, and
/// sets `lacks_key`.
fn write_all(value: &Value, node: Node<'_>, lacks_key: &mut bool, out: &mut Skeleton) {
    match (node.atom(value), value) {
        (Atom::Map(node), Value::Object(map)) if !map.is_empty() => {
            out.member(ITSELF, "", |_| {});
            for (name, below) in map {
                out.member("f:", name, |out| {
                    if below.is_object() || below.is_array() {
                        write_all(below, node.field(name), lacks_key, out);
                    }
                });
            }
        }
        (Atom::List(rule), _) => {
            let (items, has_item_without_key) = rule.by_element([Some(value), None]);
            *lacks_key |= has_item_without_key;
            if !items.is_empty() {
                out.member(ITSELF, "", |_| {});
            }
            for (element, [items, _]) in items {
                out.member("", &element.0, |out| {
                    if let [only] = items[..] {
                        write_all(only, rule.item, lacks_key, out);
                    }
                });
            }
        }
        _ => {}
    }
}

/// Formats a path for conflict messages: `.spec.containers[name="c"].image`.
pub(super) fn format_path(path: &[PathElement]) -> String {
    path.iter().map(PathElement::to_string).collect()
}
