//! Removes the paths of a set from an object.
//!
//! A list or map that becomes empty is removed too. Follows `structured-merge-diff/v6/typed/remove.go`.

use serde_json::Value;

use super::field_set::{FieldSet, PathElement};
use super::typed::{Atom, Node};

/// Returns `value` without the paths in `to_remove`, or `None` if nothing is left.
pub(super) fn remove(value: &Value, to_remove: &FieldSet, node: Node<'_>) -> Option<Value> {
    match (node.atom(value), value) {
        (Atom::Map(node), Value::Object(map)) => {
            let mut left = serde_json::Map::new();
            for (key, below) in map {
                let element = PathElement::Field(key.clone());
                if to_remove.has_member(&element) {
                    continue;
                }
                let kept = match to_remove.below(&element) {
                    Some(set) => remove(below, set, node.field(key)),
                    None => Some(below.clone()),
                };
                if let Some(kept) = kept {
                    left.insert(key.clone(), kept);
                }
            }
            (!left.is_empty()).then_some(Value::Object(left))
        }
        (Atom::List(rule), Value::Array(list)) => {
            let mut left = Vec::new();
            for item in list {
                let Ok(element) = rule.element(item) else {
                    left.push(item.clone());
                    continue;
                };
                if to_remove.has_member(&element) {
                    continue;
                }
                match to_remove.below(&element) {
                    Some(set) => left.extend(remove(item, set, rule.item)),
                    None => left.push(item.clone()),
                }
            }
            (!left.is_empty()).then_some(Value::Array(left))
        }
        (Atom::Leaf, Value::Object(_) | Value::Array(_)) => None,
        (_, value) => Some(value.clone()),
    }
}
