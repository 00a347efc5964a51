//! Limits the size and nesting depth of objects, so that every component can decode whatever is stored.

use apiserver_objects_core::field_error::{FieldError, FieldPath};
use apiserver_objects_core::{ApiError, Resource, tree};
use jsontree::RESERVED_KEY;
use jsontree::Value;

/// The maximum nesting depth of an object, including `managedFields`.
/// Clients can decode 127 levels, and wrapping the object in a list or a review adds a few levels.
pub(crate) const MAX_DEPTH: usize = 120;
/// The maximum size of a request body. It also applies to the results of patches and webhooks.
pub(crate) const MAX_BYTES: usize = 3 << 20;
/// The maximum [`decoded_size`] of an object's metadata, of its status, and of the rest.
/// That is about 200,000 nested objects. A CRD or an Endpoints object of `MAX_BYTES` has fewer.
const MAX_DECODED_BYTES: usize = 128 << 20;
/// The smallest allocation of a client's JSON map, and about the size of a struct in a list.
const OBJECT_BYTES: usize = 640;

/// Checks an object's size and depth before it is stored. An object that already exceeds a limit may be
/// updated as long as it doesn't grow, so that its finalizers can be removed.
///
/// # Errors
/// Returns 413 if the object is too large, and 422 if clients couldn't decode it.
pub fn check(new: &Value, old: Option<&Value>, resource: &Resource) -> Result<(), ApiError> {
    if is_small(new) && !may_add_reserved_key(new, old.unwrap_or_default()) {
        return Ok(());
    }
    let extent = Extent::measure(new);
    let before = || old.map(Extent::measure).unwrap_or_default();
    if extent.bytes > MAX_BYTES && extent.bytes > before().bytes {
        return Err(ApiError::request_entity_too_large(format!(
            "limit is {MAX_BYTES}"
        )));
    }
    if exceeds_decoded_size(new, old) {
        return Err(ApiError::request_entity_too_large(format!(
            "the object has so many items that it takes more than {} MiB when decoded",
            MAX_DECODED_BYTES >> 20
        )));
    }
    let why = if extent.depth > MAX_DEPTH && extent.depth > before().depth {
        format!("may not be nested more than {MAX_DEPTH} levels deep, including metadata.managedFields")
    } else if extent.has_reserved_key && !before().has_reserved_key {
        format!("may not contain the key {RESERVED_KEY:?}")
    } else {
        return Ok(());
    };
    let error = FieldError::forbidden(&FieldPath::new("<root>"), why);
    Err(resource.invalid(tree::name(new), &[error]))
}

/// Whether an object is certainly within the limits of size and depth. This visits only what has been edited.
fn is_small(object: &Value) -> bool {
    let size = object.size();
    let members = size.values * (size_of::<String>() + size_of::<Value>());
    let most_decoded = size.bytes + members + size.objects * OBJECT_BYTES;
    size.bytes <= MAX_BYTES && size.depth <= MAX_DEPTH && most_decoded <= MAX_DECODED_BYTES
}

/// This parses nothing. It misses only a key that a stored text spells with escapes, and such a key may stay.
fn may_add_reserved_key(value: &Value, old: &Value) -> bool {
    match value {
        Value::Object(map) => match map.text() {
            Some(text) => !map.is_part_of(old) && text.contains(RESERVED_KEY),
            None => map
                .iter()
                .any(|(name, below)| name == RESERVED_KEY || may_add_reserved_key(below, old)),
        },
        Value::Array(list) => list.iter().any(|item| may_add_reserved_key(item, old)),
        _ => false,
    }
}

/// Estimates the bytes that `value` takes in memory, as a JSON tree or as a client's structs.
fn decoded_size(value: &Value) -> usize {
    let allocated = match value {
        Value::Object(map) if !map.is_empty() => {
            let member = |(key, child): (&String, _)| size_of::<String>() + key.len() + decoded_size(child);
            OBJECT_BYTES + map.iter().map(member).sum::<usize>()
        }
        Value::Array(list) => {
            // An empty item still takes a whole struct.
            let least = |item: &Value| if item.is_object() { OBJECT_BYTES } else { 0 };
            list.iter().map(|item| decoded_size(item).max(least(item))).sum()
        }
        Value::String(text) => text.len(),
        _ => 0,
    };
    size_of::<Value>() + allocated
}

/// Metadata and status count separately, because they may grow while an oversized object is
/// scaled down or deleted.
fn exceeds_decoded_size(new: &Value, old: Option<&Value>) -> bool {
    let parts = |object: &Value| {
        let mut sizes = [0; 3];
        for (key, child) in object.as_object().into_iter().flatten() {
            let part = match key.as_str() {
                "metadata" => 0,
                "status" => 1,
                _ => 2,
            };
            sizes[part] += decoded_size(child);
        }
        sizes
    };
    let mut sizes = parts(new).into_iter().enumerate();
    sizes.any(|(part, size)| size > MAX_DECODED_BYTES && old.is_none_or(|old| size > parts(old)[part]))
}

/// The depth and size of a JSON value.
#[derive(Debug, Default)]
pub(crate) struct Extent {
    /// The nesting depth; zero for a scalar.
    pub depth: usize,
    pub values: usize,
    /// A lower bound for the size as JSON.
    pub bytes: usize,
    has_reserved_key: bool,
}

impl Extent {
    pub(crate) fn measure(value: &Value) -> Self {
        let mut extent = Self::default();
        extent.add(value, 1);
        extent
    }

    fn add(&mut self, value: &Value, level: usize) {
        self.values += 1;
        self.bytes += 1;
        match value {
            Value::Object(map) => {
                self.depth = self.depth.max(level);
                for (key, child) in map {
                    self.bytes += key.len();
                    self.has_reserved_key |= key == RESERVED_KEY;
                    self.add(child, level + 1);
                }
            }
            Value::Array(list) => {
                self.depth = self.depth.max(level);
                list.iter().for_each(|child| self.add(child, level + 1));
            }
            Value::String(text) => self.bytes += text.len(),
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{MAX_BYTES, MAX_DEPTH, RESERVED_KEY, check};
    use crate::registry::test_resource;
    use jsontree::json;

    #[test]
    fn only_an_object_that_is_beyond_a_limit_may_stay_there() {
        let resource = test_resource("controllerrevisions");
        let nested = |depth| (0..depth).fold(json!(1), |inner, _| json!({"a": inner}));
        assert_eq!(check(&nested(MAX_DEPTH), None, &resource), Ok(()));
        for (object, code) in [
            (nested(MAX_DEPTH + 1), 422),
            (json!({"data": {RESERVED_KEY: "x"}}), 422),
            (json!({"data": "x".repeat(MAX_BYTES)}), 413),
        ] {
            assert_eq!(
                check(&object, Some(&json!({})), &resource).unwrap_err().code,
                code
            );
            assert_eq!(check(&object, Some(&object), &resource), Ok(()));
            let [new, old] =
                [object, nested(1)].map(|tree| jsontree::parse_lazily(tree.to_string().as_bytes()).unwrap());
            assert_eq!(check(&new, Some(&old), &resource).unwrap_err().code, code);
        }
    }

    #[test]
    fn a_long_list_of_empty_items_is_refused_but_a_stored_one_can_be_wound_down() {
        let resource = test_resource("deployments");
        let with = |items| json!({"spec": {"replicas": 3, "sources": vec![json!({}); items]}});
        let stored = with(400_000);
        assert_eq!(check(&stored, None, &resource).unwrap_err().code, 413);
        assert!(check(&with(400_001), Some(&stored), &resource).is_err());
        assert_eq!(check(&with(399_999), Some(&stored), &resource), Ok(()));
        let mut ending = stored.clone();
        ending["spec"]["replicas"] = json!(0);
        ending["metadata"] = json!({"managedFields": [{"manager": "kubectl"}]});
        ending["status"] = json!({"conditions": [{"type": "Available"}]});
        assert_eq!(check(&ending, Some(&stored), &resource), Ok(()));
    }

    #[test]
    fn endpoints_and_schemas_that_fill_a_request_are_accepted() {
        let resource = test_resource("endpoints");
        let property = json!({"type": "object", "properties": {"name": {"type": "string"}}});
        for item in [json!({"ip": "10.20.30.40"}), property] {
            let count = MAX_BYTES / (item.to_string().len() + 1);
            assert_eq!(
                check(&json!({"spec": vec![item; count]}), None, &resource),
                Ok(())
            );
        }
    }
}
