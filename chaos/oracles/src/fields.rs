//! Reads the fields of objects in JSON.

use serde_json::Value;

/// The text at a path, or an empty string.
pub fn text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    object.pointer(pointer).and_then(Value::as_str).unwrap_or("")
}

/// The integer at a path, or zero.
pub fn number(object: &Value, pointer: &str) -> i64 {
    object.pointer(pointer).and_then(Value::as_i64).unwrap_or(0)
}

/// Whether the object is being deleted.
pub fn is_terminating(object: &Value) -> bool {
    object.pointer("/metadata/deletionTimestamp").is_some()
}

/// The conditions in the object's status.
pub fn conditions(object: &Value) -> impl Iterator<Item = &Value> {
    items(object, "/status/conditions").iter()
}

/// The list at a path, or an empty one.
pub fn items<'a>(object: &'a Value, pointer: &str) -> &'a [Value] {
    object
        .pointer(pointer)
        .and_then(Value::as_array)
        .map_or(&[], Vec::as_slice)
}

pub fn name(object: &Value) -> &str {
    text(object, "/metadata/name")
}

pub fn uid(object: &Value) -> &str {
    text(object, "/metadata/uid")
}

pub fn phase(object: &Value) -> &str {
    text(object, "/status/phase")
}

/// Whether the condition of this type is `True`.
pub fn has_condition(object: &Value, kind: &str) -> bool {
    conditions(object).any(|condition| condition["type"] == kind && condition["status"] == "True")
}

/// Whether a pod or a node is ready and not being deleted.
pub fn is_available(object: &Value) -> bool {
    has_condition(object, "Ready") && !is_terminating(object)
}

/// The condition with which a Job has finished.
pub fn outcome(job: &Value) -> Option<&'static str> {
    ["Complete", "Failed"]
        .into_iter()
        .find(|kind| has_condition(job, kind))
}
