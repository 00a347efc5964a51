//! Checks that a CRD's schema is structural: every field has a type (`pkg/apiserver/schema/validation.go`).

use apiserver_objects_core::custom::subschema;
use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use kubecel::Pattern;
use kubeview::View;
use kubeview::apiextensions_v1::JSONSchemaProps as Schema;

use super::nested;

/// Whether a schema describes the root object, a list item or a field.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Level {
    Root,
    Item,
    Field,
}

pub(super) fn validate(schema: Schema<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    node(schema, Level::Root, path, &mut errors);
    nested::complete(schema, path, &mut errors);
    if schema
        .properties()
        .get("metadata")
        .is_some_and(restricts_metadata)
    {
        let why = "must not specify anything other than name and generateName, but metadata is implicitly specified";
        errors.push(FieldError::forbidden(
            &path.child("properties").key("metadata"),
            why,
        ));
    }
    errors.sort_by_cached_key(FieldError::to_string);
    errors
}

/// Whether a schema has keywords besides `allowed` and those that a structural schema drops (`convert.go`).
pub(super) fn has_other_keywords(schema: Schema<'_>, allowed: &[&str]) -> bool {
    const DROPPED: [&str; 2] = ["$ref", "dependencies"];
    let mut keywords = schema.raw().and_then(|raw| raw.as_object()).into_iter().flatten();
    keywords.any(|(keyword, _)| !allowed.contains(&keyword.as_str()) && !DROPPED.contains(&keyword.as_str()))
}

fn restricts_metadata(metadata: Schema<'_>) -> bool {
    has_other_keywords(metadata, &["type", "default", "properties"])
        || metadata
            .properties()
            .keys()
            .any(|name| !matches!(name, "name" | "generateName"))
}

/// Reports that a keyword needs another type than that of the schema at `path`.
pub(super) fn needs_type(
    schema: Schema<'_>,
    wanted: &str,
    condition: &str,
    path: &FieldPath,
) -> Option<FieldError> {
    let why = || format!("must be {wanted} if {condition}");
    match schema.type_() {
        "" => Some(FieldError::required(&path.child("type"), why())),
        kind => (kind != wanted).then(|| FieldError::invalid(&path.child("type"), kind, why())),
    }
}

pub(super) fn pattern(schema: Schema<'_>, path: &FieldPath) -> Option<FieldError> {
    let error = Pattern::new(schema.pattern()).err()?;
    let why = format!("must be a valid regular expression, but isn't: {error}");
    Some(FieldError::invalid(&path.child("pattern"), schema.pattern(), why))
}

fn node(schema: Schema<'_>, level: Level, path: &FieldPath, errors: &mut ErrorList) {
    match subschema(schema, Schema::ITEMS) {
        Some(items) => node(items, Level::Item, &path.child("items"), errors),
        None if schema.type_() == "array" => {
            errors.push(FieldError::required(&path.child("items"), "must be specified"))
        }
        None => {}
    }
    for (name, field) in schema.properties().iter() {
        node(field, Level::Field, &path.child("properties").key(name), errors);
    }
    if let Some(values) = subschema(schema, Schema::ADDITIONAL_PROPERTIES) {
        node(values, Level::Field, &path.child("additionalProperties"), errors);
    }
    nested::restrictions(schema, path, errors);
    errors.extend(pattern(schema, path));
    let kind = schema.type_();
    let embedded = schema.x_kubernetes_embedded_resource();
    let preserves = schema.x_kubernetes_preserve_unknown_fields() == Some(true);
    if schema.x_kubernetes_int_or_string() {
        let others = [
            (Schema::X_KUBERNETES_PRESERVE_UNKNOWN_FIELDS, preserves),
            (Schema::X_KUBERNETES_EMBEDDED_RESOURCE, embedded),
        ];
        for (field, _) in others.into_iter().filter(|(_, is_set)| *is_set) {
            let why = "must be false if x-kubernetes-int-or-string is true";
            errors.push(FieldError::invalid(&path.child(field), true, why));
        }
    } else if kind.is_empty() && !preserves && !embedded {
        let why = match level {
            Level::Root => "must not be empty at the root",
            Level::Item => "must not be empty for specified array items",
            Level::Field => "must not be empty for specified object fields",
        };
        errors.push(FieldError::required(&path.child("type"), why));
    }
    if embedded {
        errors.extend(needs_type(
            schema,
            "object",
            "x-kubernetes-embedded-resource is true",
            path,
        ));
        if !preserves && schema.properties().is_empty() {
            let why = "must not be empty if x-kubernetes-embedded-resource is true without x-kubernetes-preserve-unknown-fields";
            errors.push(FieldError::required(&path.child("properties"), why));
        }
        resource(schema, "if x-kubernetes-embedded-resource is set", path, errors);
    }
    if level == Level::Root {
        if !matches!(kind, "" | "object") {
            errors.push(FieldError::invalid(
                &path.child("type"),
                kind,
                "must be object at the root",
            ));
        }
        resource(schema, "at the root", path, errors);
    }
}

/// Checks the schema of a whole resource. `place` says in errors why it is one.
fn resource(schema: Schema<'_>, place: &str, path: &FieldPath, errors: &mut ErrorList) {
    if schema.has(Schema::ADDITIONAL_PROPERTIES) {
        errors.push(FieldError::forbidden(
            &path.child("additionalProperties"),
            format!("must not be used {place}"),
        ));
    }
    for (name, wanted) in [
        ("kind", "string"),
        ("apiVersion", "string"),
        ("metadata", "object"),
    ] {
        if let Some(field) = schema
            .properties()
            .get(name)
            .filter(|field| field.type_() != wanted)
        {
            let path = path.child("properties").key(name).child("type");
            errors.push(FieldError::invalid(
                &path,
                field.type_(),
                format!("must be {wanted}"),
            ));
        }
    }
}
