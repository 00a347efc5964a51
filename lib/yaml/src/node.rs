//! The tree of a document. An alias shares the memory of its anchor.

use crate::{Error, Scalar};
use serde_json::Value;
use std::collections::BTreeSet;
use std::rc::Rc;

/// The first document of a text.
pub struct Document {
    pub root: Node,
    /// The duplicate keys, each printed like `line 3: key "a" already set in map`.
    /// A key that overrides one from a `<<` merge isn't a duplicate.
    pub repeated_keys: Vec<Error>,
    /// The line at which further content follows the first document. Empty documents don't count.
    pub unread_line: Option<usize>,
}

/// A value in a document. Prefer deserializing into a struct.
/// Use a `Node` when the keys and types are only known at run time, for example from a table of flags.
#[derive(Clone)]
pub struct Node {
    /// The line on which the value starts, counted from 1.
    pub line: usize,
    pub content: Content,
}

#[derive(Clone)]
pub enum Content {
    Scalar(Scalar),
    List(Rc<[Node]>),
    Map(Map),
}

/// The entries of a map, including merged and duplicate ones. A later entry overrides an earlier one.
#[derive(Clone)]
pub struct Map(pub(crate) Rc<[(Scalar, Node)]>);

impl Node {
    pub fn as_scalar(&self) -> Option<&Scalar> {
        match &self.content {
            Content::Scalar(scalar) => Some(scalar),
            _ => None,
        }
    }

    pub fn is_null(&self) -> bool {
        self.as_scalar().is_some_and(Scalar::is_null)
    }

    /// Returns a map's entries, with each key as it is written. A repeated key has its last value.
    /// Null is an empty map.
    ///
    /// # Errors
    /// When this isn't a map. The error reports `path` as its location.
    pub fn entries(&self, path: &str) -> Result<Vec<(&str, &Self)>, Error> {
        match &self.content {
            Content::Map(Map(all)) => {
                let mut seen = BTreeSet::new();
                let last_first = all.iter().rev().map(|(key, value)| (key.text(), value));
                let mut entries: Vec<_> = last_first.filter(|(key, _)| seen.insert(*key)).collect();
                entries.reverse();
                Ok(entries)
            }
            _ if self.is_null() => Ok(Vec::new()),
            _ => Err(self.mismatch(path, "a map")),
        }
    }

    /// Returns the value at a path such as `rules[0].users`. If it is missing, returns its nearest parent.
    pub fn nearest(&self, path: &str) -> &Self {
        let mut node = self;
        for step in path.split(['.', '[', ']']).filter(|step| !step.is_empty()) {
            let child = match &node.content {
                Content::Scalar(_) => None,
                Content::List(items) => step.parse::<usize>().ok().and_then(|index| items.get(index)),
                Content::Map(Map(all)) => all
                    .iter()
                    .rfind(|(key, _)| key.text() == step)
                    .map(|(_, value)| value),
            };
            let Some(child) = child else { break };
            node = child;
        }
        node
    }

    /// Returns a copy without the fields that are null, or an empty list or map.
    /// Go can't tell them from absent ones.
    #[must_use]
    pub fn without_empty(&self) -> Self {
        let content = match &self.content {
            Content::Scalar(_) => return self.clone(),
            Content::List(items) => Content::List(items.iter().map(Self::without_empty).collect()),
            Content::Map(Map(all)) => {
                let mut seen = BTreeSet::new();
                let last_first = all.iter().rev().filter(|&(key, _)| seen.insert(key.text()));
                let mut kept: Vec<_> = last_first
                    .map(|(key, value)| (key.clone(), value.without_empty()))
                    .collect();
                kept.retain(|(_, value)| !value.is_empty());
                kept.reverse();
                Content::Map(Map(kept.into()))
            }
        };
        Self {
            line: self.line,
            content,
        }
    }

    fn is_empty(&self) -> bool {
        match &self.content {
            Content::Scalar(scalar) => scalar.is_null(),
            Content::List(items) => items.is_empty(),
            Content::Map(Map(all)) => all.is_empty(),
        }
    }

    /// The error for a value at `path` that isn't of the `expected` type.
    pub fn mismatch(&self, path: &str, expected: &str) -> Error {
        let found = match &self.content {
            Content::Scalar(scalar) => scalar.type_name(),
            Content::List(_) => "a list",
            Content::Map(_) => "a map",
        };
        Error::mismatch(expected, found).at(self.line, path)
    }

    /// Converts the node to JSON, like upstream's `YAMLToJSON`.
    ///
    /// # Errors
    /// When a key is null or a number isn't finite.
    pub fn to_json(&self) -> Result<Value, Error> {
        match &self.content {
            Content::Scalar(scalar) => scalar.to_json().map_err(|error| error.at(self.line, "")),
            Content::List(items) => items.iter().map(Self::to_json).collect(),
            Content::Map(Map(entries)) => {
                let mut object = serde_json::Map::new();
                for (key, value) in entries.iter() {
                    if key.is_null() {
                        return Err(Error::new("a key is null").at(value.line, ""));
                    }
                    object.insert(key.to_key(), value.to_json()?);
                }
                Ok(object.into())
            }
        }
    }
}
