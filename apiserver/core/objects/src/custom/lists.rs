//! Validates that items of set and map lists are unique (`pkg/apiserver/schema/listtype`, 1.36).

use std::collections::BTreeMap;

use jsontree::{Map, Value};

use super::schema::{ListType, Node};
use crate::field_error::{ErrorList, FieldError, FieldPath};

/// Reports duplicate items in lists of type `set` and `map`.
pub(super) fn repeated_items(node: &Node, value: &Value, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    if !node.below.keyed_lists {
        return errors;
    }
    match (&node.list, value) {
        (ListType::Set, Value::Array(list)) => duplicates(list.iter().cloned(), path, &mut errors),
        (ListType::Map(keys), Value::Array(list)) => {
            if let Some(at) = list.iter().position(|item| !item.is_null() && !item.is_object()) {
                let why = "must be an object for an array of list-type map";
                errors.push(FieldError::invalid(&path.index(at), list[at].clone(), why));
            } else {
                duplicates(list.iter().map(|item| identity(item, keys)), path, &mut errors);
            }
        }
        _ => {}
    }
    for (node, value, path) in node.children(value, path) {
        errors.extend(repeated_items(node, value, &path));
    }
    errors
}

fn identity(item: &Value, keys: &[String]) -> Value {
    let fields = keys
        .iter()
        .filter_map(|key| Some((key.clone(), item.get(key)?.clone())));
    Value::Object(fields.collect::<Map>())
}

/// Reports each duplicate value once, at its second occurrence.
fn duplicates(values: impl Iterator<Item = Value>, path: &FieldPath, errors: &mut ErrorList) {
    let mut seen: BTreeMap<String, usize> = BTreeMap::new();
    for (index, value) in values.enumerate() {
        let times = seen.entry(value.to_string()).or_default();
        *times += 1;
        if *times == 2 {
            errors.push(FieldError::duplicate(&path.index(index), value));
        }
    }
}
