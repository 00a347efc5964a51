//! The fields of a custom resource that its `scale` subresource shows.

use jsontree::Value;
use serde::Deserialize;

use crate::field_error::{ErrorList, FieldError, FieldPath};
use crate::tree;

/// The JSON paths in a CRD's `spec.versions[].subresources.scale`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ScalePaths {
    pub spec_replicas_path: String,
    pub status_replicas_path: String,
    pub label_selector_path: Option<String>,
}

fn steps(path: &str) -> Vec<&str> {
    path.trim_start_matches('.').split('.').collect()
}

impl ScalePaths {
    pub fn spec_replicas(&self, object: &Value) -> Option<i64> {
        tree::int(object, &steps(&self.spec_replicas_path))
    }

    pub fn status_replicas(&self, object: &Value) -> i64 {
        tree::int(object, &steps(&self.status_replicas_path)).unwrap_or(0)
    }

    /// Returns the object's label selector as a string, or an empty string if there is none.
    pub fn selector<'a>(&self, object: &'a Value) -> &'a str {
        let path = self.label_selector_path.as_deref();
        path.map_or("", |path| tree::text(object, &steps(path)))
    }

    pub fn set_replicas(&self, object: &mut Value, replicas: i64) {
        tree::set(object, &steps(&self.spec_replicas_path), replicas);
    }

    /// Validates the replica counts (`ValidateScaleSpec` and `ValidateScaleStatus`).
    pub(super) fn validate(&self, object: &Value, status_only: bool) -> ErrorList {
        let mut errors = ErrorList::new();
        let paths = [
            (&self.spec_replicas_path, !status_only),
            (&self.status_replicas_path, true),
        ];
        for (path, _) in paths.into_iter().filter(|(_, checked)| *checked) {
            let at = FieldPath::new(path);
            match tree::at(object, &steps(path)) {
                None => {}
                Some(Value::Number(number)) => match number.as_i64().unwrap_or(i64::MAX) {
                    negative if negative < 0 => {
                        errors.push(FieldError::invalid(
                            &at,
                            negative,
                            "should be a non-negative integer",
                        ));
                    }
                    large if large > i64::from(i32::MAX) => {
                        let why = format!("should be less than or equal to {}", i32::MAX);
                        errors.push(FieldError::invalid(&at, large, why));
                    }
                    _ => {}
                },
                Some(other) => {
                    let kind = match other {
                        Value::Bool(_) => "bool",
                        Value::String(_) => "string",
                        _ => "interface {}",
                    };
                    let why = format!("{path} accessor error: {other} is of the type {kind}, expected int64");
                    errors.push(FieldError::invalid(&at, 0, why));
                }
            }
        }
        errors
    }
}
