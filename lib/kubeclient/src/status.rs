//! Builds the patches that write statuses.

use kube::core::ObjectMeta;
use serde_json::{Map, Value, json};

/// Returns a JSON merge patch between two statuses that applies only to this version of the object.
pub fn status_patch(meta: &ObjectMeta, old: Value, next: Value) -> Value {
    let mut patch = json!({"metadata": {"uid": meta.uid, "resourceVersion": meta.resource_version}});
    patch["status"] = difference(old, next);
    patch
}

fn difference(old: Value, new: Value) -> Value {
    match (old, new) {
        (Value::Object(mut old), Value::Object(new)) => {
            let mut changed = Map::new();
            for (key, value) in new {
                let before = old.remove(&key).unwrap_or_default();
                if before != value {
                    changed.insert(key, difference(before, value));
                }
            }
            changed.extend(old.into_iter().map(|(key, _)| (key, Value::Null)));
            Value::Object(changed)
        }
        (_, new) => new,
    }
}
