//! Compares two objects and returns the changed fields as sets of paths.
//!
//! Follows `structured-merge-diff/v6/typed/compare.go`.

use apiserver_objects_core::tree;
use jsontree::Value;

use super::field_set::{FieldSet, PathElement};
use super::typed::{Atom, ListRule, Node};

/// The fields that were removed, modified and added between two objects.
#[derive(Debug, Default, Clone)]
pub(super) struct Comparison {
    pub removed: FieldSet,
    pub modified: FieldSet,
    pub added: FieldSet,
    /// Whether a changed list has an item that can't be identified. Such items aren't compared.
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
    visit(Some(old), Some(new), node).below
}

/// What has happened to one path.
#[derive(Clone, Copy, Default, PartialEq)]
enum Change {
    #[default]
    None,
    Added,
    Modified,
    Removed,
}

/// The changes at one path and below it.
#[derive(Default)]
struct Visited {
    change: Change,
    below: Comparison,
}

impl Comparison {
    fn attach(&mut self, element: impl Fn() -> PathElement, Visited { change, below }: Visited) {
        self.has_item_without_key |= below.has_item_without_key;
        self.added.attach(&element, change == Change::Added, below.added);
        self.modified
            .attach(&element, change == Change::Modified, below.modified);
        self.removed
            .attach(&element, change == Change::Removed, below.removed);
    }
}

fn visit(old: Option<&Value>, new: Option<&Value>, node: Node<'_>) -> Visited {
    let mut below = Comparison::default();
    if let (None, Some(new)) = (old, new)
        && let Some(added) = FieldSet::all_below(new, node, &mut below.has_item_without_key)
    {
        below.added = added;
        let change = Change::Added;
        return Visited { change, below };
    }
    let atom = match (old, new) {
        (None, None) => return Visited::default(),
        (Some(old), Some(new)) if old == new => return Visited::default(),
        (Some(one), None) | (None, Some(one)) => node.atom(one),
        (Some(old), Some(new)) => match (node.atom(old), node.atom(new)) {
            // A `null` takes the form of the other value.
            (atom, Atom::Leaf) if new.is_null() => atom,
            (Atom::Map(node), Atom::Leaf) => {
                visit_map(Some(old), None, node, &mut below);
                Atom::Leaf
            }
            (_, atom) => atom,
        },
    };
    let has_content = !old.into_iter().chain(new).all(tree::is_empty);
    let mut change = Change::None;
    match atom {
        Atom::Map(node) if has_content => visit_map(old, new, node, &mut below),
        Atom::List(rule) if has_content => visit_list(old, new, rule, &mut below),
        _ => change = Change::Modified,
    }
    if old.is_none() {
        change = Change::Added;
    } else if new.is_none() {
        change = Change::Removed;
    }
    Visited { change, below }
}

fn visit_map(old: Option<&Value>, new: Option<&Value>, node: Node<'_>, out: &mut Comparison) {
    let old = old.and_then(Value::as_object);
    let new = new.and_then(Value::as_object);
    let kept_or_removed = old.into_iter().flatten();
    let kept_or_removed =
        kept_or_removed.map(|(key, old)| (key, Some(old), new.and_then(|new| new.get(key))));
    let changed_or_removed = kept_or_removed.filter(|(_, old, new)| old != new);
    let added = new.into_iter().flatten();
    let added = added.filter(|(key, _)| old.is_none_or(|old| !old.contains_key(key)));
    for (key, old, new) in changed_or_removed.chain(added.map(|(key, new)| (key, None, Some(new)))) {
        // A scalar is a leaf whatever its field's type is.
        let is_scalar = |value: &Value| value.is_string() || value.is_number() || value.is_boolean();
        let visited = match (old, new) {
            (None, Some(new)) if is_scalar(new) || tree::is_empty(new) => whole(Change::Added),
            _ => visit(old, new, node.field(key)),
        };
        out.attach(|| PathElement::field(key), visited);
    }
}

fn visit_list(old: Option<&Value>, new: Option<&Value>, rule: ListRule<'_>, out: &mut Comparison) {
    let (items, has_item_without_key) = rule.by_element([old, new]);
    out.has_item_without_key |= has_item_without_key;
    for (element, [left, right]) in &items {
        let mut note = |visited| out.attach(|| element.clone(), visited);
        match (left.as_slice(), right.as_slice()) {
            ([] | [_], [] | [_]) => note(visit(left.first().copied(), right.first().copied(), rule.item)),
            // List items with the same key are compared as a group, because they can't be distinguished.
            ([_, _, ..], [_, _, ..]) if left != right => note(whole(Change::Modified)),
            ([_, _, ..], [_, _, ..]) => {}
            ([_, _, ..], rest) => {
                note(visit(None, rest.first().copied(), rule.item));
                note(whole(Change::Removed));
            }
            (rest, _) => {
                note(visit(rest.first().copied(), None, rule.item));
                note(whole(Change::Added));
            }
        }
    }
}

fn whole(change: Change) -> Visited {
    let below = Comparison::default();
    Visited { change, below }
}
