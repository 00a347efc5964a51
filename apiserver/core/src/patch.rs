//! Patches: JSON patch, JSON merge patch and strategic merge patch.
//!
//! [`patch`] returns the patched object in normal form (see [`crate::field_validation`]).
//! Defaulting, admission and validation follow. Apply patches are in [`crate::apply`].
//!
//! Follows `apiserver/pkg/endpoints/handlers/patch.go` (1.36) for limits, codes and texts.

mod json_patch;
pub(crate) mod merge_patch;
mod strategic;
mod strategic_order;

pub(crate) use json_patch::stops_at_test;

use std::fmt::{Display, Write as _};

use apiserver_objects_core::custom::check_subschemas;
use apiserver_objects_core::field_error::{FieldError, FieldPath};
use apiserver_objects_core::field_validation::{
    Blanks, Decoded, Target, in_normal_form, normalize_change, parse_json, report_problems,
};
use apiserver_objects_core::options::FieldValidation;
use apiserver_objects_core::resource::Resource;
use apiserver_objects_core::status::{ApiError, Reason};
use apiserver_objects_core::tree;
use jsontree::{Map, Value};
use kubeschema::{Schema, Shape};

/// The kind of a patch, from its content type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PatchType {
    Json,
    Merge,
    Strategic,
    Apply,
}

impl PatchType {
    /// The patch types of a resource and of its subresources.
    /// The handler and both OpenAPI documents use this list.
    pub fn accepted_by(resource: &Resource) -> &'static [Self] {
        if resource.custom {
            &[Self::Json, Self::Merge, Self::Apply]
        } else {
            &[Self::Json, Self::Merge, Self::Strategic, Self::Apply]
        }
    }

    /// The patch type of a request. `media_type` has no parameters.
    ///
    /// # Errors
    /// 415 if the resource doesn't accept it.
    pub fn from_media_type(media_type: &str, resource: &Resource) -> Result<Self, ApiError> {
        let accepted = Self::accepted_by(resource);
        let found = accepted.iter().find(|kind| kind.media_type() == media_type);
        found.copied().ok_or_else(|| unsupported(accepted))
    }

    pub fn media_type(&self) -> &'static str {
        match self {
            Self::Json => "application/json-patch+json",
            Self::Merge => "application/merge-patch+json",
            Self::Strategic => "application/strategic-merge-patch+json",
            Self::Apply => "application/apply-patch+yaml",
        }
    }
}

fn unsupported(accepted: &[PatchType]) -> ApiError {
    let media_types: Vec<&str> = accepted.iter().map(PatchType::media_type).collect();
    ApiError::unsupported_media_type(&media_types)
}

/// Applies a patch to `current` and returns the normalized result.
///
/// # Errors
/// 400 for a patch that does not parse or is malformed, 413 for too many operations, 415 for a
/// strategic patch without a schema and for an apply patch, 422 for a patch that does not apply
/// or gives no valid object.
pub fn patch(
    kind: PatchType,
    patch: &[u8],
    current: &Value,
    target: Target<'_>,
) -> Result<Decoded, ApiError> {
    let (mut patched, mut problems) = merged(kind, patch, current, target)?;
    if let Some(schema) = target.schema {
        let known = in_normal_form(current, schema);
        unknown_fields(&patched, known, schema, &mut String::new(), &mut problems);
    }
    let blanks = Blanks::new(&patched, current, target.schema);
    // The error shows the object before it was normalized.
    // Patching again costs less than a copy for every request.
    let invalid = |why: &dyn Display| match merged(kind, patch, current, target) {
        Ok((shown, _)) => not_valid(&shown, &why.to_string()),
        Err(error) => error,
    };
    if let Some(schema) = target.schema {
        normalize_change(&mut patched, current, schema).map_err(|error| {
            let again = (kind == PatchType::Strategic).then(|| merged(kind, patch, current, target));
            let misfit = again.and_then(|again| misfit(&again.ok()?.0, schema));
            invalid(&misfit.unwrap_or_else(|| error.to_string()))
        })?;
    }
    check_subschemas(&patched, Some(current)).map_err(|e| invalid(&e))?;
    let warnings = report_problems(&problems, target.validation).map_err(|e| invalid(&e))?;
    Ok(Decoded {
        value: patched,
        warnings,
        blanks,
    })
}

/// Returns the patched object, and the duplicate and unknown fields of the patch itself.
fn merged(
    kind: PatchType,
    patch: &[u8],
    current: &Value,
    target: Target<'_>,
) -> Result<(Value, Vec<String>), ApiError> {
    let mut problems = Vec::new();
    let mut patched = match kind {
        PatchType::Json => {
            let patched = json_patch_typed(patch, current, target.schema)?;
            if target.validation != FieldValidation::Ignore {
                problems = operation_problems(patch);
            }
            patched
        }
        PatchType::Merge => {
            let parsed = parse_json(patch, None).map_err(|e| ApiError::bad_request(e.to_string()))?;
            problems = parsed.problems;
            let mut patched = current.clone();
            merge_patch::apply(&mut patched, parsed.value)?;
            patched
        }
        PatchType::Strategic => {
            let Some(schema) = target.schema else {
                return Err(unsupported(&[PatchType::Json, PatchType::Merge]));
            };
            let parsed = parse_json(patch, None).map_err(|e| ApiError::bad_request(e.to_string()))?;
            problems = parsed.problems;
            let mut patch = parsed.value;
            whole_numbers(&mut patch);
            strategic::apply(current, patch, schema)?
        }
        PatchType::Apply => {
            return Err(unsupported(&[
                PatchType::Json,
                PatchType::Merge,
                PatchType::Strategic,
            ]));
        }
    };
    if !patched.is_object() {
        return Err(not_valid(&patched, "json: cannot unmarshal into an object"));
    }
    // No patch changes an object's type. As upstream, a strategic patch ignores the attempt.
    for field in ["apiVersion", "kind"] {
        if !patched[field].is_string() && !patched[field].is_null() {
            return Err(not_valid(&patched, &format!("{field} must be a string")));
        }
        let given = tree::text(&patched, &[field]);
        let expected = tree::text(current, &[field]);
        if kind != PatchType::Strategic && !given.is_empty() && !expected.is_empty() && given != expected {
            return Err(not_valid(&patched, &format!("{field} must be {expected}")));
        }
        tree::restore(&mut patched, current, &[field]);
    }
    Ok((patched, problems))
}

/// Returns the unknown and duplicate fields in the operations of a JSON patch.
fn operation_problems(patch: &[u8]) -> Vec<String> {
    const MAX_PROBLEMS: usize = 100;
    let Ok(parsed) = parse_json(patch, None) else {
        return Vec::new();
    };
    let operations = parsed.value.as_array().into_iter().flatten().enumerate();
    let unknown = operations.flat_map(|(index, operation)| {
        let keys = operation.as_object().into_iter().flat_map(Map::keys);
        keys.filter(|key| !matches!(key.as_str(), "op" | "path" | "from" | "value"))
            .map(move |key| format!("unknown field \"[{index}].{key}\""))
    });
    let all = unknown.chain(parsed.problems).take(MAX_PROBLEMS);
    all.map(|problem| format!("json patch {problem}")).collect()
}

/// Describes the first value that should be a struct, a map or a list, but isn't. Upstream doesn't decode the
/// result of a strategic patch, but converts it, with other messages (`apimachinery/pkg/runtime/converter.go`).
fn misfit(value: &Value, schema: Schema<'_>) -> Option<String> {
    let expected = match (schema.shape(), value) {
        (Shape::Scalar(_) | Shape::Any(_), _) => return None,
        (Shape::Object(_) | Shape::Map { .. }, Value::Object(map)) => {
            return map
                .iter()
                .find_map(|(key, value)| misfit(value, schema.field(key)?));
        }
        (Shape::List { item, .. }, Value::Array(list)) => {
            return list.iter().find_map(|value| misfit(value, item));
        }
        (Shape::Object(_), _) => "struct from:",
        (Shape::Map { .. }, _) => "map from",
        (Shape::List { .. }, _) => "slice from",
    };
    let found = match value {
        Value::Null => return None,
        Value::Bool(_) => "bool",
        Value::Number(number) if number.is_f64() => "float64",
        Value::Number(_) => "int64",
        Value::String(_) => "string",
        Value::Array(_) => "slice",
        Value::Object(_) => "map",
    };
    Some(format!("cannot restore {expected} {found}"))
}

/// Rewrites numbers such as `2.0` as integers, which upstream accepts for integer fields in a
/// strategic patch.
fn whole_numbers(value: &mut Value) {
    match value {
        Value::Number(number) if number.is_f64() => {
            if let Some(Ok(whole)) = number.to_string().strip_suffix(".0").map(str::parse::<i64>) {
                *value = whole.into();
            }
        }
        Value::Array(list) => list.iter_mut().for_each(whole_numbers),
        Value::Object(map) => map.values_mut().for_each(whole_numbers),
        _ => {}
    }
}

/// Applies a JSON patch with an empty `spec` and `status` filled in.
/// Go's typed objects always have both, so a patch may add fields below them.
fn json_patch_typed(patch: &[u8], current: &Value, schema: Option<Schema<'_>>) -> Result<Value, ApiError> {
    let builtin = schema.filter(|schema| std::ptr::eq(schema.table(), kubeschema::builtin()));
    let is_struct = |name: &str| {
        let field = builtin.and_then(|schema| schema.field(name));
        field.is_some_and(|field| field.object().is_some())
    };
    let missing: Vec<&str> = ["spec", "status"]
        .into_iter()
        .filter(|name| current.get(*name).is_none() && is_struct(name))
        .collect();
    if missing.is_empty() {
        return json_patch::apply(patch, current);
    }
    let mut whole = current.clone();
    for name in &missing {
        whole[*name] = Value::Object(Map::new());
    }
    let mut patched = json_patch::apply(patch, &whole)?;
    if let Value::Object(map) = &mut patched {
        for name in missing {
            if map
                .get(name)
                .and_then(Value::as_object)
                .is_some_and(Map::is_empty)
            {
                map.remove(name);
            }
        }
    }
    Ok(patched)
}

/// Returns the error for a patch whose result isn't a valid object of the kind.
fn not_valid(patched: &Value, why: &str) -> ApiError {
    let error = FieldError::invalid(&FieldPath::new("patch"), patched.to_string(), why);
    ApiError::invalid("", "", "", &[error])
}

/// Returns the error for a patch that can't be applied to the object.
fn unprocessable() -> ApiError {
    ApiError::new(
        422,
        Reason::Invalid,
        "the server rejected our request due to an error in our request",
    )
}

/// Reports the unknown fields of `value`, except in what it shares with `old`.
fn unknown_fields(
    value: &Value,
    old: &Value,
    schema: Schema<'_>,
    path: &mut String,
    problems: &mut Vec<String>,
) {
    let length = path.len();
    match (schema.shape(), value) {
        _ if value.shares(old) => {}
        (Shape::Object(object), Value::Object(map)) => {
            for (key, value) in map {
                let dot = if length == 0 { "" } else { "." };
                match object.field(key) {
                    Some(_) if !value.is_object() && !value.is_array() => {}
                    Some((_, schema)) => {
                        path.push_str(dot);
                        path.push_str(key);
                        unknown_fields(value, &old[key], schema, path, problems);
                        path.truncate(length);
                    }
                    None if object.def.preserve_unknown => {}
                    None => problems.push(format!("unknown field \"{path}{dot}{key}\"")),
                }
            }
        }
        (Shape::Map { value: inner, .. }, Value::Object(map)) => {
            for (key, value) in map.iter().filter(|(_, value)| !value.is_string()) {
                path.push('.');
                path.push_str(key);
                unknown_fields(value, &old[key], inner, path, problems);
                path.truncate(length);
            }
        }
        (Shape::List { item, .. }, Value::Array(list)) => {
            for (i, value) in list
                .iter()
                .enumerate()
                .filter(|(i, value)| !value.shares(&old[*i]))
            {
                let _ = write!(path, "[{i}]");
                unknown_fields(value, &old[i], item, path, problems);
                path.truncate(length);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod sharing_tests;
#[cfg(test)]
mod tests;
