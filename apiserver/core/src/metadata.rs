//! Validates object metadata, and sets its server-managed fields on create and update.
//!
//! Follows `apimachinery/pkg/api/validation/objectmeta.go`,
//! `apiserver/pkg/registry/rest/{create,update,meta}.go` (1.36).

mod validation;

use apiserver_objects_core::custom::check_subschemas;
use apiserver_objects_core::field_error::ErrorList;
use apiserver_objects_core::field_validation::cannot_be_handled;
use apiserver_objects_core::resource::Resource;
use apiserver_objects_core::status::ApiError;
use apiserver_objects_core::{FieldError, FieldPath, names, tree};
use jsontree::Value;
use kubeview::meta_v1::{ManagedFieldsEntry, ObjectMeta};
use kubeview::{Object, View};

pub use apiserver_objects_core::object_meta::{validate_annotations, validate_labels};
pub use validation::{validate, validate_update};

/// The metadata that the server sets in a new object.
#[derive(Clone, Debug)]
pub struct Creation<'a> {
    /// A new random UUID.
    pub uid: &'a str,
    /// The current time in RFC 3339 format, with whole seconds: `2006-01-02T15:04:05Z`.
    pub now: &'a str,
    /// Random bytes for the name's suffix, used if only `generateName` is set.
    pub random: [u8; 5],
    /// The namespace of the request path; empty for cluster-scoped resources.
    pub namespace: &'a str,
}

/// Clears the metadata that clients may not set in a new object. This is the form that mutating admission sees.
/// The object must be a JSON object.
///
/// # Errors
/// Returns 400 if the object's namespace differs from the request's.
pub fn clear_system_fields(object: &mut Value, resource: &Resource, namespace: &str) -> Result<(), ApiError> {
    check_namespace(object, resource, namespace)?;
    let mut edit = Object::edit(object);
    let mut metadata = edit.metadata();
    for field in [
        ObjectMeta::DELETION_TIMESTAMP,
        ObjectMeta::DELETION_GRACE_PERIOD_SECONDS,
        ObjectMeta::SELF_LINK,
        ObjectMeta::RESOURCE_VERSION,
        ObjectMeta::UID,
        ObjectMeta::CREATION_TIMESTAMP,
    ] {
        metadata.remove(field);
    }
    metadata.ensure();
    Ok(())
}

/// Sets the server-managed metadata of a new object, in place of what a client or a webhook has set.
/// Call it after mutating admission, and before the strategy.
///
/// # Errors
/// Returns 400 if the object's namespace differs from the request's.
pub fn begin_create(
    object: &mut Value,
    resource: &Resource,
    creation: &Creation<'_>,
) -> Result<(), ApiError> {
    clear_system_fields(object, resource, creation.namespace)?;
    let mut edit = Object::edit(object);
    let mut metadata = edit.metadata();
    metadata.uid().set(creation.uid);
    metadata.creation_timestamp().set(creation.now);
    generate_name(object, creation.random);
    Ok(())
}

/// Checks an object that an apply or a PUT would create. With a UID, it stands for one that has been deleted.
///
/// # Errors
/// Returns 409 if the object has a UID.
pub fn check_no_uid(object: &Value, resource: &Resource) -> Result<(), ApiError> {
    let uid = tree::uid(object);
    if uid.is_empty() {
        return Ok(());
    }
    let why =
        format!("uid mismatch: the provided object specified uid {uid}, and no existing object was found");
    Err(ApiError::conflict(
        &resource.group_resource(),
        tree::name(object),
        why,
    ))
}

/// Sets the name from `generateName` if there is no name. Returns whether it did.
pub fn generate_name(object: &mut Value, random: [u8; 5]) -> bool {
    let base = Object::new(object).metadata().generate_name();
    if base.is_empty() || !tree::name(object).is_empty() {
        return false;
    }
    let name = names::generate(base, random);
    Object::edit(object).metadata().name().set(name);
    true
}

/// Sets the object's namespace to that of the request, or removes it from a cluster-scoped object.
///
/// # Errors
/// Returns 400 if the object names another namespace.
pub fn check_namespace(object: &mut Value, resource: &Resource, namespace: &str) -> Result<(), ApiError> {
    let given = tree::namespace(object);
    if !resource.namespaced {
        Object::edit(object).metadata().remove(ObjectMeta::NAMESPACE);
        return Ok(());
    }
    if !given.is_empty() && given != namespace {
        return Err(ApiError::bad_request(
            "the namespace of the provided object does not match the namespace sent on the request",
        ));
    }
    Object::edit(object).metadata().namespace().set(namespace);
    Ok(())
}

/// Validates a new object's metadata, and runs its strategy's validation.
///
/// # Errors
/// Returns 422 with all validation errors, or 400 for a wrong type in a CRD's schema.
pub fn validate_create(object: &Value, resource: &Resource) -> Result<(), ApiError> {
    check_subschemas(object, None).map_err(|why| cannot_be_handled(&resource.gvk(), why))?;
    let mut errors = validate(object, resource);
    errors.extend(resource.strategy.validate(object));
    fail_if_any(object, resource, errors)
}

/// Returns 422 unless `errors` is empty.
fn fail_if_any(object: &Value, resource: &Resource, errors: ErrorList) -> Result<(), ApiError> {
    if errors.is_empty() {
        return Ok(());
    }
    let name = match tree::name(object) {
        "" => Object::new(object).metadata().generate_name(),
        name => name,
    };
    Err(resource.invalid(name, &errors))
}

/// Copies the immutable metadata from the old object. Call it before the strategy's `prepare_for_update`.
///
/// # Errors
/// Returns 400 if the name or namespace differs, 409 if the UID or resource version differs, and 422 if a
/// required resource version is missing.
pub fn begin_update(new: &mut Value, old: &Value, resource: &Resource) -> Result<(), ApiError> {
    check_namespace(new, resource, tree::namespace(old))?;
    let name = tree::name(new).to_owned();
    if name.is_empty() {
        return Err(ApiError::bad_request("name must be provided"));
    }
    if name != tree::name(old) {
        return Err(ApiError::bad_request(format!(
            "the name of the object ({name}) does not match the name on the URL ({})",
            tree::name(old)
        )));
    }
    let group_resource = resource.group_resource();
    let uid = tree::uid(new);
    if !uid.is_empty() && uid != tree::uid(old) {
        return Err(ApiError::conflict(
            &group_resource,
            &name,
            format!(
                "Precondition failed: UID in precondition: {uid}, UID in object meta: {}",
                tree::uid(old)
            ),
        ));
    }
    let version = tree::resource_version(new);
    if version.is_empty() || version == "0" {
        if !resource.strategy.allow_unconditional_update() {
            let path = FieldPath::new("metadata.resourceVersion");
            let error = FieldError::invalid(&path, 0, "must be specified for an update");
            return Err(resource.invalid(&name, &[error]));
        }
    } else if version != tree::resource_version(old) {
        return Err(ApiError::modified(&group_resource, &name));
    }
    let mut new = Object::edit(new);
    let mut metadata = new.metadata();
    let old = Object::new(old).metadata();
    for field in [
        ObjectMeta::UID,
        ObjectMeta::CREATION_TIMESTAMP,
        ObjectMeta::GENERATION,
    ] {
        metadata.copy_from(old, field);
    }
    // An update may leave out the fields of a deletion. Validation rejects one that sets them.
    if old.deletion_timestamp().is_some() {
        metadata.copy_from(old, ObjectMeta::DELETION_TIMESTAMP);
    }
    if metadata.view().deletion_grace_period_seconds().is_none() {
        metadata.copy_from(old, ObjectMeta::DELETION_GRACE_PERIOD_SECONDS);
    }
    metadata.remove(ObjectMeta::SELF_LINK);
    Ok(())
}

/// Validates an updated object's metadata, and runs its strategy's validation.
///
/// # Errors
/// Returns 422 with all validation errors, or 400 for a wrong type in a CRD's schema.
pub fn validate_change(
    new: &Value,
    old: &Value,
    resource: &Resource,
    subresource: &str,
) -> Result<(), ApiError> {
    check_subschemas(new, Some(old)).map_err(|why| cannot_be_handled(&resource.gvk(), why))?;
    let mut errors = validate_update(new, old);
    if subresource.is_empty() {
        errors.extend(resource.strategy.validate_update(new, old));
    } else {
        errors.extend(
            resource
                .strategy
                .validate_subresource_update(subresource, new, old),
        );
    }
    fail_if_any(new, resource, errors)
}

/// Whether a write is a no-op: the objects differ at most in resource version and `managedFields` timestamps.
pub fn is_same(new: &Value, old: &Value) -> bool {
    let new_metadata = Object::new(new).metadata();
    let old_metadata = Object::new(old).metadata();
    let [new_entries, old_entries] =
        [new_metadata, old_metadata].map(|metadata| metadata.managed_fields().as_slice());
    let same_entry =
        |(new, old)| tree::equal_except(Some(new), Some(old), &[ManagedFieldsEntry::TIME.name()]);
    let volatile = [
        ObjectMeta::RESOURCE_VERSION.name(),
        ObjectMeta::MANAGED_FIELDS.name(),
    ];
    tree::equal_except(Some(new), Some(old), &[Object::METADATA.name()])
        && tree::equal_except(new_metadata.raw(), old_metadata.raw(), &volatile)
        && new_entries.len() == old_entries.len()
        && new_entries.iter().zip(old_entries).all(same_entry)
}

#[cfg(test)]
mod tests;
