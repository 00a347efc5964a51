//! Compares two objects and returns the changed fields as sets of paths.
//!
//! Follows `structured-merge-diff/v6/typed/compare.go`.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::field_set::{FieldSet, PathElement};
use super::typed::{Atom, ListRule, Node};

/// The fields that were removed, modified and added between two objects.
#[derive(Debug, Default, Clone, PartialEq)]
pub(super) struct Comparison {
    pub removed: FieldSet,
    pub modified: FieldSet,
    pub added: FieldSet,
    /// Whether either object has a list item that can't be identified. Such items aren't compared.
    pub has_item_without_key: bool,
}

impl Comparison {
    /// Excludes `fields` and everything below them from the comparison.
    pub(super) fn without(self, fields: &FieldSet) -> Self {
        Self {
            removed: self.removed.recursive_difference(fields),
            modified: self.modified.recursive_difference(fields),
            added: self.added.recursive_difference(fields),
            ..self
        }
    }
}

pub(super) fn compare(old: &Value, new: &Value, node: Node<'_>) -> Comparison {
    let mut out = Comparison::default();
    visit(Some(old), Some(new), node, &mut Vec::new(), &mut out);
    out
}

fn visit(
    old: Option<&Value>,
    new: Option<&Value>,
    node: Node<'_>,
    path: &mut Vec<PathElement>,
    out: &mut Comparison,
) {
    let whole = match (old, new) {
        (None, None) => return,
        (Some(one), None) | (None, Some(one)) => node.atom(one),
        (Some(old), Some(new)) => match (node.atom(old), node.atom(new)) {
            // A `null` takes the form of the other value.
            (atom, Atom::Leaf) if new.is_null() => atom,
            (Atom::Map(node), Atom::Leaf) => {
                visit_map(Some(old), None, node, path, out);
                Atom::Leaf
            }
            (_, atom) => atom,
        },
    };
    let has_content = !old.into_iter().chain(new).all(crate::tree::is_empty);
    match whole {
        Atom::Map(node) if has_content => visit_map(old, new, node, path, out),
        Atom::List(rule) if has_content => visit_list(old, new, rule, path, out),
        _ => {
            match (old, new) {
                (None, _) => out.added.insert(path),
                (_, None) => out.removed.insert(path),
                (Some(old), Some(new)) if old != new => out.modified.insert(path),
                _ => {}
            }
            return;
        }
    }
    if old.is_none() {
        out.added.insert(path);
    } else if new.is_none() {
        out.removed.insert(path);
    }
}

fn visit_map(
    old: Option<&Value>,
    new: Option<&Value>,
    node: Node<'_>,
    path: &mut Vec<PathElement>,
    out: &mut Comparison,
) {
    let old = old.and_then(Value::as_object);
    let new = new.and_then(Value::as_object);
    let keys: BTreeSet<&String> = old.into_iter().chain(new).flat_map(|map| map.keys()).collect();
    for key in keys {
        path.push(PathElement::Field(key.clone()));
        let (old, new) = (old.and_then(|m| m.get(key)), new.and_then(|m| m.get(key)));
        visit(old, new, node.field(key), path, out);
        path.pop();
    }
}

fn visit_list(
    old: Option<&Value>,
    new: Option<&Value>,
    rule: ListRule<'_>,
    path: &mut Vec<PathElement>,
    out: &mut Comparison,
) {
    let (old, new) = (by_element(old, rule, out), by_element(new, rule, out));
    let elements: BTreeSet<&PathElement> = old.keys().chain(new.keys()).collect();
    for element in elements {
        let none = Vec::new();
        let (left, right) = (
            old.get(element).unwrap_or(&none),
            new.get(element).unwrap_or(&none),
        );
        path.push(element.clone());
        match (left.as_slice(), right.as_slice()) {
            ([], [new]) => visit(None, Some(new), rule.item, path, out),
            ([old], []) => visit(Some(old), None, rule.item, path, out),
            ([old], [new]) => visit(Some(old), Some(new), rule.item, path, out),
            // List items with the same key are compared as a group, because they can't be distinguished.
            ([_, _, ..], [_, _, ..]) if left != right => out.modified.insert(path),
            ([_, _, ..], [_, _, ..]) => {}
            ([_, _, ..], rest) => {
                if let Some(new) = rest.first() {
                    visit(None, Some(new), rule.item, path, out);
                }
                out.removed.insert(path);
            }
            (rest, _) => {
                if let Some(old) = rest.first() {
                    visit(Some(old), None, rule.item, path, out);
                }
                out.added.insert(path);
            }
        }
        path.pop();
    }
}

fn by_element<'v>(
    list: Option<&'v Value>,
    rule: ListRule<'_>,
    comparison: &mut Comparison,
) -> BTreeMap<PathElement, Vec<&'v Value>> {
    let mut out: BTreeMap<PathElement, Vec<&Value>> = BTreeMap::new();
    for item in list.and_then(Value::as_array).into_iter().flatten() {
        match rule.element(item) {
            Ok(element) => out.entry(element).or_default().push(item),
            Err(_) => comparison.has_item_without_key = true,
        }
    }
    out
}
