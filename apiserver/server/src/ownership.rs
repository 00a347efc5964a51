//! Field ownership (`managedFields`) of plain writes, and server-side apply.

use crate::writer::Writer;
use apiserver_core::apply::{self, decode_configuration, reset_fields, track_update};
use apiserver_core::field_validation::Target;
use apiserver_core::{ApiError, Resource};
use serde_json::Value;

/// Records the writer's field manager as the owner of the fields that it changed.
pub(crate) fn update(new: &mut Value, old: Option<&Value>, resource: &Resource, writer: &Writer) {
    with_writer(resource, writer, |who| {
        track_update(resource.schema(), old, new, who)
    });
}

/// Merges an apply configuration into the current object.
///
/// # Errors
/// 400 for an invalid configuration, 409 for conflicts with other field managers.
pub(crate) fn apply(
    body: &[u8],
    target: Target<'_>,
    current: Option<&Value>,
    resource: &Resource,
    writer: &Writer,
    force: bool,
    warnings: &mut Vec<String>,
) -> Result<Value, ApiError> {
    let schema = target.schema;
    let decoded = decode_configuration(body, target)?;
    warnings.extend(decoded.warnings);
    with_writer(resource, writer, |who| {
        apply::apply(schema, current, &decoded.value, who, force)
    })
}

fn with_writer<T>(resource: &Resource, writer: &Writer, work: impl FnOnce(&apply::Writer<'_>) -> T) -> T {
    let has_status = resource.subresource("status").is_some();
    work(&apply::Writer {
        manager: &writer.manager,
        api_version: &resource.api_version(),
        subresource: &writer.subresource,
        now: &writer.now_text(),
        reset: reset_fields(has_status, resource.custom, &writer.subresource),
    })
}
