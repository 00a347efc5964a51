//! Updates `managedFields` after a write that isn't an apply.
//!
//! Most writes change a small part of an object. So only the fields that differ are compared, and only their
//! paths in `managedFields` are parsed.

use apiserver_objects_core::field_validation::is_built_in;
use apiserver_objects_core::tree;
use jsontree::{Map, Value};
use kubeschema::Schema;
use kubeview::{Object, View};

use super::compare::{Comparison, compare};
use super::field_set::FieldSet;
use super::managed_fields::ManagedFields;
use super::typed::Node;
use super::{Blanks, Writer, decoded, empty_object, filled, take_managed_fields, updater};

/// Updates `managedFields` in `new` after a create (`live` is `None`), update or patch. Both objects must be
/// defaulted and in normal form, and `new` must not have passed admission or the strategy, whose changes
/// nobody owns. Existing managed fields that can't be parsed are dropped.
pub fn track_update(schema: Option<Schema<'_>>, live: Option<&Value>, new: &mut Value, writer: &Writer<'_>) {
    track_request(schema, live, new, &Blanks::default(), writer);
}

/// Like [`track_update`], for an object from whose request normalization has dropped `blanks`.
pub fn track_request(
    schema: Option<Schema<'_>>,
    live: Option<&Value>,
    new: &mut Value,
    blanks: &Blanks,
    writer: &Writer<'_>,
) {
    let given = match take_managed_fields(new) {
        Some(Value::Array(given)) => given,
        _ => Vec::new(),
    };
    let stored = live.map_or(&[][..], |live| {
        Object::new(live).metadata().managed_fields().as_slice()
    });
    let changes = changes(schema, live, new, blanks);
    let has_go_type = schema.is_some_and(is_built_in);
    // Upstream can't compare a list item that lacks its key, and then drops the managed fields
    // (`UpdateNoErrors`).
    if has_go_type && changes.has_item_without_key {
        return;
    }
    let changes = changes.without(&FieldSet::from_fields(writer.reset));
    let given = given_instead(&given, stored, blanks, writer);
    // The schema of a custom resource may have changed since the entries were written.
    let is_trusted = given.is_none() && has_go_type;
    let mut managed = match given {
        Some(managed) => managed,
        None if is_trusted => ManagedFields::from_stored(stored).unwrap_or_default(),
        None => ManagedFields::from_entries(stored).unwrap_or_default(),
    };
    // If an existing object has no managed fields, or a client cleared them, tracking starts with
    // the next apply.
    if managed.is_empty() && live.is_some_and(|live| !tree::uid(live).is_empty()) {
        return;
    }
    let changed = is_trusted.then(|| changes.modified.clone().union(changes.removed.clone()));
    managed.reconcile(Node::new(schema), changed.as_ref());
    updater::update(changes, &mut managed, writer);
    managed.cap_update_managers();
    managed.write(new);
}

/// Checks `managedFields` if mutating admission has changed them from `tracked`, because later writes trust
/// the stored ones. Invalid ones are reset, and the result is a warning (`fieldmanager/admission.go`).
pub fn check_admitted(object: &mut Value, tracked: Option<Value>) -> Option<String> {
    if Object::new(object).metadata().managed_fields().raw() == tracked.as_ref() {
        return None;
    }
    let error = ManagedFields::read(object)
        .map(|managed| managed.write(object))
        .err()?;
    match tracked {
        Some(tracked) => Object::edit(object).metadata().managed_fields().set(tracked),
        None => drop(take_managed_fields(object)),
    }
    Some(format!(
        ".metadata.managedFields was in an invalid state after admission; this could be caused by an outdated \
         mutating admission controller; please fix your requests: {error}"
    ))
}

/// Returns the managed fields that the request has in place of the stored ones.
/// Only a write to the main resource may replace them, or clear them with `[]` or `[{}]`.
fn given_instead(
    given: &[Value],
    stored: &[Value],
    blanks: &Blanks,
    writer: &Writer<'_>,
) -> Option<ManagedFields> {
    let is_main = writer.subresource.is_empty();
    let is_one_empty_entry = matches!(given, [only] if only.as_object().is_some_and(Map::is_empty));
    if is_main && (blanks.clears_owners() || is_one_empty_entry) {
        return Some(ManagedFields::default());
    }
    if !is_main || given == stored {
        return None;
    }
    ManagedFields::from_entries(given)
        .ok()
        .filter(|managed| !managed.is_empty())
}

/// Compares the objects in the form in which Go writes them, as upstream does. `new` has no `managedFields`.
fn changes(schema: Option<Schema<'_>>, live: Option<&Value>, new: &Value, blanks: &Blanks) -> Comparison {
    let mut old = live.map_or_else(|| empty_object(new), Value::clone);
    take_managed_fields(&mut old);
    // What both share is neither filled nor compared.
    for (field, value) in old.as_object_mut().into_iter().flatten() {
        if field != "metadata" && !blanks.concern(field) && new.get(field) == Some(&*value) {
            value.clone_from(&new[field]);
        }
    }
    let [old, mut written] = filled(&old, new, schema);
    blanks.restore(&mut written);
    if schema.is_some_and(is_built_in) {
        decoded::adjust(&mut written, new, live.is_none());
    }
    compare(&old, &written, Node::new(schema))
}
