//! Decodes request bodies: checks for unknown and duplicate fields and wrong types, and
//! normalizes the result.
//!
//! [`decode`] is the only entry point for JSON, YAML and protobuf bodies. Its result is in **normal form**,
//! the form in which upstream's typed objects would print: unknown fields are dropped (with a warning or an
//! error, as `fieldValidation` says), `null`s, empty lists and maps and plain zero values are absent, times
//! are in UTC and quantities canonical. [`normalize`] brings a patched tree to the same form.
//!
//! Custom resources use their own schema, if they have one: unknown fields are dropped unless the schema
//! preserves them, and nothing else changes. Schema validation reports wrong types later.
//!
//! Follows `apiserver/pkg/endpoints/handlers/{create,update,rest}.go` and `sigs.k8s.io/json` (1.36).

mod blanks;
mod check;
mod parse;

use jsontree::Value;
use kubeschema::Schema;
use kubeschema::protobuf::{self, ProtobufError};

use self::parse::YAML_ERRORS;
use crate::GroupVersionKind;
use crate::field_error::{FieldError, FieldPath, quote};
use crate::options::FieldValidation;
use crate::status::ApiError;
use crate::tree;

pub use blanks::Blanks;
pub use blanks::{is_built_in, is_declared_atomic};
pub use check::{TypeError, in_normal_form, normalize, normalize_change};
pub use parse::with_valid_unicode;
pub use parse::{Parsed, SyntaxError, parse_json, parse_yaml};

/// The encoding of a request body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BodyFormat {
    Json,
    Yaml,
    Protobuf,
}

impl BodyFormat {
    /// The format for a content type. A missing one means JSON. `None` leads to status 415.
    pub fn from_content_type(content_type: &str) -> Option<Self> {
        match content_type.split(';').next().unwrap_or_default().trim() {
            "" | "application/json" | "*/*" => Some(Self::Json),
            "application/yaml" | "application/x-yaml" | "text/yaml" => Some(Self::Yaml),
            "application/vnd.kubernetes.protobuf" => Some(Self::Protobuf),
            _ => None,
        }
    }
}

/// The kind, schema and field validation mode with which a body is decoded.
#[derive(Clone, Copy)]
pub struct Target<'s> {
    /// The endpoint's kind, used if the body lacks `apiVersion` or `kind`.
    pub kind: &'s GroupVersionKind,
    /// The kind's schema; `None` for a custom resource without one.
    pub schema: Option<Schema<'s>>,
    pub validation: FieldValidation,
}

/// A decoded and normalized request body.
#[derive(Debug, Clone, PartialEq)]
pub struct Decoded {
    pub value: Value,
    /// Texts for `Warning` headers.
    pub warnings: Vec<String>,
    /// The dropped values that count for field ownership.
    pub blanks: Blanks,
}

/// Decodes and normalizes a request body.
///
/// # Errors
/// Returns 400 for a syntax error, an unexpected kind or a wrong type.
/// With [`FieldValidation::Strict`], it also does so for unknown or duplicate fields.
pub fn decode(body: &[u8], format: BodyFormat, target: Target<'_>) -> Result<Decoded, ApiError> {
    let parsed = match format {
        BodyFormat::Json => parse_json(body, target.schema),
        BodyFormat::Yaml => parse_yaml(body, target.schema),
        BodyFormat::Protobuf => return decode_protobuf(body, target),
    };
    let mut parsed = parsed.map_err(|e| unrecognized(body, target, &e.to_string()))?;
    // Go decodes `null` to an empty object.
    if parsed.value.is_null() && format == BodyFormat::Json {
        parsed.value = jsontree::Map::new().into();
    }
    if !parsed.value.is_object() {
        let why = "couldn't get version/kind; json parse error: json: cannot unmarshal into Go value of type struct \
                   { APIVersion string \"json:\\\"apiVersion,omitempty\\\"\"; Kind string \
                   \"json:\\\"kind,omitempty\\\"\" }";
        return Err(unrecognized(body, target, why));
    }
    for field in ["apiVersion", "kind"] {
        if !parsed.value[field].is_string() && !parsed.value[field].is_null() {
            let why = format!("couldn't get version/kind; json parse error: {field} must be a string");
            return Err(unrecognized(body, target, &why));
        }
    }
    let is_blank = tree::text(&parsed.value, &["kind"]).is_empty();
    if is_blank && target.schema.is_some_and(check::is_custom) {
        return Err(unrecognized(body, target, "Object 'Kind' is missing"));
    }
    check_custom_kind(&parsed.value, target.kind)?;
    complete_kind(&mut parsed.value, target.kind)?;
    finish(parsed.value, &parsed.problems, target)
}

fn decode_protobuf(body: &[u8], target: Target<'_>) -> Result<Decoded, ApiError> {
    let mut value = match protobuf::decode_as(body, target.kind) {
        Ok((_, value)) => value,
        Err(error @ ProtobufError::UnknownKind { .. }) => {
            return Err(ApiError::bad_request(error.to_string()));
        }
        Err(error) => return Err(unrecognized(body, target, &error.to_string())),
    };
    complete_kind(&mut value, target.kind)?;
    finish(value, &[], target)
}

/// Normalizes the object, and reports the parser's `problems` according to `fieldValidation`.
fn finish(mut value: Value, problems: &[String], target: Target<'_>) -> Result<Decoded, ApiError> {
    let blanks = Blanks::new(&value, &Value::Null, target.schema);
    if let Some(schema) = target.schema {
        normalize(&mut value, schema).map_err(|e| cannot_be_handled(target.kind, e))?;
    }
    let warnings =
        report_problems(problems, target.validation).map_err(|why| cannot_be_handled(target.kind, why))?;
    Ok(Decoded {
        value,
        warnings,
        blanks,
    })
}

/// An object has unknown or duplicate fields, and field validation is strict.
#[derive(Debug, thiserror::Error)]
#[error("strict decoding error: {}", .0.join(", "))]
pub struct StrictError(Vec<String>);

/// Turns unknown and duplicate fields into warnings or an error, according to `validation`.
pub fn report_problems(problems: &[String], validation: FieldValidation) -> Result<Vec<String>, StrictError> {
    match validation {
        FieldValidation::Strict if !problems.is_empty() => Err(StrictError(problems.to_vec())),
        FieldValidation::Warn => Ok(problems.iter().flat_map(|problem| warnings(problem)).collect()),
        _ => Ok(Vec::new()),
    }
}

/// Splits a multi-line YAML parser error into one warning per line (`parseYAMLWarnings`).
fn warnings(problem: &str) -> Vec<String> {
    match problem.strip_prefix(YAML_ERRORS) {
        Some(lines) => lines.lines().map(|line| line.trim().to_owned()).collect(),
        None => vec![problem.to_owned()],
    }
}

/// Rejects a custom resource of another kind. Upstream can decode it, so this is a validation error.
fn check_custom_kind(value: &Value, expected: &GroupVersionKind) -> Result<(), ApiError> {
    let given = tree::text(value, &["kind"]);
    let is_built_in = || kubeschema::schema_for(&expected.group, &expected.version, &expected.kind).is_some();
    if given.is_empty() || given == expected.kind || is_built_in() || expected.kind == "DeleteOptions" {
        return Ok(());
    }
    let error = FieldError::invalid(
        &FieldPath::new("kind"),
        given,
        format!("must be {}", expected.kind),
    );
    Err(ApiError::invalid(
        &expected.group,
        given,
        tree::name(value),
        &[error],
    ))
}

/// Fills in a missing `apiVersion` and `kind`, and rejects unexpected ones.
fn complete_kind(value: &mut Value, expected: &GroupVersionKind) -> Result<(), ApiError> {
    let given_version = tree::text(value, &["apiVersion"]);
    let given_kind = tree::text(value, &["kind"]);
    let api_version = expected.api_version();
    if !given_kind.is_empty() && given_kind != expected.kind {
        return Err(ApiError::bad_request(format!(
            "{given_kind} in version {} cannot be handled as a {}: no kind {} is registered for version {}",
            quote(given_version.rsplit('/').next().unwrap_or_default()),
            expected.kind,
            quote(given_kind),
            quote(&api_version),
        )));
    }
    // The core group may be spelt out, as in `/v1`.
    let is_core = expected.group.is_empty() && given_version.strip_prefix('/') == Some(&*api_version);
    if !given_version.is_empty() && given_version != api_version && !is_core {
        return Err(ApiError::bad_request(format!(
            "the API version in the data ({given_version}) does not match the expected API version ({api_version})"
        )));
    }
    if let Value::Object(map) = value {
        map.insert("apiVersion".to_owned(), api_version.into());
        map.insert("kind".to_owned(), expected.kind.clone().into());
    }
    Ok(())
}

pub fn cannot_be_handled(kind: &GroupVersionKind, why: impl std::fmt::Display) -> ApiError {
    ApiError::bad_request(format!(
        "{} in version {} cannot be handled as a {}: {why}",
        kind.kind,
        quote(&kind.version),
        kind.kind
    ))
}

fn unrecognized(body: &[u8], target: Target<'_>, why: &str) -> ApiError {
    ApiError::bad_request(format!(
        "the object provided is unrecognized (must be of type {}): {why} ({})",
        target.kind.kind,
        summary(body)
    ))
}

/// The first bytes of a body, in hexadecimal (`summarizeData`).
fn summary(body: &[u8]) -> String {
    const SHOWN: usize = 30;
    if body.is_empty() {
        return "<empty>".to_owned();
    }
    let hex: String = body.iter().take(SHOWN).map(|b| format!("{b:02x}")).collect();
    if body.len() > SHOWN {
        format!("{hex} ...")
    } else {
        hex
    }
}

#[cfg(test)]
mod tests;
