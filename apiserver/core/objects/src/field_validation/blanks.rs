//! The empty values of a request that have an owner, although they aren't stored.
//!
//! Upstream compares the decoded request with the stored object. There, `[]` differs from absent if the field
//! has no `omitempty`, or lies within an atomic value, which `structured-merge-diff/v6/value` compares with
//! `reflect.DeepEqual`. A pointer to the zero time differs from absent too.

use std::collections::BTreeMap;

use jsontree::{Map, Value};
use kubeschema::{Field, ListKind, Presence, Scalar, Schema, Shape};

const ZERO_TIME: &str = "0001-01-01T00:00:00";

/// The empty lists, empty maps and zero times that normalization drops from a built-in object.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Blanks {
    /// The fields of this struct that are blank, with the value that Go writes for each.
    fields: Map,
    /// The blanks further down, by field name, map key or list index.
    below: BTreeMap<String, Blanks>,
    clears_owners: bool,
}

impl Blanks {
    /// Finds the blanks of an object that hasn't been normalized. What it shares with `old` has none.
    pub fn new(object: &Value, old: &Value, schema: Option<Schema<'_>>) -> Self {
        let Some(schema) = schema.filter(|schema| is_built_in(*schema)) else {
            return Self::default();
        };
        let owners = object["metadata"]["managedFields"].as_array();
        Self {
            clears_owners: owners.is_some_and(Vec::is_empty),
            ..Self::find(object, old, schema, false)
        }
    }

    /// Whether the request has `managedFields: []`, which clears them.
    pub fn clears_owners(&self) -> bool {
        self.clears_owners
    }

    /// Whether the field is blank, or has a blank below it.
    #[inline]
    pub fn concern(&self, field: &str) -> bool {
        self.fields.contains_key(field) || self.below.contains_key(field)
    }

    /// Puts the blanks back, unless a default has taken their place.
    pub fn restore(&self, value: &mut Value) {
        if let Value::Object(map) = value {
            for (name, blank) in &self.fields {
                if map.get(name).is_none_or(Value::is_null) {
                    map.insert(name.clone(), blank.clone());
                }
            }
        }
        for (key, blanks) in &self.below {
            let below = match value {
                Value::Array(list) => key.parse().ok().and_then(|index: usize| list.get_mut(index)),
                _ => value.get_mut(key),
            };
            if let Some(below) = below {
                blanks.restore(below);
            }
        }
    }

    fn find(value: &Value, old: &Value, schema: Schema<'_>, in_atomic: bool) -> Self {
        let in_atomic = in_atomic || is_declared_atomic(schema);
        let mut found = Self::default();
        match (schema.shape(), value) {
            _ if value.shares(old) => {}
            (Shape::Object(object), Value::Object(map)) => {
                for (name, below) in map.iter().filter(|(_, below)| may_have_blanks(below)) {
                    let Some((field, schema)) = object.field(name) else {
                        continue;
                    };
                    match blank(below, field, schema, in_atomic) {
                        Some(blank) => drop(found.fields.insert(name.clone(), blank)),
                        None => found.add(name, Self::find(below, &old[name], schema, in_atomic)),
                    }
                }
            }
            (Shape::List { item, .. }, Value::Array(list)) => {
                for (index, below) in list.iter().enumerate().filter(|(_, below)| below.is_object()) {
                    found.add(index, Self::find(below, &old[index], item, in_atomic));
                }
            }
            (Shape::Map { value, .. }, Value::Object(map)) => {
                for (key, below) in map.iter().filter(|(_, below)| below.is_object()) {
                    found.add(key, Self::find(below, &old[key], value, in_atomic));
                }
            }
            _ => {}
        }
        found
    }

    fn add(&mut self, key: impl std::fmt::Display, below: Self) {
        if !below.fields.is_empty() || !below.below.is_empty() {
            self.below.insert(key.to_string(), below);
        }
    }
}

#[inline]
pub fn is_built_in(schema: Schema<'_>) -> bool {
    std::ptr::eq(schema.table(), kubeschema::builtin())
}

/// Whether the schema declares a struct, map or list that is owned as a whole.
#[inline]
pub fn is_declared_atomic(schema: Schema<'_>) -> bool {
    match schema.shape() {
        Shape::Object(object) => object.atomic,
        Shape::Map { atomic, .. } => atomic,
        Shape::List { kind, .. } => kind == ListKind::Atomic,
        Shape::Any(_) | Shape::Scalar(_) => false,
    }
}

fn may_have_blanks(value: &Value) -> bool {
    value.is_object() || value.is_array() || value.as_str().is_some_and(is_zero_time)
}

fn is_zero_time(text: &str) -> bool {
    matches!(text.strip_prefix(ZERO_TIME), Some("Z" | ".000000Z"))
}

/// Returns what Go writes for the field, if `value` is blank.
fn blank(value: &Value, field: &Field, schema: Schema<'_>, in_atomic: bool) -> Option<Value> {
    let is_always_written = field.presence == Presence::Always;
    match (schema.shape(), value) {
        (Shape::List { .. }, Value::Array(_)) | (Shape::Map { .. }, Value::Object(_)) => {
            (crate::tree::is_empty(value) && (in_atomic || is_always_written)).then(|| value.clone())
        }
        // `creationTimestamp` is the only time that is omitted without being a pointer.
        (Shape::Scalar(Scalar::Time | Scalar::MicroTime), Value::String(_)) => {
            (!is_always_written && field.json != "creationTimestamp").then_some(Value::Null)
        }
        _ => None,
    }
}
