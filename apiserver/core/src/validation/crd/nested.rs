//! Validates schemas below `allOf`, `anyOf`, `oneOf` and `not`. They may only restrict fields that the structural
//! schema describes (`pkg/apiserver/schema/{validation,complete}.go`).

use serde_json::{Value, json};

use crate::field_error::{ErrorList, FieldError, FieldPath};
use crate::tree;

const LISTS: [&str; 3] = ["anyOf", "allOf", "oneOf"];
/// The keywords that are forbidden in nested schemas, each with its error message.
const DESCRIBING: [(&str, &str); 13] = [
    ("type", "must be empty to be structural"),
    ("additionalProperties", "must be undefined to be structural"),
    ("default", "must be undefined to be structural"),
    ("title", "must be empty to be structural"),
    ("description", "must be empty to be structural"),
    ("nullable", "must be false to be structural"),
    (
        "x-kubernetes-preserve-unknown-fields",
        "must be false to be structural",
    ),
    ("x-kubernetes-embedded-resource", "must be false to be structural"),
    ("x-kubernetes-int-or-string", "must be false to be structural"),
    ("x-kubernetes-list-map-keys", "must be empty to be structural"),
    ("x-kubernetes-list-type", "must be undefined to be structural"),
    ("x-kubernetes-map-type", "must be undefined to be structural"),
    ("x-kubernetes-validations", "must be empty to be structural"),
];

/// Validates the `allOf`, `anyOf`, `oneOf` and `not` schemas of one schema node.
pub(super) fn restrictions(schema: &Value, path: &FieldPath, errors: &mut ErrorList) {
    let first = tree::list(schema, &["allOf"]).first();
    let skip = Skip {
        any_of: is_int_or_string(schema),
        first_all_of: first.is_some_and(is_int_or_string),
    };
    alternatives(schema, skip, path, errors);
}

/// Marks the `anyOf` lists that only spell out `x-kubernetes-int-or-string`. They may specify types, so they are
/// skipped.
#[derive(Clone, Copy, Default)]
struct Skip {
    any_of: bool,
    first_all_of: bool,
}

fn is_int_or_string(schema: &Value) -> bool {
    schema.get("anyOf") == Some(&json!([{"type": "integer"}, {"type": "string"}]))
}

fn alternatives(schema: &Value, skip: Skip, path: &FieldPath, errors: &mut ErrorList) {
    for list in LISTS {
        if list == "anyOf" && skip.any_of {
            continue;
        }
        for (i, alternative) in tree::list(schema, &[list]).iter().enumerate() {
            let skip = Skip {
                any_of: list == "allOf" && i == 0 && skip.first_all_of,
                first_all_of: false,
            };
            nested(alternative, skip, &path.child(list).index(i), errors);
        }
    }
    if let Some(not) = tree::at(schema, &["not"]) {
        nested(not, Skip::default(), &path.child("not"), errors);
    }
}

fn nested(schema: &Value, skip: Skip, path: &FieldPath, errors: &mut ErrorList) {
    alternatives(schema, skip, path, errors);
    if let Some(items) = tree::at(schema, &["items"]) {
        nested(items, Skip::default(), &path.child("items"), errors);
    }
    for (name, property) in tree::map(schema, &["properties"]).into_iter().flatten() {
        let path = path.child("properties").key(name);
        nested(property, Skip::default(), &path, errors);
        if name == "metadata" {
            let why = "must not be specified in a nested context";
            errors.push(FieldError::forbidden(&path, why));
        }
    }
    for (field, why) in DESCRIBING {
        let set = schema.get(field).is_some_and(|value| match value {
            Value::Null => false,
            Value::Bool(flag) => *flag || field == "default",
            Value::String(text) => !text.is_empty() || field == "default",
            Value::Array(items) => !items.is_empty() || field == "default",
            _ => true,
        });
        if set {
            errors.push(FieldError::forbidden(&path.child(field), why));
        }
    }
}

/// Checks that every field in the root's `allOf`, `anyOf`, `oneOf` and `not` is also in the structural schema.
pub(super) fn complete(schema: &Value, path: &FieldPath, errors: &mut ErrorList) {
    described(schema, Some(schema), path, path, errors);
}

/// Checks the nested schemas of `restriction`, which is at the path `from`, against `schema`, which is at `path`.
fn described(
    restriction: &Value,
    schema: Option<&Value>,
    path: &FieldPath,
    from: &FieldPath,
    errors: &mut ErrorList,
) {
    for list in LISTS {
        for (i, alternative) in tree::list(restriction, &[list]).iter().enumerate() {
            fields(alternative, schema, path, &from.child(list).index(i), errors);
        }
    }
    if let Some(not) = tree::at(restriction, &["not"]) {
        fields(not, schema, path, &from.child("not"), errors);
    }
}

fn fields(
    restriction: &Value,
    schema: Option<&Value>,
    path: &FieldPath,
    from: &FieldPath,
    errors: &mut ErrorList,
) {
    let Some(schema) = schema else {
        let why = format!("because it is defined in {from}");
        return errors.push(FieldError::required(path, why));
    };
    described(restriction, Some(schema), path, from, errors);
    if let Some(items) = tree::at(restriction, &["items"]) {
        let (path, from) = (path.child("items"), from.child("items"));
        fields(items, tree::at(schema, &["items"]), &path, &from, errors);
    }
    for (name, property) in tree::map(restriction, &["properties"]).into_iter().flatten() {
        let below = |path: &FieldPath| path.child("properties").key(name);
        let known = tree::at(schema, &["properties", name]);
        fields(property, known, &below(path), &below(from), errors);
    }
}

#[cfg(test)]
mod tests {
    use super::super::schema::structural;
    use crate::field_error::FieldPath;
    use serde_json::{Value, json};

    fn faults(schema: &Value) -> Vec<String> {
        let errors = structural(schema, &FieldPath::new("s"));
        errors.iter().map(ToString::to_string).collect()
    }

    /// The CRDs of CSI volume snapshots use this pattern.
    #[test]
    fn a_number_or_text_may_have_a_type_as_well() {
        let size = json!({"type": "string", "pattern": "^[0-9]+$", "x-kubernetes-int-or-string": true});
        let schema = json!({"type": "object", "properties": {"restoreSize": size}});
        assert_eq!(faults(&schema), Vec::<String>::new());
    }

    #[test]
    fn alternatives_may_only_restrict_what_the_schema_describes() {
        let schema = |alternative: Value| {
            json!({"type": "object", "properties": {"a": {"type": "string"}, "port": {
                "x-kubernetes-int-or-string": true, "anyOf": [{"type": "integer"}, {"type": "string"}]}},
                "allOf": [alternative]})
        };
        assert_eq!(
            faults(&schema(
                json!({"properties": {"a": {"minLength": 1}}, "required": ["a"]})
            )),
            Vec::<String>::new()
        );
        for (alternative, fault) in [
            (
                json!({"x-kubernetes-validations": [{"rule": "true"}]}),
                "s.allOf[0].x-kubernetes-validations: Forbidden: must be empty to be structural",
            ),
            (
                json!({"anyOf": [{"properties": {"a": {"type": "string"}}}]}),
                "s.allOf[0].anyOf[0].properties[a].type: Forbidden: must be empty to be structural",
            ),
            (
                json!({"properties": {"b": {"minLength": 1}}}),
                "s.properties[b]: Required value: because it is defined in s.allOf[0].properties[b]",
            ),
        ] {
            assert_eq!(faults(&schema(alternative)), [fault]);
        }
    }
}
