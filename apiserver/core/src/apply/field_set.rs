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
            Self::Field(name) => ["f:", name].concat(),
            Self::Key(json) => ["k:", json].concat(),
            Self::Value(json) => ["v:", json].concat(),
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

    /// Adds all paths of `other`.
    pub fn extend(&mut self, other: Self) {
        if self.members.is_empty() && self.children.is_empty() {
            *self = other;
            return;
        }
        self.members.extend(other.members);
        for (element, set) in other.children {
            self.children.entry(element).or_default().extend(set);
        }
    }

    pub fn union(mut self, other: Self) -> Self {
        self.extend(other);
        self
    }

    /// Adds the paths of `below` under `element`, and with `is_member` the element itself.
    pub(super) fn attach(&mut self, element: impl Fn() -> PathElement, is_member: bool, below: Self) {
        if is_member {
            self.members.insert(element());
        }
        if !below.is_empty() {
            self.children.entry(element()).or_default().extend(below);
        }
    }

    /// Whether the `FieldsV1` tree certainly has none of this set's paths. Keys of list items aren't compared, because
    /// their text isn't canonical.
    pub(super) fn is_apart_from(&self, fields: &Value) -> bool {
        let Some(fields) = fields.as_object() else {
            return false;
        };
        fields.iter().filter(|(key, _)| *key != ".").all(|(key, below)| {
            let Some(name) = key.strip_prefix("f:") else {
                return self.is_empty();
            };
            let element = PathElement::Field(name.to_owned());
            let is_member = below
                .as_object()
                .is_none_or(|map| map.is_empty() || map.contains_key("."));
            !(is_member && self.members.contains(&element))
                && self
                    .children
                    .get(&element)
                    .is_none_or(|set| set.is_apart_from(below))
        })
    }

    pub fn intersection(&self, other: &Self) -> Self {
        let children = self.children.iter().filter_map(|(element, set)| {
            let common = set.intersection(other.children.get(element)?);
            (!common.is_empty()).then(|| (element.clone(), common))
        });
        Self {
            members: self.members.intersection(&other.members).cloned().collect(),
            children: children.collect(),
        }
    }

    /// Removes the paths in `other`. Their descendants are kept.
    pub fn subtract(&mut self, other: &Self) {
        self.members.retain(|element| !other.members.contains(element));
        self.children.retain(|element, set| {
            if let Some(taken) = other.children.get(element) {
                set.subtract(taken);
            }
            !set.is_empty()
        });
    }

    /// Returns the set without the paths in `other`. Their descendants are kept.
    pub fn difference(mut self, other: &Self) -> Self {
        self.subtract(other);
        self
    }

    /// Returns the set without the paths in `other` and without their descendants.
    pub fn recursive_difference(mut self, other: &Self) -> Self {
        self.members.retain(|element| !other.members.contains(element));
        self.children.retain(|element, set| {
            if let Some(taken) = other.children.get(element) {
                *set = std::mem::take(set).recursive_difference(taken);
            }
            !other.members.contains(element) && !set.is_empty()
        });
        self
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
