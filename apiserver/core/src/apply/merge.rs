//! Merges a configuration into an object.
//!
//! Maps are merged by key and associative lists by item; otherwise the configuration wins. Merged lists
//! follow the configuration's order, and items that only the object has stay next to their neighbours.
//!
//! Follows `structured-merge-diff/v6/typed/merge.go`.

use std::collections::{BTreeMap, BTreeSet};

use jsontree::{Map, Value};

use super::field_set::PathElement;
use super::typed::{Atom, ListRule, Node};

pub(super) fn merge(old: Option<&Value>, new: Option<&Value>, node: Node<'_>) -> Option<Value> {
    let (old_value, new_value) = match (old, new) {
        (Some(old), Some(new)) => (old, new),
        (Some(one), None) | (None, Some(one)) => return Some(one.clone()),
        (None, None) => return None,
    };
    match (node.atom(old_value), node.atom(new_value)) {
        // A `null` takes the form of the old value, even without a schema.
        (Atom::Map(_), Atom::Map(node)) | (Atom::Map(node), Atom::Leaf)
            if new_value.is_object() || new_value.is_null() =>
        {
            let empty = Map::new();
            let old_map = old_value.as_object().unwrap_or(&empty);
            let new_map = new_value.as_object().unwrap_or(&empty);
            if old_map.is_empty() && new_map.is_empty() {
                return Some(new_value.clone());
            }
            // What doesn't change stays shared with the old value, so that later steps skip it.
            let mut merged = old_map.clone();
            for (key, wanted) in new_map {
                let before = old_map.get(key);
                if before == Some(wanted) && !wanted.is_object() && !wanted.is_array() {
                    continue;
                }
                let after = merge(before, Some(wanted), node.field(key))?;
                if before != Some(&after) {
                    merged.insert(key.clone(), after);
                }
            }
            Some(Value::Object(merged))
        }
        (Atom::List(_), Atom::List(rule)) => {
            let old_list = old_value.as_array().map(Vec::as_slice).unwrap_or_default();
            let new_list = new_value.as_array().map(Vec::as_slice).unwrap_or_default();
            if old_list.is_empty() && new_list.is_empty() {
                return Some(new_value.clone());
            }
            Some(Value::Array(merge_lists(old_list, new_list, rule)))
        }
        _ => Some(new_value.clone()),
    }
}

/// Pairs each list item with its path element, skipping items that have no valid key.
fn indexed<'v>(list: &'v [Value], rule: ListRule<'_>) -> Vec<(PathElement, &'v Value)> {
    list.iter()
        .filter_map(|item| Some((rule.element(item).ok()?, item)))
        .collect()
}

fn merge_lists(old: &[Value], new: &[Value], rule: ListRule<'_>) -> Vec<Value> {
    let left = indexed(old, rule);
    let right = indexed(new, rule);
    // The usual case. A configuration has no duplicates.
    if left
        .iter()
        .map(|(element, _)| element)
        .eq(right.iter().map(|(element, _)| element))
    {
        let pairs = left.iter().zip(&right);
        return pairs
            .filter_map(|((_, old), (_, new))| merge(Some(old), Some(new), rule.item))
            .collect();
    }
    let mut in_old: BTreeMap<&PathElement, Option<&Value>> = BTreeMap::new();
    for (element, item) in &left {
        // Duplicate items can't be merged, so the configuration's item replaces all of them.
        in_old
            .entry(element)
            .and_modify(|slot| *slot = None)
            .or_insert(Some(item));
    }
    let in_new: BTreeSet<&PathElement> = right.iter().map(|(element, _)| element).collect();
    let mut shared = right
        .iter()
        .map(|(element, _)| element)
        .filter(|e| in_old.contains_key(e));
    let mut next_shared = shared.next();
    let mut done: BTreeSet<&PathElement> = BTreeSet::new();
    let mut out = Vec::with_capacity(left.len().max(right.len()));
    let take_right = |out: &mut Vec<Value>, element: &PathElement, item: &Value| {
        let counterpart = in_old.get(element).copied().flatten();
        out.extend(merge(counterpart, Some(item), rule.item));
    };
    let mut l = 0;
    let mut r = 0;
    while l < left.len() || r < right.len() {
        if let (Some((old_element, _)), Some((new_element, new_item))) = (left.get(l), right.get(r)) {
            if old_element == new_element {
                done.insert(new_element);
                take_right(&mut out, new_element, new_item);
                l += 1;
                r += 1;
                next_shared = shared.next();
                continue;
            }
            if in_new.contains(old_element) && next_shared.is_some_and(|next| next != old_element) {
                // Skip this item for now: it is emitted later, in the configuration's order.
                l += 1;
                continue;
            }
        }
        if let Some((element, item)) = left.get(l) {
            if !in_new.contains(element) {
                out.push((*item).clone());
                l += 1;
                continue;
            }
            if done.contains(element) {
                l += 1;
            }
        }
        if let Some((element, item)) = right.get(r) {
            done.insert(element);
            take_right(&mut out, element, item);
            r += 1;
            if next_shared == Some(element) {
                next_shared = shared.next();
            }
        }
    }
    out
}
