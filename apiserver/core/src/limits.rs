//! Limits the size and nesting depth of objects, so that every component can decode whatever is stored.

use crate::field_error::{FieldError, FieldPath};
use crate::{ApiError, Resource, tree};
use kubeschema::json::RESERVED_KEY;
use serde_json::Value;

/// The maximum nesting depth of an object, including `managedFields`. Clients can decode 127 levels, and wrapping the
/// object in a list or a review adds a few levels.
pub(crate) const MAX_DEPTH: usize = 120;
/// The maximum size of a request body. It also applies to the results of patches and webhooks.
pub(crate) const MAX_BYTES: usize = 3 << 20;

/// Checks an object's size and depth before it is stored. An object that already exceeds a limit may be updated as long
/// as it doesn't grow, so that its finalizers can be removed.
///
/// # Errors
/// Returns 413 if the object is too large, and 422 if clients couldn't decode it.
pub fn check(new: &Value, old: Option<&Value>, resource: &Resource) -> Result<(), ApiError> {
    let extent = Extent::measure(new);
    let before = || old.map(Extent::measure).unwrap_or_default();
    if extent.bytes > MAX_BYTES && extent.bytes > before().bytes {
        return Err(ApiError::request_entity_too_large(format!(
            "limit is {MAX_BYTES}"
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
    use serde_json::json;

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
        }
    }
}
