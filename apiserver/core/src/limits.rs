//! The size and depth of objects. Whatever is stored must be readable for every component.

use crate::field_error::{FieldError, FieldPath};
use crate::{ApiError, Resource, tree};
use kubeschema::json::RESERVED_KEY;
use serde_json::Value;

/// Levels of maps and lists, `managedFields` included. Clients read 127, and lists and reviews add a few.
pub(crate) const MAX_DEPTH: usize = 120;
/// The limit of request bodies. Patches and webhooks can't make a larger object either.
pub(crate) const MAX_BYTES: usize = 3 << 20;

/// Checks an object before it is stored. One that is beyond a limit already may stay so, or its finalizers couldn't be
/// removed.
///
/// # Errors
/// 413 if it is too large, 422 if clients couldn't read it.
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
    Err(ApiError::invalid(
        &resource.gvr.group,
        &resource.kind,
        tree::name(new),
        &[error],
    ))
}

/// The measurements of a tree.
#[derive(Debug, Default)]
pub(crate) struct Extent {
    /// Zero for a scalar.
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
