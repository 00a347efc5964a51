//! Field ownership (`managedFields`) of plain writes, and server-side apply.

use crate::writer::Writer;
use apiserver_core::apply::{self, decode_configuration, reset_fields, track_request};
use apiserver_core::field_validation::{Blanks, Target};
use apiserver_core::{ApiError, GroupVersionKind, Resource};
use jsontree::Value;

/// The desired state of an object, and how to update its `managedFields`.
pub(crate) struct Next {
    pub object: Value,
    pub ownership: Ownership,
}

#[derive(Debug, Clone)]
pub(crate) enum Ownership {
    /// The writer becomes the owner of the changed fields.
    Update,
    /// Like `Update`, for a client's request, whose blanks count as changes too.
    Request(Blanks),
    /// `managedFields` are left as they are, for example because server-side apply has computed them.
    Done,
    /// The object is a [draft](crate::drafts), which has its defaults and its owner.
    Drafted,
}

impl Ownership {
    pub(crate) fn is_done(&self) -> bool {
        matches!(self, Self::Done)
    }
}

/// Records the writer's field manager as the owner of the fields that it changed, and of the
/// dropped `blanks`.
pub(crate) fn request(
    new: &mut Value,
    old: Option<&Value>,
    blanks: &Blanks,
    resource: &Resource,
    writer: &Writer,
) {
    let schema = resource.schema_of(&tracked_kind(resource, writer));
    with_writer(resource, writer, |who| {
        track_request(schema, old, new, blanks, who)
    });
}

/// Merges an apply configuration into the current object. For the `scale` subresource, that is the workload.
///
/// # Errors
/// 400 for an invalid configuration, 409 for conflicts with other field managers, and 422 for a null that the
/// schema of a custom resource doesn't allow.
pub(crate) fn apply(
    body: &[u8],
    target: Target<'_>,
    current: Option<&Value>,
    resource: &Resource,
    writer: &Writer,
    force: bool,
    warnings: &mut Vec<String>,
) -> Result<Value, ApiError> {
    let decoded = decode_configuration(body, target)?;
    warnings.extend(decoded.warnings);
    let config = match current {
        Some(workload) if writer.subresource == "scale" => {
            let paths = resource.defined_by.as_ref().and_then(|version| version.scale());
            let replicas = paths.map_or_else(
                || vec!["spec", "replicas"],
                |paths| paths.spec_replicas_path.split('.').skip(1).collect(),
            );
            apply::scale_configuration(&decoded.value, workload, &replicas)?
        }
        _ => decoded.value,
    };
    let merged = with_writer(resource, writer, |who| {
        apply::apply(resource.schema(), current, &config, who, force, warnings)
    })?;
    // A null is merged into a map or a list that has content, so only one that remains is refused, as upstream.
    let version = resource.defined_by.as_ref();
    let errors = version.map(|version| version.validate_nulls(&merged));
    if let Some(errors) = errors.filter(|errors| !errors.is_empty()) {
        let name = merged["metadata"]["name"].as_str().unwrap_or_default();
        return Err(ApiError::invalid(
            &resource.gvr.group,
            &resource.kind,
            name,
            &errors,
        ));
    }
    Ok(merged)
}

/// Applies a configuration of the server's own, and takes over conflicting fields.
pub(crate) fn force(
    config: &Value,
    current: &Value,
    resource: &Resource,
    writer: &Writer,
) -> Result<Value, ApiError> {
    with_writer(resource, writer, |who| {
        apply::apply(
            resource.schema(),
            Some(current),
            config,
            who,
            true,
            &mut Vec::new(),
        )
    })
}

/// Returns the kind whose fields have owners. That is the resource's own, except for a `TokenRequest`.
fn tracked_kind(resource: &Resource, writer: &Writer) -> GroupVersionKind {
    match resource.subresource(&writer.subresource) {
        Some(subresource) if subresource.name == "token" => subresource.kind.clone(),
        _ => resource.gvk(),
    }
}

fn with_writer<T>(resource: &Resource, writer: &Writer, work: impl FnOnce(&apply::Writer<'_>) -> T) -> T {
    work(&apply::Writer {
        manager: &writer.manager,
        api_version: &tracked_kind(resource, writer).api_version(),
        subresource: &writer.subresource,
        now: &writer.now_text(),
        reset: reset_fields(resource, &writer.subresource),
    })
}
