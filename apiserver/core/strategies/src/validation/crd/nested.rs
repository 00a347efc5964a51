//! Validates schemas below `allOf`, `anyOf`, `oneOf` and `not`. They may only restrict fields that the
//! structural schema describes (`pkg/apiserver/schema/{validation,complete}.go`).

use apiserver_objects_core::custom::subschema;
use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use jsontree::{Value, json};
use kubeview::apiextensions_v1::JSONSchemaProps as Schema;
use kubeview::{Field, View};

use super::{check, structural};

/// The keywords that are forbidden in nested schemas, each with the word that its error uses for "not set".
const DESCRIBING: [(Field<Schema<'static>>, &str); 13] = [
    (Schema::TYPE, "empty"),
    (Schema::ADDITIONAL_PROPERTIES, "undefined"),
    (Schema::DEFAULT, "undefined"),
    (Schema::TITLE, "empty"),
    (Schema::DESCRIPTION, "empty"),
    (Schema::NULLABLE, "false"),
    (Schema::X_KUBERNETES_PRESERVE_UNKNOWN_FIELDS, "false"),
    (Schema::X_KUBERNETES_EMBEDDED_RESOURCE, "false"),
    (Schema::X_KUBERNETES_INT_OR_STRING, "false"),
    (Schema::X_KUBERNETES_LIST_MAP_KEYS, "empty"),
    (Schema::X_KUBERNETES_LIST_TYPE, "undefined"),
    (Schema::X_KUBERNETES_MAP_TYPE, "undefined"),
    (Schema::X_KUBERNETES_VALIDATIONS, "empty"),
];

/// Validates the `allOf`, `anyOf`, `oneOf` and `not` schemas of one schema node.
pub(super) fn restrictions(schema: Schema<'_>, path: &FieldPath, errors: &mut ErrorList) {
    // An `anyOf` that only restates `x-kubernetes-int-or-string` may specify types.
    // Such an `anyOf` may be in this schema or in the first item of its `allOf`.
    let first = schema.all_of().first().filter(|first| is_int_or_string(*first));
    for (alternative, at) in alternatives(schema, is_int_or_string(schema), path) {
        let skip_any_of = first.is_some() && at == path.child("allOf").index(0);
        nested(alternative, skip_any_of, &at, errors);
    }
}

fn is_int_or_string(schema: Schema<'_>) -> bool {
    let parts = || schema.any_of().iter();
    parts().map(|part| part.type_()).eq(["integer", "string"])
        && !parts().any(|part| structural::has_other_keywords(part, &["type"]))
}

/// Returns the schemas in `anyOf`, `allOf`, `oneOf` and `not`, with their paths.
pub(super) fn alternatives<'a>(
    schema: Schema<'a>,
    skip_any_of: bool,
    path: &FieldPath,
) -> Vec<(Schema<'a>, FieldPath)> {
    let mut all = Vec::new();
    if !skip_any_of {
        all.extend(check::items(schema.any_of(), &path.child("anyOf")));
    }
    all.extend(check::items(schema.all_of(), &path.child("allOf")));
    all.extend(check::items(schema.one_of(), &path.child("oneOf")));
    all.extend(schema.not().present().map(|not| (not, path.child("not"))));
    all
}

fn nested(schema: Schema<'_>, skip_any_of: bool, path: &FieldPath, errors: &mut ErrorList) {
    errors.extend(structural::pattern(schema, path));
    for (alternative, path) in alternatives(schema, skip_any_of, path) {
        nested(alternative, false, &path, errors);
    }
    if let Some(items) = subschema(schema, Schema::ITEMS) {
        nested(items, false, &path.child("items"), errors);
    }
    for (name, property) in schema.properties().iter() {
        let path = path.child("properties").key(name);
        nested(property, false, &path, errors);
        if name == "metadata" {
            let why = "must not be specified in a nested context";
            errors.push(FieldError::forbidden(&path, why));
        }
    }
    for (field, zero) in DESCRIBING {
        let is_zero = |value: &Value| *value == false || value == "" || *value == json!([]);
        if schema.get(field).is_some_and(|value| {
            (zero == "undefined" && field != Schema::ADDITIONAL_PROPERTIES) || !is_zero(value)
        }) {
            let why = format!("must be {zero} to be structural");
            errors.push(FieldError::forbidden(&path.child(field), why));
        }
    }
}

/// Checks that every field in the root's `allOf`, `anyOf`, `oneOf` and `not` is also in the
/// structural schema.
pub(super) fn complete(schema: Schema<'_>, path: &FieldPath, errors: &mut ErrorList) {
    for (alternative, from) in alternatives(schema, false, path) {
        described(alternative, schema, path, &from, errors);
    }
}

/// Checks that `schema`, which is at `path`, has the fields of `restriction`, which is at `from`.
fn described(
    restriction: Schema<'_>,
    schema: Schema<'_>,
    path: &FieldPath,
    from: &FieldPath,
    errors: &mut ErrorList,
) {
    if !schema.is_set() {
        let why = format!("because it is defined in {from}");
        return errors.push(FieldError::required(path, why));
    }
    for (alternative, from) in alternatives(restriction, false, from) {
        described(alternative, schema, path, &from, errors);
    }
    if let Some(items) = restriction.items() {
        let path = path.child("items");
        let from = from.child("items");
        described(
            Schema::new(items),
            schema.get_as(Schema::ITEMS),
            &path,
            &from,
            errors,
        );
    }
    for (name, property) in restriction.properties().iter() {
        let below = |path: &FieldPath| path.child("properties").key(name);
        let known = schema.properties().get(name).unwrap_or_default();
        described(property, known, &below(path), &below(from), errors);
    }
}
