//! Determines from a schema which values are merged, which are atomic, and which keys identify list items.
//!
//! Follows `structured-merge-diff/v6/typed/helpers.go`.

use std::borrow::Cow;
use std::collections::BTreeMap;

use apiserver_objects_core::field_validation::is_declared_atomic;
use apiserver_objects_core::zero_values;
use jsontree::{Map, Value};
use kubeschema::{ListKind, Name, Scalar, Schema, Shape};

use super::field_set::{FieldSet, PathElement};

/// The type of a value for server-side apply.
#[derive(Clone, Copy)]
pub(super) enum Node<'s> {
    Typed(Schema<'s>),
    /// There is no schema: maps are merged, and lists and scalars are atomic.
    Deduced,
    /// The value is replaced as a whole.
    Atomic,
}

/// How a value is merged: as a leaf, by map key, or by list item.
pub(super) enum Atom<'s> {
    Leaf,
    Map(Node<'s>),
    List(ListRule<'s>),
}

/// A list whose items are identified by keys.
#[derive(Clone, Copy)]
pub(super) struct ListRule<'s> {
    pub item: Node<'s>,
    /// The fields that identify an item; empty for a set of scalars.
    pub keys: &'s [Name],
}

impl<'s> Node<'s> {
    pub(super) fn new(schema: Option<Schema<'s>>) -> Self {
        schema.map_or(Node::Deduced, Node::Typed)
    }

    /// Determines how `value` is merged. A value that doesn't have the declared type is a leaf.
    pub(super) fn atom(self, value: &Value) -> Atom<'s> {
        match (self, value) {
            (Node::Deduced, Value::Object(_)) => Atom::Map(self),
            (Node::Typed(schema), value) => match (schema.shape(), value) {
                (Shape::Object(object), Value::Object(_) | Value::Null) if !object.atomic => Atom::Map(self),
                (Shape::Map { atomic: false, .. }, Value::Object(_) | Value::Null) => Atom::Map(self),
                (Shape::Any(_), value) => any(schema).atom(value),
                (Shape::List { item, kind, keys }, Value::Array(_) | Value::Null)
                    if kind != ListKind::Atomic =>
                {
                    Atom::List(ListRule {
                        item: Node::Typed(item),
                        keys: if kind == ListKind::Map { keys } else { &[] },
                    })
                }
                _ => Atom::Leaf,
            },
            _ => Atom::Leaf,
        }
    }

    pub(super) fn field(self, name: &str) -> Node<'s> {
        match self {
            Node::Typed(schema) => match schema.shape() {
                Shape::Any(_) => any(schema).field(name),
                _ => schema.field(name).map_or(Node::Deduced, Node::Typed),
            },
            other => other,
        }
    }

    pub(super) fn item(self) -> Node<'s> {
        match self {
            Node::Typed(schema) => schema.item().map_or(Node::Deduced, Node::Typed),
            other => other,
        }
    }

    /// Whether the schema makes this a list, map or struct that is owned as a whole.
    pub(super) fn is_atomic(self) -> bool {
        let Node::Typed(schema) = self else {
            return matches!(self, Node::Atomic);
        };
        match schema.shape() {
            Shape::Any(_) => any(schema).is_atomic(),
            _ => is_declared_atomic(schema),
        }
    }

    /// Whether the schema declares the struct field `name`, as opposed to an arbitrary map key.
    pub(super) fn declares(self, name: &str) -> bool {
        match self {
            Node::Typed(schema) => schema.object().is_some_and(|object| object.field(name).is_some()),
            _ => false,
        }
    }
}

/// Free-form values are atomic in built-in kinds, such as the `data` of a ControllerRevision.
fn any(schema: Schema<'_>) -> Node<'static> {
    if std::ptr::eq(schema.table(), kubeschema::builtin()) {
        Node::Atomic
    } else {
        Node::Deduced
    }
}

/// The reason why an item of a set or a keyed list can't be identified.
#[derive(Debug, thiserror::Error)]
pub(super) enum InvalidItem {
    #[error("associative list without keys has an element that's a map type")]
    MapInSet,
    #[error("not supported: associative list with lists as elements")]
    ListInSet,
    #[error("associative list without keys has an element that's an explicit null")]
    NullInSet,
    #[error("associative list with keys may not have {0}")]
    NotAMap(&'static str),
    #[error(
        "associative list with keys has an element that omits all key fields {0:?} (and doesn't have default \
         values for any key fields)"
    )]
    NoKeys(Vec<Name>),
}

/// A configuration doesn't match its schema. The message is upstream's, and begins with the field's path.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct SchemaMismatch(String);

impl SchemaMismatch {
    /// Puts `element` before the path.
    fn below(self, element: &PathElement) -> Self {
        Self(format!("{element}{}", self.0))
    }
}

type Items<'v> = BTreeMap<PathElement, [Vec<&'v Value>; 2]>;

impl ListRule<'_> {
    /// Groups the items of two lists by their path elements. Also returns whether an item has none.
    pub(super) fn by_element(self, lists: [Option<&Value>; 2]) -> (Items<'_>, bool) {
        let mut items = Items::new();
        let mut has_item_without_key = false;
        for (side, list) in lists.into_iter().enumerate() {
            for item in list.and_then(Value::as_array).into_iter().flatten() {
                match self.element(item) {
                    Ok(element) => items.entry(element).or_default()[side].push(item),
                    Err(_) => has_item_without_key = true,
                }
            }
        }
        (items, has_item_without_key)
    }

    /// Returns the path element that identifies a list item.
    pub(super) fn element(&self, item: &Value) -> Result<PathElement, InvalidItem> {
        if self.keys.is_empty() {
            return match item {
                Value::Object(_) => Err(InvalidItem::MapInSet),
                Value::Array(_) => Err(InvalidItem::ListInSet),
                Value::Null => Err(InvalidItem::NullInSet),
                scalar => Ok(PathElement::value(scalar)),
            };
        }
        let Value::Object(map) = item else {
            let what = if item.is_null() {
                "a null element"
            } else {
                "non-map elements"
            };
            return Err(InvalidItem::NotAMap(what));
        };
        let mut found: Vec<(&str, Cow<'_, Value>)> = Vec::with_capacity(self.keys.len());
        for key in self.keys {
            let given = map.get(key).map(Cow::Borrowed);
            if let Some(value) = given.or_else(|| self.key_default(key).map(Cow::Owned)) {
                found.push((key.as_ref(), value));
            }
        }
        if found.is_empty() {
            return Err(InvalidItem::NoKeys(self.keys.to_vec()));
        }
        found.sort_by_key(|(key, _)| *key);
        found.dedup_by_key(|(key, _)| *key);
        Ok(PathElement::key(
            found.iter().map(|(key, value)| (*key, &**value)),
        ))
    }

    /// Returns the key of an item that omits it: the field's default, or the zero value that Go writes.
    fn key_default(&self, key: &str) -> Option<Value> {
        let Node::Typed(schema) = self.item else {
            return None;
        };
        let (field, schema) = schema.object()?.field(key)?;
        let zero = || zero_values::written_if_absent(field, schema).filter(|zero| !zero.is_null());
        field.default.clone().or_else(zero)
    }
}

/// Returns the set of all field paths in a value (`TypedValue.ToFieldSet`).
pub(super) fn to_field_set(value: &Value, node: Node<'_>) -> FieldSet {
    let mut set = FieldSet::default();
    match (node.atom(value), value) {
        (Atom::Map(node), Value::Object(map)) => {
            for (key, below) in map {
                let is_empty = below.is_null() || below.as_object().is_some_and(Map::is_empty);
                let field = node.field(key);
                let is_member = is_empty || matches!(field.atom(below), Atom::Leaf) || !node.declares(key);
                set.attach(|| PathElement::field(key), is_member, to_field_set(below, field));
            }
        }
        (Atom::List(rule), _) => {
            for (element, [items, _]) in rule.by_element([Some(value), None]).0 {
                // For duplicate items, record only the item itself, because the paths below it are ambiguous.
                let below = match items[..] {
                    [only] => to_field_set(only, rule.item),
                    _ => FieldSet::default(),
                };
                set.attach(|| element, true, below);
            }
        }
        _ => {}
    }
    set
}

/// Checks a configuration for unknown fields, wrong types and duplicate list items, as `ObjectToTyped` does.
pub(super) fn check(value: &Value, schema: Schema<'_>) -> Result<(), SchemaMismatch> {
    let refuse = |why: String| Err(SchemaMismatch(format!(": {why}")));
    let wrong = |expected: &str| refuse(format!("expected {expected}, got {}", go_value(value)));
    match (schema.shape(), value) {
        (_, Value::Null) | (Shape::Any(_), _) => Ok(()),
        (Shape::Object(object), Value::Object(map)) => map.iter().try_for_each(|(key, below)| {
            let checked = match object.field(key) {
                Some((_, schema)) => check(below, schema),
                None if object.def.preserve_unknown => Ok(()),
                None => refuse("field not declared in schema".to_owned()),
            };
            checked.map_err(|mismatch| mismatch.below(&PathElement::field(key)))
        }),
        (Shape::Map { value: inner, .. }, Value::Object(map)) => map.iter().try_for_each(|(key, below)| {
            check(below, inner).map_err(|mismatch| mismatch.below(&PathElement::field(key)))
        }),
        (
            Shape::List {
                item,
                kind: ListKind::Atomic,
                ..
            },
            Value::Array(list),
        ) => (0..).zip(list).try_for_each(|(index, below)| {
            check(below, item).map_err(|mismatch| mismatch.below(&PathElement::index(index)))
        }),
        (Shape::List { item, kind, keys }, Value::Array(list)) => {
            let rule = ListRule {
                item: Node::Typed(item),
                keys: if kind == ListKind::Map { keys } else { &[] },
            };
            let mut seen = std::collections::BTreeSet::new();
            for (index, below) in list.iter().enumerate() {
                let element = match rule.element(below) {
                    Ok(element) if seen.contains(&element) => {
                        return refuse(format!("duplicate entries for key {element}"));
                    }
                    Ok(element) => element,
                    Err(why) => return refuse(format!("element {index}: {why}")),
                };
                check(below, item).map_err(|mismatch| mismatch.below(&element))?;
                seen.insert(element);
            }
            Ok(())
        }
        (Shape::Scalar(scalar), value) if matches_scalar(scalar, value) => Ok(()),
        (Shape::Scalar(scalar), _) => match scalar {
            Scalar::Bool => wrong("boolean"),
            Scalar::Int32 | Scalar::Int64 | Scalar::Double => wrong("numeric (int or float)"),
            Scalar::Quantity | Scalar::IntOrString => wrong("string or number"),
            _ => wrong("string"),
        },
        (Shape::List { .. }, _) => wrong("list"),
        _ => wrong("map"),
    }
}

fn matches_scalar(scalar: Scalar, value: &Value) -> bool {
    match scalar {
        Scalar::Bool => value.is_boolean(),
        Scalar::Int32 | Scalar::Int64 | Scalar::Double => value.is_number(),
        Scalar::Quantity | Scalar::IntOrString => value.is_string() || value.is_number(),
        _ => value.is_string(),
    }
}

fn go_value(value: &Value) -> String {
    match value {
        Value::String(_) => "string".to_owned(),
        other => format!("&{{{other}}}"),
    }
}
