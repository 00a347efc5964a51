//! Finds the atomic lists, maps and structs in an apply configuration, which a merge would
//! replace as a whole.
//!
//! Follows `findAtomics` in `apiserver/pkg/admission/plugin/policy/mutating/patch/smd.go`.

use jsontree::Value;
use kubeschema::{ListKind, Schema, Shape};

use super::field_set::PathElement;

/// The paths of the atomic lists, maps and objects in `value`.
pub(super) fn atomics(value: &Value, schema: Schema<'_>) -> Vec<String> {
    let mut found = Vec::new();
    collect(value, schema, &mut String::new(), &mut found);
    found
}

fn collect(value: &Value, schema: Schema<'_>, path: &mut String, found: &mut Vec<String>) {
    let length = path.len();
    match (schema.shape(), value) {
        (Shape::Object(object), Value::Object(map)) => {
            if object.atomic {
                found.push(path.clone());
            }
            for (key, below) in map {
                if let Some((_, schema)) = object.field(key) {
                    path.push_str(&PathElement::field(key).to_string());
                    collect(below, schema, path, found);
                    path.truncate(length);
                }
            }
        }
        (Shape::Map { atomic: true, .. }, Value::Object(_)) => found.push(path.clone()),
        (Shape::List { item, kind, .. }, Value::Array(list)) => {
            if kind == ListKind::Atomic {
                found.push(path.clone());
            }
            for (i, below) in list.iter().enumerate() {
                path.push_str(&format!("[{i}]"));
                collect(below, item, path, found);
                path.truncate(length);
            }
        }
        _ => {}
    }
}
