//! Sets of field paths, and their `FieldsV1` form.
//!
//! A set is a tree: each node holds the path elements that are members, and a child set for each longer path. In
//! `FieldsV1`, `f:name` is a field, `k:{…}` is a list item identified by its keys, `v:…` is a set item identified by
//! its value, and `i:…` is a list item identified by its index. `.` marks an element with children as a member itself.
//!
//! Follows `structured-merge-diff/v6/fieldpath/{set,serialize}.go`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde_json::{Map, Value};

use super::typed::Node;

/// A `FieldsV1` tree that is nested deeper than this is rejected.
const MAX_DEPTH: usize = 100;

/// One step of a field path. List keys and values are stored as JSON text, with the keys sorted by name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PathElement {
    Field(String),
    Key(String),
    Value(String),
    Index(i64),
}

impl PathElement {
    fn from_text(text: &str) -> Option<Self> {
        let (kind, rest) = text.split_once(':')?;
        Some(match kind {
            "f" => Self::Field(rest.to_owned()),
            "k" => {
                let keys: Value = kubeschema::json::parse(rest.as_bytes())
                    .ok()
                    .filter(Value::is_object)?;
                Self::Key(sorted(keys).to_string())
            }
            "v" => Self::Value(kubeschema::json::parse(rest.as_bytes()).ok()?.to_string()),
            "i" => Self::Index(rest.parse().ok()?),
            _ => return None,
        })
    }

    fn to_text(&self) -> String {
        match self {
            Self::Field(name) => format!("f:{name}"),
            Self::Key(json) => format!("k:{json}"),
            Self::Value(json) => format!("v:{json}"),
            Self::Index(i) => format!("i:{i}"),
        }
    }
}

/// Sorts an object's keys, regardless of whether `serde_json` preserves insertion order.
fn sorted(value: Value) -> Value {
    match value {
        Value::Object(map) => map.into_iter().collect::<BTreeMap<_, _>>().into_iter().collect(),
        other => other,
    }
}

impl fmt::Display for PathElement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Field(name) => write!(f, ".{name}"),
            Self::Key(json) => {
                let keys = kubeschema::json::parse(json.as_bytes()).unwrap_or_default();
                let keys = keys.as_object().into_iter().flatten();
                let parts: Vec<String> = keys.map(|(k, v)| format!("{k}={v}")).collect();
                write!(f, "[{}]", parts.join(","))
            }
            Self::Value(json) => write!(f, "[={json}]"),
            Self::Index(i) => write!(f, "[{i}]"),
        }
    }
}

/// A set of paths.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FieldSet {
    members: BTreeSet<PathElement>,
    children: BTreeMap<PathElement, FieldSet>,
}

impl FieldSet {
    /// Reads a `FieldsV1` tree.
    pub fn from_value(value: &Value) -> Option<Self> {
        Self::read(value, 0)
    }

    fn read(value: &Value, depth: usize) -> Option<Self> {
        let mut set = Self::default();
        if depth > MAX_DEPTH {
            return None;
        }
        for (key, below) in value.as_object()? {
            if key == "." {
                continue;
            }
            let element = PathElement::from_text(key)?;
            let below_map = below.as_object()?;
            if below_map.is_empty() || below_map.contains_key(".") {
                set.members.insert(element.clone());
            }
            let child = Self::read(below, depth + 1)?;
            if !child.is_empty() {
                set.children.insert(element, child);
            }
        }
        Some(set)
    }

    /// Serializes the set as a `FieldsV1` tree.
    pub fn to_value(&self) -> Value {
        let mut map = Map::new();
        for (element, child) in &self.children {
            let mut below = child.to_value();
            if let (Value::Object(below), true) = (&mut below, self.members.contains(element)) {
                below.insert(".".to_owned(), Value::Object(Map::new()));
            }
            map.insert(element.to_text(), below);
        }
        for element in &self.members {
            map.entry(element.to_text())
                .or_insert_with(|| Value::Object(Map::new()));
        }
        Value::Object(map)
    }

    /// Creates a set from paths that consist of field names only.
    pub fn from_fields(paths: &[&[&str]]) -> Self {
        let mut set = Self::default();
        for path in paths {
            let path: Vec<PathElement> = path.iter().map(|f| PathElement::Field((*f).to_owned())).collect();
            set.insert(&path);
        }
        set
    }

    pub fn insert(&mut self, path: &[PathElement]) {
        match path {
            [] => {}
            [last] => {
                self.members.insert(last.clone());
            }
            [first, rest @ ..] => self.children.entry(first.clone()).or_default().insert(rest),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.members.is_empty() && self.children.values().all(Self::is_empty)
    }

    pub fn has_member(&self, element: &PathElement) -> bool {
        self.members.contains(element)
    }

    /// Returns the subset of paths below `element`, if there are any.
    pub fn below(&self, element: &PathElement) -> Option<&Self> {
        self.children.get(element).filter(|set| !set.is_empty())
    }

    pub fn union(&self, other: &Self) -> Self {
        let mut out = self.clone();
        out.members.extend(other.members.iter().cloned());
        for (element, set) in &other.children {
            let slot = out.children.entry(element.clone()).or_default();
            *slot = slot.union(set);
        }
        out
    }

    pub fn intersection(&self, other: &Self) -> Self {
        let members = self.members.intersection(&other.members);
        self.narrowed(members, |element, set| {
            Some(set.intersection(other.children.get(element)?))
        })
    }

    /// Returns the set without the paths in `other`. Their descendants are kept.
    pub fn difference(&self, other: &Self) -> Self {
        let members = self.members.difference(&other.members);
        self.narrowed(members, |element, set| match other.children.get(element) {
            Some(taken) => Some(set.difference(taken)),
            None => Some(set.clone()),
        })
    }

    /// Returns the set without the paths in `other` and without their descendants.
    pub fn recursive_difference(&self, other: &Self) -> Self {
        let members = self.members.difference(&other.members);
        self.narrowed(members, |element, set| match other.children.get(element) {
            _ if other.members.contains(element) => None,
            Some(taken) => Some(set.recursive_difference(taken)),
            None => Some(set.clone()),
        })
    }

    /// Returns a set with `members`, in which each child set is replaced by the result of `keep`. Empty child sets are
    /// dropped.
    fn narrowed<'a>(
        &self,
        members: impl Iterator<Item = &'a PathElement>,
        keep: impl Fn(&PathElement, &Self) -> Option<Self>,
    ) -> Self {
        let children = self.children.iter().filter_map(|(element, set)| {
            let rest = keep(element, set).filter(|rest| !rest.is_empty())?;
            Some((element.clone(), rest))
        });
        Self {
            members: members.cloned().collect(),
            children: children.collect(),
        }
    }

    /// Returns a copy in which every struct field on the path to a member is also a member.
    pub(super) fn with_named_fields(&self, node: Node<'_>) -> Self {
        let mut out = Self {
            members: self.members.clone(),
            children: BTreeMap::new(),
        };
        for (element, set) in &self.children {
            let below = match (element, node) {
                (PathElement::Field(name), node) => {
                    if node.declares(name) {
                        out.members.insert(element.clone());
                    }
                    node.field(name)
                }
                (PathElement::Key(_), node) => node.item(),
                _ => Node::Deduced,
            };
            out.children.insert(element.clone(), set.with_named_fields(below));
        }
        out
    }

    /// Replaces the paths below each atomic field with that field (`ReconcileFieldSetWithSchema`).
    pub(super) fn collapse_atomics(&mut self, node: Node<'_>) {
        self.children.retain(|element, set| {
            let below = match element {
                PathElement::Field(name) => node.field(name),
                _ => node.item(),
            };
            if below.is_atomic() {
                self.members.insert(element.clone());
                return false;
            }
            set.collapse_atomics(below);
            true
        });
    }

    /// Returns all paths in the set, in a stable order.
    pub fn paths(&self) -> Vec<Vec<PathElement>> {
        let mut out = Vec::new();
        self.walk(&mut Vec::new(), &mut out);
        out
    }

    fn walk(&self, prefix: &mut Vec<PathElement>, out: &mut Vec<Vec<PathElement>>) {
        for element in &self.members {
            prefix.push(element.clone());
            out.push(prefix.clone());
            prefix.pop();
        }
        for (element, set) in &self.children {
            prefix.push(element.clone());
            set.walk(prefix, out);
            prefix.pop();
        }
    }
}

/// Formats a path for conflict messages: `.spec.containers[name="c"].image`.
pub(super) fn format_path(path: &[PathElement]) -> String {
    path.iter().map(PathElement::to_string).collect()
}
