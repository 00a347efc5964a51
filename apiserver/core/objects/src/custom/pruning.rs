//! Prunes unknown fields and disallowed nulls from custom resources, and applies their schema's defaults.
//!
//! Each function returns whether it changed anything.
//! Follows `pkg/apiserver/schema/{pruning,defaulting}` (1.36).

use jsontree::Value;
use kubeschema::{Schema, Shape, Type};

use super::schema::Node;
use super::validation::{as_integer, validate};
use crate::field_error::ErrorList;

/// Removes fields that aren't in the schema. Metadata is left unchanged.
pub(super) fn prune(value: &mut Value, schema: Schema<'_>) -> bool {
    if matches!(schema.ty(), Type::Builtin { .. }) {
        return false;
    }
    match (schema.shape(), value) {
        (Shape::Object(object), Value::Object(map)) => {
            let before = map.len();
            let mut changed = false;
            map.retain(|key, value| match object.field(key) {
                Some((_, schema)) => {
                    changed |= prune(value, schema);
                    true
                }
                None => object.def.preserve_unknown,
            });
            changed || map.len() != before
        }
        (Shape::List { item, .. }, Value::Array(list)) => list
            .iter_mut()
            .fold(false, |changed, entry| prune(entry, item) | changed),
        (Shape::Map { value: inner, .. }, Value::Object(map)) => map
            .values_mut()
            .fold(false, |changed, entry| prune(entry, inner) | changed),
        _ => false,
    }
}

/// Removes nulls from non-nullable fields that have no default (`PruneNonNullableNullsWithoutDefaults`).
/// Also turns `1.0` into `1`, as Go's encoder does.
pub(super) fn prune_nulls(value: &mut Value, node: Option<&Node>) -> bool {
    match value {
        Value::Object(map) => {
            let before = map.len();
            let mut changed = false;
            map.retain(|key, value| {
                let schema = node.and_then(|node| node.field(key));
                if value.is_null()
                    && schema.is_some_and(|schema| !schema.nullable && schema.default.is_none())
                {
                    return false;
                }
                changed |= prune_nulls(value, schema);
                true
            });
            changed || map.len() != before
        }
        Value::Array(list) => {
            let schema = node.and_then(|node| node.items.as_deref());
            list.iter_mut()
                .fold(false, |changed, entry| prune_nulls(entry, schema) | changed)
        }
        _ => whole(value, node).map(|whole| *value = whole.into()).is_some(),
    }
}

/// Validates the nulls that [`prune_nulls`] would remove. `at` is the path of `value`.
pub(super) fn validate_nulls(value: &Value, node: &Node, at: &str) -> ErrorList {
    let mut errors = ErrorList::new();
    match value {
        Value::Null if !node.nullable && node.default.is_none() => return validate(node, value, None, at),
        Value::Object(map) => {
            for (key, value) in map.iter().filter(|(_, value)| may_hold_null(value)) {
                if let Some(node) = node.field(key) {
                    errors.extend(validate_nulls(value, node, &format!("{at}.{key}")));
                }
            }
        }
        Value::Array(list) => {
            let items = list.iter().enumerate();
            for (index, item) in items.filter(|(_, item)| !item.is_null() && may_hold_null(item)) {
                if let Some(node) = node.items.as_deref() {
                    errors.extend(validate_nulls(item, node, &format!("{at}[{index}]")));
                }
            }
        }
        _ => {}
    }
    errors
}

fn may_hold_null(value: &Value) -> bool {
    matches!(value, Value::Null | Value::Object(_) | Value::Array(_))
}

/// An invalid float stays one, because an integer is compared with only the whole part of a limit.
fn whole(value: &Value, node: Option<&Node>) -> Option<i64> {
    let float = value.as_f64().filter(|x| value.is_f64() && x.fract() == 0.0)?;
    match node {
        Some(node) if node.types.contains(&"integer") => as_integer(float),
        Some(node) if !validate(node, value, None, "").is_empty() => None,
        _ => float.to_string().parse().ok(),
    }
}

/// Applies defaults to missing fields, and to nulls in non-nullable fields.
pub(super) fn fill_defaults(value: &mut Value, node: &Node) -> bool {
    if !node.below.defaults {
        return false;
    }
    let forbidden_null = |value: &Value, schema: &Node| value.is_null() && !schema.nullable;
    let mut changed = false;
    match value {
        Value::Object(map) => {
            for (name, property) in &node.properties {
                if let Some(default) = &property.default
                    && map.get(name).is_none_or(|value| forbidden_null(value, property))
                {
                    map.insert(name.clone(), default.clone());
                    changed = true;
                }
            }
            for (name, value) in map.iter_mut() {
                let Some(schema) = node.field(name) else { continue };
                changed |= fill_null(value, schema) | fill_defaults(value, schema);
            }
        }
        Value::Array(list) => {
            if let Some(schema) = node.items.as_deref() {
                for value in list {
                    changed |= fill_null(value, schema) | fill_defaults(value, schema);
                }
            }
        }
        _ => {}
    }
    changed
}

fn fill_null(value: &mut Value, schema: &Node) -> bool {
    match &schema.default {
        Some(default) if value.is_null() && !schema.nullable => {
            *value = default.clone();
            true
        }
        _ => false,
    }
}
