//! Validates object metadata (`apimachinery/pkg/api/validation/objectmeta.go`, 1.36).

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath, invalid};
use apiserver_objects_core::names;
use apiserver_objects_core::object_meta::validate_common;
use apiserver_objects_core::resource::Resource;
use jsontree::Value;
use kubeview::meta_v1::ObjectMeta;
use kubeview::{Object, View};

/// Checks the metadata of an object that is going to be created.
pub fn validate(object: &Value, resource: &Resource) -> ErrorList {
    let path = FieldPath::new("metadata");
    let mut errors = ErrorList::new();
    let metadata = Object::new(object).metadata();
    let check_name = |name, prefix| resource.strategy.validate_name(name, prefix);
    let base = metadata.generate_name();
    if !base.is_empty() {
        errors.extend(invalid(&path.child("generateName"), base, check_name(base, true)));
    }
    let name = metadata.name();
    if name.is_empty() {
        errors.push(FieldError::required(
            &path.child("name"),
            "name or generateName is required",
        ));
    } else {
        errors.extend(invalid(&path.child("name"), name, check_name(name, false)));
    }
    let namespace = metadata.namespace();
    let at = path.child("namespace");
    match (resource.namespaced, namespace) {
        (true, "") => errors.push(FieldError::required(&at, "")),
        (true, _) => errors.extend(invalid(&at, namespace, names::dns1123_label(namespace, false))),
        (false, "") => {}
        (false, _) => errors.push(FieldError::forbidden(&at, "not allowed on this type")),
    }
    errors.extend(validate_common(metadata, &path));
    errors
}

/// Checks the metadata of a changed object against the old one.
pub fn validate_update(new: &Value, old: &Value) -> ErrorList {
    let (new, old) = (Object::new(new).metadata(), Object::new(old).metadata());
    let path = FieldPath::new("metadata");
    let mut errors = ErrorList::new();
    for field in [
        ObjectMeta::NAME,
        ObjectMeta::NAMESPACE,
        ObjectMeta::UID,
        ObjectMeta::CREATION_TIMESTAMP,
        ObjectMeta::DELETION_TIMESTAMP,
        ObjectMeta::DELETION_GRACE_PERIOD_SECONDS,
    ] {
        if new.get(field) != old.get(field) {
            let value = new.get(field).cloned();
            errors.push(FieldError::invalid(
                &path.child(field),
                value,
                "field is immutable",
            ));
        }
    }
    if old.deletion_timestamp().is_some() {
        let added = new
            .finalizers()
            .iter()
            .filter(|name| !old.finalizers().contains(name));
        let added: Vec<String> = added.map(|name| format!("{name:?}")).collect();
        if !added.is_empty() {
            let why = format!(
                "no new finalizers can be added if the object is being deleted, found new finalizers []string{{{}}}",
                added.join(", ")
            );
            errors.push(FieldError::forbidden(&path.child("finalizers"), why));
        }
    }
    if new.generate_name() != old.generate_name() {
        let base = new.generate_name();
        let path = path.child("generateName");
        errors.extend(invalid(&path, base, names::path_segment(base, true)));
    }
    errors.extend(validate_common(new, &path));
    errors
}
