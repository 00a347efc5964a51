//! Removes the paths of a set from an object.
//!
//! A list or map that becomes empty stays, unless its own path is in the set. Follows
//! `structured-merge-diff/v6/typed/remove.go`.

use jsontree::{Map, Value};

use super::field_set::{FieldSet, PathElement};
use super::typed::{Atom, Node};

/// Returns `value` without the paths in `to_remove`.
pub(super) fn remove(value: &Value, to_remove: &FieldSet, node: Node<'_>) -> Value {
    let left_of = |child: &Value, element: &PathElement, node: Node<'_>| {
        (!to_remove.has_member(element)).then(|| match to_remove.below(element) {
            Some(set) => remove(child, &set, node),
            None => child.clone(),
        })
    };
    match (node.atom(value), value) {
        (Atom::Map(node), Value::Object(map)) => {
            let left = map.iter().filter_map(|(key, child)| {
                let left = left_of(child, &PathElement::field(key), node.field(key))?;
                Some((key.clone(), left))
            });
            Value::Object(left.collect())
        }
        (Atom::List(rule), Value::Array(list)) => {
            let left = list.iter().filter_map(|item| match rule.element(item) {
                Ok(element) => left_of(item, &element, rule.item),
                Err(_) => Some(item.clone()),
            });
            Value::Array(left.collect())
        }
        (Atom::Leaf, Value::Object(_)) => Value::Object(Map::new()),
        (Atom::Leaf, Value::Array(_)) => Value::Array(Vec::new()),
        (_, value) => value.clone(),
    }
}
