//! Server-side apply, and the tracking of managed fields for all other writes.
//!
//! * [`track_update`] after a create, update or patch: writes `metadata.managedFields` of the new object.
//! * [`apply`] for an apply patch: merges the configuration, removes fields that the manager no longer
//!   applies and that have no other owner, and reports conflicts with other managers unless forced.
//!
//! Both take the schema of the kind; without one it is deduced from the values (maps merge, lists are
//! atomic). Field sets recorded for other API versions of the kind are compared without conversion.
//!
//! Follows `apimachinery/pkg/util/managedfields/internal` and `sigs.k8s.io/structured-merge-diff/v6` (1.36).

mod atomic;
mod compare;
mod decoded;
mod field_set;
mod last_applied;
mod managed_fields;
mod merge;
mod remove;
mod reset;
mod tracking;
mod typed;
mod updater;

use apiserver_objects_core::field_error::quote;
use apiserver_objects_core::field_validation::{
    Blanks, Decoded, Target, is_built_in, normalize_change, parse_yaml, report_problems,
};
use apiserver_objects_core::options::FieldValidation;
use apiserver_objects_core::status::ApiError;
use apiserver_objects_core::{tree, zero_values};
use jsontree::{Value, json};
use kubeschema::{Scalar, Schema, Shape};
use kubeview::meta_v1::{ManagedFieldsEntry, ObjectMeta};
use kubeview::{Object, Read, View};
use quantity::Quantity;

use field_set::FieldSet;
use managed_fields::{ManagedFields, ManagerKey};
pub use reset::reset_fields;
pub use tracking::{check_admitted, track_request, track_update};
pub use typed::SchemaMismatch;
use updater::{Configuration, Conflicting, Outcome};

/// The field manager of a write, and the request's attributes that go into `managedFields`.
#[derive(Clone, Copy, Debug)]
pub struct Writer<'a> {
    /// The field manager's name; see [`crate::options::field_manager`].
    pub manager: &'a str,
    /// The API version of the request, such as `v1` or `apps/v1`.
    pub api_version: &'a str,
    /// The subresource, such as `status` or `scale`; empty for the main resource.
    pub subresource: &'a str,
    /// The current time in RFC 3339 format, with whole seconds.
    pub now: &'a str,
    /// The fields that this endpoint never changes, and so never owns; see [`reset_fields`].
    pub reset: &'a [&'a [&'a str]],
}

/// The reason why [`merged`] rejects a configuration. The messages are upstream's.
#[derive(Debug, thiserror::Error)]
pub enum MergeError {
    #[error("failed to convert patch object to typed object: {0}")]
    Schema(SchemaMismatch),
    #[error("invalid ApplyConfiguration: may not mutate atomic arrays, maps or structs: {}", .0.join(", "))]
    Atomic(Vec<String>),
}

/// Merges `configuration` into a copy of `object` as server-side apply does, but ignores field ownership.
///
/// # Errors
/// Fails if the configuration doesn't match the schema, or sets an atomic list, map or struct, which would be
/// replaced as a whole.
pub fn merged(
    schema: Option<Schema<'_>>,
    object: &Value,
    configuration: &Value,
) -> Result<Value, MergeError> {
    if let Some(schema) = schema {
        typed::check(configuration, schema).map_err(MergeError::Schema)?;
        let atomics = atomic::atomics(configuration, schema);
        if !atomics.is_empty() {
            return Err(MergeError::Atomic(atomics));
        }
    }
    let merged = merge::merge(Some(object), Some(configuration), typed::Node::new(schema));
    Ok(merged.unwrap_or_else(|| object.clone()))
}

/// Removes the malformed times from the metadata of an applied custom resource. Upstream reads them as absent
/// (`Unstructured.GetDeletionTimestamp`).
fn remove_malformed_times(object: &mut Value) {
    for name in ["creationTimestamp", "deletionTimestamp"] {
        let text = tree::at(object, &["metadata", name]).and_then(Value::as_str);
        if text.is_some_and(|text| kubeschema::time::parse_rfc3339(text).is_none()) {
            tree::remove(object, &["metadata", name]);
        }
    }
}

/// Removes an object's `managedFields`, and returns them.
pub fn take_managed_fields(object: &mut Value) -> Option<Value> {
    Object::edit(object).metadata().remove(ObjectMeta::MANAGED_FIELDS)
}

fn empty_object(of: &Value) -> Value {
    json!({
        "apiVersion": of.get("apiVersion").cloned().unwrap_or_default(),
        "kind": of.get("kind").cloned().unwrap_or_default(),
        "metadata": {},
    })
}

/// Returns two objects as Go writes them, because upstream compares that form. A new list item therefore has
/// an owner for its `null` fields too, and a new object has none for its empty `spec`.
fn filled(old: &Value, new: &Value, schema: Option<Schema<'_>>) -> [Value; 2] {
    [(old, new), (new, old)].map(|(value, other)| match schema {
        Some(schema) => zero_values::with_written_fields(value, other, schema),
        None => value.clone(),
    })
}

/// Parses the YAML or JSON body of an apply patch. The configuration isn't normalized.
///
/// # Errors
/// Returns 400 for a syntax error and, with strict field validation, for duplicate fields.
pub fn decode_configuration(body: &[u8], target: Target<'_>) -> Result<Decoded, ApiError> {
    let parsed = parse_yaml(body, None).map_err(|e| ApiError::bad_request(e.to_string()))?;
    if !parsed.value.is_object() {
        return Err(ApiError::bad_request(
            "error decoding YAML: the object is not a map",
        ));
    }
    if let (FieldValidation::Strict, Some(problem)) = (target.validation, parsed.problems.first()) {
        return Err(ApiError::bad_request(format!(
            "error strict decoding YAML: error converting YAML to JSON: {problem}"
        )));
    }
    let warnings = report_problems(&parsed.problems, target.validation).map_err(ApiError::bad_request)?;
    Ok(Decoded {
        value: parsed.value,
        warnings,
        blanks: Blanks::default(),
    })
}

/// Applies a configuration from [`decode_configuration`] to the live object, if there is one. The result is
/// in normal form; defaulting, admission and validation come afterwards. If it equals `live`, no write is
/// needed. Each invalid entry of the stored `managedFields` is dropped with a warning.
///
/// # Errors
/// 400 for a configuration of another kind or with managed fields, and 409 for conflicts.
/// A configuration that doesn't fit the schema gets upstream's message, but 400 instead of 500.
pub fn apply(
    schema: Option<Schema<'_>>,
    live: Option<&Value>,
    config: &Value,
    writer: &Writer<'_>,
    force: bool,
    warnings: &mut Vec<String>,
) -> Result<Value, ApiError> {
    check_configuration(schema, live, config, writer.api_version)?;
    let rewritten = schema.and_then(|schema| canonical(config, schema));
    let config = rewritten.as_ref().unwrap_or(config);
    let node = typed::Node::new(schema);
    let applied = Configuration::new(config, node, writer);
    // A stored object may have invalid entries that a webhook has added.
    // They are dropped here, because other writes don't parse whole field sets.
    let mut managed = ManagedFields::default();
    for entry in Object::read(live).metadata().managed_fields().as_slice() {
        let read = |set: &Value| FieldSet::reconciled(set, node, &applied.owned);
        match ManagedFields::parse(std::slice::from_ref(entry), read) {
            Ok(valid) => managed.entries.extend(valid.entries),
            Err(_) => warnings.push(format!(
                ".metadata.managedFields has an invalid entry of the manager {}; an apply drops that entry",
                quote(ManagedFieldsEntry::new(entry).manager())
            )),
        }
    }
    let mut live_object = live.cloned().unwrap_or_else(|| empty_object(config));
    take_managed_fields(&mut live_object);
    if managed.is_empty() && live.is_some() {
        let before = Writer {
            manager: "before-first-apply",
            ..*writer
        };
        let [empty, whole] = filled(&empty_object(&live_object), &live_object, schema);
        let changes = compare::compare(&empty, &whole, node);
        let reset = FieldSet::from_fields(writer.reset);
        updater::update(changes.without(&reset), &mut managed, &before);
    }
    let mut outcome = updater::apply(schema, &live_object, &applied, &managed, writer, force);
    if let Err(Conflicting(conflicts)) = &outcome
        && writer.manager == "kubectl"
    {
        let conflicts = conflicts.clone();
        let left = last_applied::without_allowed(schema, &live_object, conflicts, writer.api_version);
        outcome = if left.is_empty() {
            updater::apply(schema, &live_object, &applied, &managed, writer, true)
        } else {
            Err(Conflicting(left))
        };
    }
    let Outcome {
        mut object,
        mut managed,
    } = outcome.map_err(Conflicting::into_api_error)?;
    if writer.manager == "kubectl" {
        last_applied::refresh(&mut object, &live_object, config);
    }
    if let Some(schema) = schema {
        if !is_built_in(schema) {
            remove_malformed_times(&mut object);
        }
        normalize_change(&mut object, &live_object, schema).map_err(|e| {
            ApiError::bad_request(format!(
                "failed to convert new object ({}) to proper version: {e}",
                describe(config)
            ))
        })?;
    }
    managed.set_time(&ManagerKey::applier(writer), writer.now, object != live_object);
    managed.write(&mut object);
    Ok(object)
}

/// Converts the apply configuration of a `Scale` to one for its workload, which has its replica count at
/// `replicas`. The count then has the same owners through both endpoints (`managedfields/scalehandler.go`).
///
/// # Errors
/// 400 if the configuration isn't one of a `Scale`.
pub fn scale_configuration(config: &Value, workload: &Value, replicas: &[&str]) -> Result<Value, ApiError> {
    let schema = kubeschema::schema_for("autoscaling", "v1", "Scale");
    check_configuration(schema, None, config, "autoscaling/v1")?;
    let mut converted = empty_object(workload);
    for field in [ObjectMeta::NAME, ObjectMeta::UID, ObjectMeta::RESOURCE_VERSION] {
        let mut converted = Object::edit(&mut converted);
        converted
            .metadata()
            .copy_from(Object::new(config).metadata(), field);
    }
    if let Some(count) = tree::at(config, &["spec", "replicas"]) {
        tree::set(&mut converted, replicas, count.clone());
    }
    Ok(converted)
}

/// Rewrites values to the canonical form that the live object has. Otherwise, equal values would count as a
/// change on every apply, and as a conflict with managers that applied the same value.
///
/// For example, `0.5` becomes `500m`, and the `creationTimestamp: null` of generated manifests is removed.
///
/// Returns `None` if the value has that form.
fn canonical(value: &Value, schema: Schema<'_>) -> Option<Value> {
    match (schema.shape(), value) {
        (Shape::Object(_) | Shape::Map { .. }, Value::Object(map)) => {
            let mut changed = None;
            for (key, value) in map {
                let Some(schema) = schema.field(key) else {
                    continue;
                };
                let is_time = || matches!(schema.shape(), Shape::Scalar(Scalar::Time));
                if value.is_null() && key == "creationTimestamp" && is_time() {
                    changed.get_or_insert_with(|| map.clone()).remove(key);
                } else if let Some(value) = canonical(value, schema) {
                    changed
                        .get_or_insert_with(|| map.clone())
                        .insert(key.clone(), value);
                }
            }
            changed.map(Value::Object)
        }
        (Shape::List { item, .. }, Value::Array(list)) => {
            let mut changed = None;
            for (index, entry) in list.iter().enumerate() {
                if let Some(entry) = canonical(entry, item) {
                    changed.get_or_insert_with(|| list.clone())[index] = entry;
                }
            }
            changed.map(Value::Array)
        }
        (Shape::Scalar(Scalar::Quantity), Value::String(_) | Value::Number(_)) => {
            let text = Quantity::from_value(value).ok()?.to_stable_string();
            (value.as_str() != Some(&text)).then_some(Value::String(text))
        }
        _ => None,
    }
}

fn check_configuration(
    schema: Option<Schema<'_>>,
    live: Option<&Value>,
    config: &Value,
    api_version: &str,
) -> Result<(), ApiError> {
    let text = |name: &str| config.get(name).and_then(Value::as_str).unwrap_or_default();
    if text("apiVersion") != api_version {
        return Err(ApiError::bad_request(format!(
            "Incorrect version specified in apply patch. Specified patch version: {}, expected: {api_version}",
            text("apiVersion"),
        )));
    }
    let live_kind = live.and_then(|live| live.get("kind")).and_then(Value::as_str);
    let kinds = schema
        .and_then(Schema::object)
        .map(|object| object.def.kinds.as_slice())
        .unwrap_or_default();
    let known = kinds.is_empty() || kinds.iter().any(|known| known.kind == text("kind"));
    if live_kind.is_some_and(|kind| kind != text("kind")) || !known {
        return Err(ApiError::bad_request(format!(
            "invalid object type: {}, Kind={}",
            text("apiVersion"),
            text("kind")
        )));
    }
    if Object::new(config).metadata().has(ObjectMeta::MANAGED_FIELDS) {
        return Err(ApiError::bad_request("metadata.managedFields must be nil"));
    }
    if let Some(schema) = schema {
        typed::check(config, schema).map_err(|why| {
            ApiError::bad_request(format!(
                "failed to create typed patch object ({}): {why}",
                describe(config)
            ))
        })?;
    }
    Ok(())
}

/// Formats an object for error messages: `namespace/name; group/version, Kind=Kind`.
fn describe(object: &Value) -> String {
    let text = |name: &str| object.get(name).and_then(Value::as_str).unwrap_or_default();
    format!(
        "{}/{}; {}, Kind={}",
        tree::namespace(object),
        tree::name(object),
        text("apiVersion"),
        text("kind")
    )
}

/// Formats a manager for conflict messages: `"manager" with subresource "status" using apps/v1`.
fn describe_manager(key: &ManagerKey) -> String {
    let mut text = quote(&key.manager);
    if !key.subresource.is_empty() {
        text.push_str(&format!(" with subresource {}", quote(&key.subresource)));
    }
    if key.operation == "Update" {
        text.push_str(&format!(" using {}", key.api_version));
    }
    text
}

#[cfg(test)]
mod request_tests;
#[cfg(test)]
mod tests;
