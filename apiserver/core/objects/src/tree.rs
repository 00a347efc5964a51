//! Reading and writing object trees.
//!
//! Reads never fail: a missing field or a field of another type reads as absent, like the zero value in a Go
//! object. Schema validation reports wrong types earlier.

use jsontree::{Map, Value};

/// The value at a path of object fields, or `None`.
pub fn at<'a>(value: &'a Value, path: &[&str]) -> Option<&'a Value> {
    path.iter()
        .try_fold(value, |value, field| value.get(field))
        .filter(|value| !value.is_null())
}

/// The string at a path; empty when absent.
pub fn text<'a>(value: &'a Value, path: &[&str]) -> &'a str {
    at(value, path).and_then(Value::as_str).unwrap_or("")
}

/// The integer at a path.
pub fn int(value: &Value, path: &[&str]) -> Option<i64> {
    at(value, path).and_then(Value::as_i64)
}

/// Returns the list at a path as a mutable slice, which is empty if the list is absent.
pub fn list_mut<'a>(value: &'a mut Value, path: &[&str]) -> &'a mut [Value] {
    path.iter()
        .try_fold(value, |value, field| value.get_mut(field))
        .and_then(Value::as_array_mut)
        .map_or(&mut [], Vec::as_mut_slice)
}

/// Returns the fields of `value`, after replacing it with an empty map if it isn't one.
fn object_of(value: &mut Value) -> &mut Map {
    if !value.is_object() {
        *value = Value::Object(Map::new());
    }
    value
        .as_object_mut()
        .expect("the value was replaced with an object above")
}

/// Sets the value at a path, creating missing parents.
pub fn set(value: &mut Value, path: &[&str], new: impl Into<Value>) {
    let Some((last, parents)) = path.split_last() else {
        return;
    };
    let parent = parents.iter().fold(value, |value, field| {
        object_of(value).entry(*field).or_insert(Value::Null)
    });
    object_of(parent).insert((*last).to_owned(), new.into());
}

/// Removes and returns the value at a path.
pub fn remove(value: &mut Value, path: &[&str]) -> Option<Value> {
    let (last, parents) = path.split_last()?;
    let parent = parents
        .iter()
        .try_fold(value, |value, field| value.get_mut(field))?;
    parent.as_object_mut()?.remove(last)
}

/// Copies the field at `path` from `old` to `new`, or removes it from `new` if `old` lacks it.
pub fn restore(new: &mut Value, old: &Value, path: &[&str]) {
    match at(old, path) {
        Some(value) if at(new, path) == Some(value) => {}
        Some(value) => set(new, path, value.clone()),
        None => drop(remove(new, path)),
    }
}

/// Returns the parts of `value` at `paths`. A path applies to each item of a list on its way.
pub fn pick(value: &Value, paths: &[&[&str]]) -> Value {
    let member = |(name, below): (&String, &Value)| {
        let rest = paths
            .iter()
            .filter_map(|path| path.strip_prefix(&[name.as_str()]));
        let rest: Vec<_> = rest.collect();
        (!rest.is_empty()).then(|| (name.clone(), pick(below, &rest)))
    };
    match value {
        _ if paths.iter().any(|path| path.is_empty()) => value.clone(),
        Value::Array(items) => items.iter().map(|item| pick(item, paths)).collect(),
        Value::Object(map) => map.iter().filter_map(member).collect(),
        _ => value.clone(),
    }
}

/// Whether two maps are equal, apart from the fields `ignored`.
pub fn equal_except(a: Option<&Value>, b: Option<&Value>, ignored: &[&str]) -> bool {
    let (Some(Value::Object(a)), Some(Value::Object(b))) = (a, b) else {
        return a == b;
    };
    let counts = |(name, _): &(&String, &Value)| !ignored.contains(&name.as_str());
    a.iter().filter(counts).eq(b.iter().filter(counts))
}

/// Compares two values, treating absent, null and empty as equal (upstream's "semantic equality").
pub fn same(a: Option<&Value>, b: Option<&Value>) -> bool {
    match (a.filter(|v| !is_empty(v)), b.filter(|v| !is_empty(v))) {
        (None, None) => true,
        (Some(a), Some(b)) if a.shares(b) => true,
        (Some(Value::Object(a)), Some(Value::Object(b))) => {
            a.iter().all(|(key, value)| same(Some(value), b.get(key)))
                && b.iter()
                    .all(|(key, value)| a.contains_key(key) || is_empty(value))
        }
        (Some(Value::Array(a)), Some(Value::Array(b))) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| same(Some(a), Some(b)))
        }
        (Some(a), Some(b)) => a == b,
        _ => false,
    }
}

/// Like [`same`], but ignores the fields at the `ignored` paths.
pub fn same_except(a: &Value, b: &Value, ignored: &[[&str; 2]]) -> bool {
    let [a, b] = [a, b].map(|object| {
        let mut rest = object.clone();
        for path in ignored {
            remove(&mut rest, path);
        }
        rest
    });
    same(Some(&a), Some(&b))
}

/// Whether the value is null, an empty list or an empty map.
#[inline]
pub fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        _ => false,
    }
}

pub fn name(object: &Value) -> &str {
    text(object, &["metadata", "name"])
}

pub fn namespace(object: &Value) -> &str {
    text(object, &["metadata", "namespace"])
}

pub fn uid(object: &Value) -> &str {
    text(object, &["metadata", "uid"])
}

pub fn resource_version(object: &Value) -> &str {
    text(object, &["metadata", "resourceVersion"])
}

pub fn annotation<'a>(object: &'a Value, key: &str) -> Option<&'a str> {
    at(object, &["metadata", "annotations", key]).and_then(Value::as_str)
}

pub fn label<'a>(object: &'a Value, key: &str) -> Option<&'a str> {
    at(object, &["metadata", "labels", key]).and_then(Value::as_str)
}

#[cfg(test)]
mod tests {
    use super::*;
    use jsontree::json;

    #[test]
    fn paths_read_write_and_restore() {
        let mut object = json!({"spec": {"a": 1, "n": null}});
        assert_eq!(int(&object, &["spec", "a"]), Some(1));
        assert!(at(&object, &["spec", "n"]).is_none());
        set(&mut object, &["status", "phase"], "Active");
        assert_eq!(text(&object, &["status", "phase"]), "Active");
        restore(&mut object, &json!({"spec": {"a": 2}}), &["spec"]);
        assert_eq!(object["spec"], json!({"a": 2}));
        restore(&mut object, &json!({}), &["status"]);
        assert!(object.get("status").is_none());
    }

    #[test]
    fn absent_null_and_empty_are_the_same() {
        assert!(same(
            Some(&json!({"a": [], "b": 1})),
            Some(&json!({"b": 1, "c": null}))
        ));
        assert!(!same(Some(&json!({"a": ""})), Some(&json!({}))));
        assert!(same(None, Some(&json!({}))));
        assert!(!same(Some(&json!([1])), None));
    }
}
