//! Prunes the defaults that end up in the metadata of embedded resources. A CRD's schema may have any fields
//! there, but an object has only those of `ObjectMeta` (`pkg/apiserver/schema/defaulting/prune.go`, 1.36).

use jsontree::Value;
use kubeschema::{Schema, Shape};

use super::schema::Node;
use crate::field_validation::normalize;

/// Prunes the default of `node`, and those of its `metadata` if it is an embedded resource.
pub(super) fn prune(node: &mut Node) {
    if !(node.below.embedded && node.below.defaults) {
        return;
    }
    let Some(object_meta) = object_meta() else { return };
    if let Some(mut default) = node.default.take() {
        prune_value(&mut default, node, object_meta);
        node.default = Some(default);
    }
    if node.embedded
        && let Some((_, metadata)) = node.properties.iter_mut().find(|(name, _)| name == "metadata")
    {
        prune_schema(metadata, object_meta);
    }
}

fn object_meta() -> Option<Schema<'static>> {
    kubeschema::schema_for("", "v1", "ConfigMap")?.field("metadata")
}

/// Prunes the metadata of each embedded resource in `value`.
fn prune_value(value: &mut Value, node: &Node, object_meta: Schema<'_>) {
    match value {
        Value::Object(map) => {
            for (name, below) in map.iter_mut() {
                if node.embedded && name == "metadata" {
                    drop_unknown(below, object_meta);
                } else if let Some(field) = node.field(name) {
                    prune_value(below, field, object_meta);
                }
            }
        }
        Value::Array(list) => {
            if let Some(items) = node.items.as_deref() {
                for item in list {
                    prune_value(item, items, object_meta);
                }
            }
        }
        _ => {}
    }
}

/// Prunes the defaults in and below `node`, which describes a part of `ObjectMeta` that has the type `known`.
fn prune_schema(node: &mut Node, known: Schema<'_>) {
    if let Some(default) = &mut node.default {
        drop_unknown(default, known);
    }
    match known.shape() {
        Shape::Object(object) => {
            for (name, property) in &mut node.properties {
                match object.field(name) {
                    Some((_, field)) => prune_schema(property, field),
                    None => property.default = None,
                }
            }
        }
        Shape::List { item, .. } => {
            if let Some(items) = node.items.as_deref_mut() {
                prune_schema(items, item);
            }
        }
        _ => {}
    }
}

fn drop_unknown(value: &mut Value, known: Schema<'_>) {
    // The validation of the CRD or of the object reports a wrong type.
    let _has_wrong_type = normalize(value, known);
}
