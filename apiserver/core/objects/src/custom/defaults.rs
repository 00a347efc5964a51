//! Checks the defaults in a CRD's schema against that schema
//! (`pkg/apiserver/schema/defaulting/validation.go`, 1.36).

use jsontree::{Value, json};
use kubeview::View;
use kubeview::apiextensions_v1::JSONSchemaProps as Props;

use super::schema::{Node, subschema};
use super::{embedded, rules, validation};
use crate::field_error::{ErrorList, FieldError, FieldPath, aggregate, quote};

/// The fields that every resource has.
pub const OWN_FIELDS: [&str; 3] = ["apiVersion", "kind", "metadata"];

/// Checks all defaults of a schema. As in upstream, those below `additionalProperties` aren't checked.
pub fn check(schema: Props<'_>, path: &FieldPath) -> ErrorList {
    let mut walk = Walk {
        budget: rules::BUDGET,
        errors: ErrorList::new(),
    };
    walk.schema(schema, true, &[], path);
    walk.errors
}

struct Walk {
    budget: u64,
    errors: ErrorList,
}

impl Walk {
    /// Inside one of [`OWN_FIELDS`], `steps` lead from the resource to the value.
    /// `None` is a step into a list.
    fn schema(&mut self, schema: Props<'_>, is_root: bool, steps: &[Option<&str>], path: &FieldPath) {
        let is_resource = is_root || schema.x_kubernetes_embedded_resource();
        let steps = if is_resource { &[] } else { steps };
        if let Some(default) = schema.get(Props::DEFAULT) {
            let node = Node::compile_part(schema, is_resource);
            let path = path.child("default");
            if node.types.is_empty() && !schema.type_().is_empty() {
                // No value is of an unknown type.
                let found = validation::type_of(default);
                let why = format!(" in body must be of type {}: {}", schema.type_(), quote(found));
                self.errors.push(FieldError::type_invalid(&path, found, why));
            } else {
                self.default(default, &node, steps, &path);
            }
        }
        let below = |step, is_own| {
            steps
                .iter()
                .copied()
                .chain([step])
                .filter(|_| is_own)
                .collect::<Vec<_>>()
        };
        if let Some(items) = subschema(schema, Props::ITEMS) {
            self.schema(
                items,
                false,
                &below(None, !steps.is_empty()),
                &path.child("items"),
            );
        }
        for (name, property) in schema.properties().iter() {
            let is_own = !steps.is_empty() || (is_resource && OWN_FIELDS.contains(&name));
            self.schema(
                property,
                false,
                &below(Some(name), is_own),
                &path.child("properties").key(name),
            );
        }
    }

    fn default(&mut self, value: &Value, node: &Node, steps: &[Option<&str>], path: &FieldPath) {
        let mut errors = if steps.is_empty() {
            if has_unknown_fields(value, node, false) {
                let why = "must not have unknown fields";
                self.errors.push(FieldError::invalid(path, value.clone(), why));
            }
            embedded::validate(node, value, path)
        } else {
            in_resource(value, steps, path).into_iter().collect::<Vec<_>>()
        };
        if errors.is_empty() {
            errors = validation::validate(node, value, None, path.as_str());
        }
        // The value must be able to stay as it is, and to be new.
        for old in [Some(value), None] {
            if errors.is_empty() && self.budget > 0 {
                errors = rules::evaluate_default(node, value, old, path, &mut self.budget);
            }
        }
        self.errors.extend(errors);
    }
}

/// Checks a default of a resource's own fields by putting it into an otherwise valid resource.
fn in_resource(value: &Value, steps: &[Option<&str>], path: &FieldPath) -> Option<FieldError> {
    let wrapped = steps.iter().rev().fold(value.clone(), |inner, step| match step {
        Some(name) => json!({*name: inner}),
        None => json!([inner]),
    });
    let mut resource = wrapped.as_object()?.clone();
    resource.entry("apiVersion").or_insert("validation/v1".into());
    resource.entry("kind").or_insert("Validation".into());
    let errors = embedded::resource(&resource, &FieldPath::default());
    let why = || format!("must result in valid metadata: {}", aggregate(&errors));
    (!errors.is_empty()).then(|| FieldError::invalid(path, value.clone(), why()))
}

/// Whether pruning would change the value. `preserved` is true for the items of a list that
/// preserves unknown fields.
fn has_unknown_fields(value: &Value, node: &Node, preserved: bool) -> bool {
    let preserved = preserved || node.preserves_unknown;
    match value {
        Value::Object(map) => map.iter().any(|(name, value)| match node.field(name) {
            _ if node.embedded && OWN_FIELDS.contains(&name.as_str()) => false,
            Some(field) => has_unknown_fields(value, field, false),
            None => !preserved && node.allows_other_fields.is_none(),
        }),
        Value::Array(list) => node
            .items
            .as_deref()
            .is_some_and(|items| list.iter().any(|item| has_unknown_fields(item, items, preserved))),
        _ => false,
    }
}
