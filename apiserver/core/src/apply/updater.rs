//! Tracks field ownership: which fields a write acquires, releases and conflicts on.
//!
//! Follows `structured-merge-diff/v6/merge/update.go` and
//! `managedfields/internal/{managedfieldsupdater,stripmeta, conflict}.go`.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use apiserver_objects_core::status::{ApiError, Cause};
use jsontree::Value;
use kubeschema::Schema;

use super::compare::{Comparison, compare};
use super::field_set::{FieldSet, format_path};
use super::managed_fields::{ManagedFields, ManagerEntry, ManagerKey};
use super::merge::merge;
use super::remove::remove;
use super::typed::{Node, to_field_set};
use super::{Writer, describe_manager, filled};

/// Identity and bookkeeping fields, which have no manager.
const STRIPPED: [&[&str]; 12] = [
    &["apiVersion"],
    &["kind"],
    &["metadata"],
    &["metadata", "name"],
    &["metadata", "namespace"],
    &["metadata", "creationTimestamp"],
    &["metadata", "selfLink"],
    &["metadata", "uid"],
    &["metadata", "clusterName"],
    &["metadata", "generation"],
    &["metadata", "managedFields"],
    &["metadata", "resourceVersion"],
];

static STRIPPED_SET: LazyLock<FieldSet> = LazyLock::new(|| FieldSet::from_fields(&STRIPPED));

/// The conflicting fields of each manager.
pub(super) type Conflicts = BTreeMap<ManagerKey, FieldSet>;

/// Fields that other managers own and the apply would change.
pub(super) struct Conflicting(pub Conflicts);

pub(super) struct Outcome {
    pub object: Value,
    pub managed: ManagedFields,
}

/// An apply configuration, and the fields that it sets.
pub(super) struct Configuration<'a> {
    value: &'a Value,
    reset: FieldSet,
    set: FieldSet,
    /// The same without the fields that have no manager.
    pub owned: FieldSet,
}

impl<'a> Configuration<'a> {
    pub(super) fn new(value: &'a Value, node: Node<'_>, writer: &Writer<'_>) -> Self {
        let reset = FieldSet::from_fields(writer.reset);
        let set = to_field_set(value, node).recursive_difference(&reset);
        Self {
            value,
            reset,
            owned: set.clone().difference(&STRIPPED_SET),
            set,
        }
    }
}

/// Records an update: the writer becomes the owner of the fields that it changed, and other managers lose
/// them. `changes` must not include the writer's reset fields.
pub(super) fn update(changes: Comparison, managed: &mut ManagedFields, writer: &Writer<'_>) {
    take_over(managed, &changes, None);
    let taken = changes.modified.union(changes.added).difference(&STRIPPED_SET);
    if taken.is_empty() {
        return;
    }
    let key = ManagerKey::updater(writer);
    let before = managed
        .entries
        .remove(&key)
        .map(|owned| owned.set)
        .unwrap_or_default();
    managed.entries.insert(
        key,
        ManagerEntry {
            set: before.union(taken),
            api_version: writer.api_version.to_owned(),
            time: Some(writer.now.to_owned()),
        },
    );
}

/// Removes the added, modified and removed fields from the field set of every manager other than `except`.
fn take_over(managed: &mut ManagedFields, changes: &Comparison, except: Option<&ManagerKey>) {
    managed.entries.retain(|key, owned| {
        if Some(key) != except {
            for lost in [&changes.modified, &changes.added, &changes.removed] {
                owned.set.subtract(lost);
            }
        }
        !owned.set.is_empty()
    });
}

/// Merges a configuration and removes fields that are no longer applied.
/// Fails on conflicts unless `force` is set.
pub(super) fn apply(
    schema: Option<Schema<'_>>,
    live: &Value,
    config: &Configuration<'_>,
    managed: &ManagedFields,
    writer: &Writer<'_>,
    force: bool,
) -> Result<Outcome, Conflicting> {
    let node = Node::new(schema);
    let key = ManagerKey::applier(writer);
    let mut managed = managed.clone();
    let merged = merge(Some(live), Some(config.value), node).unwrap_or_else(|| live.clone());
    let previous = managed.entries.remove(&key);
    // Later steps skip a set that is shared with the live object.
    let same = previous.as_ref().filter(|last| last.set == config.owned);
    let gives_up_fields = |last: &&ManagerEntry| !last.set.clone().difference(&config.set).is_empty();
    let shrunk = previous
        .as_ref()
        .filter(|last| same.is_none() && gives_up_fields(last));
    managed.entries.insert(
        key.clone(),
        ManagerEntry {
            set: config.set.clone(),
            api_version: writer.api_version.to_owned(),
            time: previous.as_ref().and_then(|owned| owned.time.clone()),
        },
    );
    let object = match shrunk {
        Some(last) => prune(node, merged, &managed, &last.set),
        None => merged,
    };
    let [before, after] = filled(live, &object, schema);
    let changes = compare(&before, &after, node).without(&config.reset);
    let touched = changes.modified.clone().union(changes.added.clone());
    let conflicts: Conflicts = managed
        .entries
        .iter()
        .filter(|(other, _)| **other != key)
        .map(|(other, owned)| (other.clone(), owned.set.intersection(&touched)))
        .filter(|(_, set)| !set.is_empty())
        .collect();
    if !force && !conflicts.is_empty() {
        return Err(Conflicting(conflicts));
    }
    take_over(&mut managed, &changes, Some(&key));
    if let Some(owned) = managed.entries.get_mut(&key) {
        owned.set = same.map_or(&config.owned, |last| &last.set).clone();
        if owned.set.is_empty() {
            managed.entries.remove(&key);
        }
    }
    Ok(Outcome { object, managed })
}

/// Removes fields that the manager applied last time but not now, and that no other manager owns.
fn prune(node: Node<'_>, merged: Value, managed: &ManagedFields, last: &FieldSet) -> Value {
    let last = last.with_named_fields(node);
    let pruned = remove(&merged, &last, node);
    // Add back the fields that any manager owns, including the manager that is applying.
    let all = managed
        .entries
        .values()
        .fold(FieldSet::default(), |all, owned| all.union(owned.set.clone()));
    let merged_set = to_field_set(&merged, node).with_named_fields(node);
    let pruned_set = to_field_set(&pruned, node).with_named_fields(node);
    let kept = pruned_set.union(all.with_named_fields(node));
    let pruned = remove(&merged, &merged_set.clone().difference(&kept), node);
    // Add back fields that this manager never applied and that were removed only along with their parent.
    let pruned_set = to_field_set(&pruned, node).with_named_fields(node);
    let to_remove = merged_set.difference(&pruned_set).intersection(&last);
    remove(&merged, &to_remove, node)
}

impl Conflicting {
    pub(super) fn into_api_error(self) -> ApiError {
        let Self(conflicts) = self;
        let paths: Vec<(&ManagerKey, String)> = conflicts
            .iter()
            .flat_map(|(key, set)| set.paths().into_iter().map(move |path| (key, format_path(&path))))
            .collect();
        let causes = paths
            .iter()
            .map(|(key, path)| Cause {
                reason: "FieldManagerConflict".to_owned(),
                message: format!("conflict with {}", describe_manager(key)),
                field: path.clone(),
            })
            .collect();
        let message = match paths.as_slice() {
            [(key, path)] => {
                format!(
                    "Apply failed with 1 conflict: conflict with {}: {path}",
                    describe_manager(key)
                )
            }
            _ => {
                let mut lines = Vec::new();
                for key in conflicts.keys() {
                    lines.push(format!("conflicts with {}:", describe_manager(key)));
                    lines.extend(
                        paths
                            .iter()
                            .filter(|(k, _)| *k == key)
                            .map(|(_, path)| format!("- {path}")),
                    );
                }
                format!(
                    "Apply failed with {} conflicts: {}",
                    paths.len(),
                    lines.join("\n")
                )
            }
        };
        ApiError::apply_conflict(causes, message)
    }
}
