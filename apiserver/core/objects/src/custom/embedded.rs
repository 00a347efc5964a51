//! Validates the type and the metadata of embedded resources (`pkg/apiserver/schema/objectmeta`, 1.36).

use jsontree::{Map, Value};
use kubeview::View;
use kubeview::meta_v1::{ManagedFieldsEntry, ObjectMeta};

use super::schema::Node;
use crate::field_error::{ErrorList, FieldError, FieldPath, invalid};
use crate::{names, object_meta};

/// Validates all embedded resources in `value`.
pub(super) fn validate(node: &Node, value: &Value, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    if !node.below.embedded {
        return errors;
    }
    if let Some(map) = value.as_object().filter(|_| node.embedded) {
        errors.extend(resource(map, path));
    }
    for (node, value, path) in node.children(value, path) {
        errors.extend(validate(node, value, &path));
    }
    errors
}

pub(super) fn resource(map: &Map, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    embedded_type(map, path, &mut errors);
    match map.get("metadata") {
        None | Some(Value::Null) => {}
        Some(given @ Value::Object(_)) => {
            errors.extend(metadata(ObjectMeta::new(given), &path.child("metadata")))
        }
        Some(other) => errors.push(FieldError::invalid(
            &path.child("metadata"),
            other.clone(),
            "must be an object",
        )),
    }
    errors
}

/// Validates metadata in which the name and the namespace are optional.
fn metadata(given: ObjectMeta<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    for (field, is_prefix) in [(ObjectMeta::GENERATE_NAME, true), (ObjectMeta::NAME, false)] {
        let name: &str = given.get_as(field);
        errors.extend(invalid(
            &path.child(field),
            name,
            names::path_segment(name, is_prefix),
        ));
    }
    let namespace = given.namespace();
    if !namespace.is_empty() {
        errors.extend(invalid(
            &path.child("namespace"),
            namespace,
            names::dns1123_label(namespace, false),
        ));
    }
    errors.extend(object_meta::validate_common(given, path));
    for (i, entry) in given.managed_fields().iter().enumerate() {
        managed_fields(entry, &path.child("managedFields").index(i), &mut errors);
    }
    errors
}

/// Follows `ValidateManagedFields`. The entries of the outer object need no check, because the
/// server rewrites them.
fn managed_fields(entry: ManagedFieldsEntry<'_>, path: &FieldPath, errors: &mut ErrorList) {
    const MAX_MANAGER: usize = 128;
    const MAX_SUBRESOURCE: usize = 256;
    let mut fail = |field: &str, value: &str, why: &str| {
        errors.push(FieldError::invalid(&path.child(field), value, why));
    };
    if !matches!(entry.operation(), "Apply" | "Update") {
        fail("operation", entry.operation(), "must be `Apply` or `Update`");
    }
    if !matches!(entry.fields_type(), "" | "FieldsV1") {
        fail("fieldsType", entry.fields_type(), "must be `FieldsV1`");
    }
    let manager = entry.manager();
    if let Some((at, c)) = manager.char_indices().find(|(_, c)| c.is_control()) {
        let why = format!("invalid character U+{:04X} (at position {at})", u32::from(c));
        fail("manager", manager, &why);
    }
    for (field, text, max) in [
        ("manager", manager, MAX_MANAGER),
        ("subresource", entry.subresource(), MAX_SUBRESOURCE),
    ] {
        if text.len() > max {
            errors.push(FieldError::too_long(&path.child(field), max));
        }
    }
}

fn embedded_type(map: &Map, path: &FieldPath, errors: &mut ErrorList) {
    for field in ["apiVersion", "kind"] {
        let at = path.child(field);
        match map.get(field) {
            None => errors.push(FieldError::required(&at, "")),
            Some(Value::String(text)) if text.is_empty() => {
                errors.push(FieldError::invalid(&at, text.as_str(), "must not be empty"));
            }
            Some(Value::String(text)) if field == "kind" => {
                let reasons = names::dns1035_label(&text.to_lowercase(), false);
                if !reasons.is_empty() {
                    let why = format!(
                        "may have mixed case, but should otherwise match: {}",
                        reasons.join(",")
                    );
                    errors.push(FieldError::invalid(&at, text.as_str(), why));
                }
            }
            Some(Value::String(text)) if text.matches('/').count() > 1 => {
                let why = format!("unexpected GroupVersion string: {text}");
                errors.push(FieldError::invalid(&at, text.as_str(), why));
            }
            Some(Value::String(_)) => {}
            Some(other) => errors.push(FieldError::invalid(&at, other.clone(), "must be a string")),
        }
    }
}
