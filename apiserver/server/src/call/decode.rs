//! Decodes request bodies in JSON, YAML or Kubernetes protobuf.

use crate::http::MEDIA_TYPES;
use apiserver_core::field_validation::{BodyFormat, Decoded, Target, decode};
use apiserver_core::options::FieldValidation;
use apiserver_core::{ApiError, GroupVersionKind};
use kubeschema::Schema;

/// Like [`decode_as`], but looks up the schema of a built-in kind.
pub(crate) fn decode_body(
    content_type: &str,
    body: &[u8],
    expected: &GroupVersionKind,
    validation: FieldValidation,
) -> Result<Decoded, ApiError> {
    let schema = kubeschema::schema_for(&expected.group, &expected.version, &expected.kind);
    decode_as(content_type, body, expected, schema, validation)
}

/// Decodes a body. The default content type is JSON, and the default kind and version are those
/// of `expected`.
///
/// # Errors
/// 415 for an unsupported content type. 400 for a malformed body, another kind, or unknown fields
/// under `Strict`.
pub(super) fn decode_as(
    content_type: &str,
    body: &[u8],
    expected: &GroupVersionKind,
    schema: Option<Schema<'_>>,
    validation: FieldValidation,
) -> Result<Decoded, ApiError> {
    let format = BodyFormat::from_content_type(content_type)
        .ok_or_else(|| ApiError::unsupported_media_type(&MEDIA_TYPES))?;
    decode(
        body,
        format,
        Target {
            kind: expected,
            schema,
            validation,
        },
    )
}
