//! Checks that a CRD's schema is structural: every field has a type (`pkg/apiserver/schema/validation.go`).

use kubeview::View;
use kubeview::apiextensions_v1::JSONSchemaProps as Schema;
use serde_json::Value;

use super::{check, nested};
use crate::field_error::{ErrorList, FieldError, FieldPath};

/// Whether a schema describes the root object, a list item or a field.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Level {
    Root,
    Item,
    Field,
}

pub(super) fn structural(tree: &Value, path: &FieldPath) -> ErrorList {
    let schema = Schema::new(tree);
    let mut errors = ErrorList::new();
    validate_node(schema, Level::Root, path, &mut errors);
    nested::complete(schema, path, &mut errors);
    let metadata = schema.properties().get("metadata").unwrap_or_default();
    if metadata
        .properties()
        .keys()
        .any(|name| !matches!(name, "name" | "generateName"))
    {
        let why = "must not specify anything other than name and generateName, but metadata is implicitly specified";
        let path = path.child("properties").key("metadata");
        errors.push(FieldError::forbidden(&path, why));
    }
    // CEL rules can only be compiled against a valid structural schema.
    if errors.is_empty() {
        errors = crate::custom::check_rules(tree, path);
    }
    errors
}

fn validate_node(schema: Schema<'_>, level: Level, path: &FieldPath, errors: &mut ErrorList) {
    let kind = schema.type_();
    let int_or_string = schema.x_kubernetes_int_or_string();
    let preserves = schema.x_kubernetes_preserve_unknown_fields() == Some(true);
    let type_path = path.child("type");
    let kinds = ["array", "boolean", "integer", "number", "object", "string"];
    match (kind, level) {
        ("", Level::Root) => errors.push(FieldError::required(&type_path, "must not be empty at the root")),
        ("", _) if int_or_string || preserves => {}
        ("", Level::Item) => {
            let why = "must not be empty for specified array items";
            errors.push(FieldError::required(&type_path, why));
        }
        ("", Level::Field) => {
            let why = "must not be empty for specified object fields";
            errors.push(FieldError::required(&type_path, why));
        }
        (kind, _) if !kinds.contains(&kind) => {
            errors.push(FieldError::not_supported(&type_path, kind, &kinds));
        }
        (kind, Level::Root) if kind != "object" => {
            let why = "must be object at the root";
            errors.push(FieldError::invalid(&type_path, kind, why));
        }
        _ => {}
    }
    if schema.unique_items() {
        let why = "uniqueItems cannot be set to true since the runtime complexity becomes quadratic";
        errors.push(FieldError::forbidden(&path.child("uniqueItems"), why));
    }
    lists(schema, kind, path, errors);
    nested::restrictions(schema, path, errors);
    let (additional, at) = (schema.additional_properties(), path.child("additionalProperties"));
    if !schema.properties().is_empty() && additional.is_some_and(|value| *value != true) {
        let why = "additionalProperties and properties are mutual exclusive";
        errors.push(FieldError::forbidden(&at, why));
    }
    for (name, field) in schema.properties().iter() {
        validate_node(field, Level::Field, &path.child("properties").key(name), errors);
    }
    if let Some(additional) = additional.filter(|value| value.is_object()) {
        validate_node(Schema::new(additional), Level::Field, &at, errors);
    }
    let path = path.child("items");
    match schema.items() {
        Some(items) if items.is_object() => validate_node(Schema::new(items), Level::Item, &path, errors),
        Some(_) => {
            let why = "items must be a schema object and not an array";
            errors.push(FieldError::forbidden(&path, why));
        }
        None if kind == "array" && !preserves => {
            errors.push(FieldError::required(&path, "must be specified"))
        }
        None => {}
    }
}

/// Validates `x-kubernetes-list-type` and `x-kubernetes-list-map-keys`.
fn lists(schema: Schema<'_>, kind: &str, path: &FieldPath, errors: &mut ErrorList) {
    let keys = schema.x_kubernetes_list_map_keys();
    let list_type = schema.x_kubernetes_list_type().unwrap_or("");
    let type_path = path.child(Schema::X_KUBERNETES_LIST_TYPE);
    if list_type.is_empty() {
        let why = "must be map if x-kubernetes-list-map-keys is non-empty";
        return errors.extend((!keys.is_empty()).then(|| FieldError::required(&type_path, why)));
    }
    if let Some(error) = check::supported(list_type, &type_path, &["atomic", "set", "map"]) {
        return errors.push(error);
    }
    if kind != "array" {
        let why = "must be array if x-kubernetes-list-type is specified";
        let path = path.child("type");
        if kind.is_empty() {
            errors.push(FieldError::required(&path, why));
        } else {
            errors.push(FieldError::invalid(&path, kind, why));
        }
    }
    if list_type != "map" {
        return;
    }
    let path = path.child(Schema::X_KUBERNETES_LIST_MAP_KEYS);
    if keys.is_empty() {
        let why = "must not be empty if x-kubernetes-list-type is map";
        errors.push(FieldError::required(&path, why));
    }
    let items: Schema<'_> = schema.get_as(Schema::ITEMS);
    for (key, path) in check::items(keys, &path) {
        if !items.properties().contains_key(key) {
            let why = "entries must all be names of item properties";
            errors.push(FieldError::invalid(&path, key, why));
        }
    }
}
