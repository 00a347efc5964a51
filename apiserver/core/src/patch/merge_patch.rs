//! JSON merge patch (RFC 7386). As in upstream's library, `evanphx/json-patch` 4, objects within a list lose
//! their `null` fields too, unless the list replaces an object.

use apiserver_objects_core::status::ApiError;
use jsontree::{Map, Value};

pub(crate) fn apply(document: &mut Value, patch: Value) -> Result<(), ApiError> {
    if !patch.is_object() {
        return Err(ApiError::bad_request("Invalid JSON Patch"));
    }
    merge(document, patch);
    Ok(())
}

fn remove_null_fields(value: &mut Value) {
    match value {
        Value::Object(map) => {
            map.retain(|_, value| !value.is_null());
            map.values_mut().for_each(remove_null_fields);
        }
        Value::Array(list) => list.iter_mut().for_each(remove_null_fields),
        _ => {}
    }
}

fn merge(document: &mut Value, mut patch: Value) {
    if patch.is_array() && !document.is_object() {
        remove_null_fields(&mut patch);
    }
    let Value::Object(patch) = patch else {
        *document = patch;
        return;
    };
    if !document.is_object() {
        *document = Value::Object(Map::new());
    }
    if let Value::Object(map) = document {
        for (key, value) in patch {
            if value.is_null() {
                map.remove(&key);
            } else {
                merge(map.entry(key).or_insert(Value::Null), value);
            }
        }
    }
}
