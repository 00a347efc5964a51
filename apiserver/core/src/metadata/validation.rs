//! Validates object metadata (`apimachinery/pkg/api/validation/objectmeta.go`, 1.36).

use kubeview::meta_v1::ObjectMeta;
use kubeview::{List, Map, Object, View};
use serde_json::Value;

use crate::field_error::{ErrorList, FieldError, FieldPath, invalid};
use crate::names;
use crate::resource::Resource;

/// The maximum total size of all annotation keys and values, in bytes.
const ANNOTATIONS_MAX: usize = 256 * 1024;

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

fn validate_common(metadata: ObjectMeta<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    if metadata.generation() < 0 {
        let why = "must be greater than or equal to 0";
        errors.push(FieldError::invalid(
            &path.child("generation"),
            metadata.generation(),
            why,
        ));
    }
    errors.extend(validate_labels(metadata.labels(), &path.child("labels")));
    errors.extend(validate_annotations(
        metadata.annotations(),
        &path.child("annotations"),
    ));
    errors.extend(validate_owners(metadata, &path.child("ownerReferences")));
    errors.extend(validate_finalizers(
        metadata.finalizers(),
        &path.child("finalizers"),
    ));
    errors
}

/// Checks the keys and values of labels.
pub fn validate_labels(labels: Map<'_, &str>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    for (key, value) in labels.iter() {
        errors.extend(invalid(path, key, names::qualified_name(key)));
        errors.extend(invalid(path, value, names::label_value(value)));
    }
    errors
}

/// Checks the keys and the total size of annotations.
pub fn validate_annotations(annotations: Map<'_, &str>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let mut size = 0;
    for (key, value) in annotations.iter() {
        // The case of annotation keys does not matter.
        errors.extend(invalid(path, key, names::qualified_name(&key.to_lowercase())));
        size += key.len() + value.len();
    }
    if size > ANNOTATIONS_MAX {
        errors.push(FieldError::too_long(path, ANNOTATIONS_MAX));
    }
    errors
}

fn validate_owners(metadata: ObjectMeta<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let mut controller: Option<&str> = None;
    for (i, owner) in metadata.owner_references().iter().enumerate() {
        let path = path.index(i);
        let (api_version, kind, name) = (owner.api_version(), owner.kind(), owner.name());
        if api_version.is_empty() || api_version.matches('/').count() > 1 {
            errors.push(FieldError::invalid(
                &path.child("apiVersion"),
                api_version,
                "version must not be empty",
            ));
        }
        for (field, text) in [("kind", kind), ("name", name), ("uid", owner.uid())] {
            if text.is_empty() {
                errors.push(FieldError::invalid(&path.child(field), text, "must not be empty"));
            }
        }
        if api_version == "v1" && kind == "Event" {
            errors.push(FieldError::invalid(
                &path,
                kind,
                "v1, Kind=Event is disallowed from being an owner",
            ));
        }
        if owner.controller() == Some(true) {
            if let Some(first) = controller {
                let text = format!(
                    "Only one reference can have Controller set to true. Found \"true\" in references for {first} and {name}"
                );
                errors.push(FieldError::invalid(&path.child("controller"), true, text));
            } else {
                controller = Some(name);
            }
        }
    }
    errors
}

fn validate_finalizers(finalizers: List<'_, &str>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    for (i, finalizer) in finalizers.iter().enumerate() {
        errors.extend(invalid(
            &path.index(i),
            finalizer,
            names::qualified_name(finalizer),
        ));
    }
    if finalizers.contains("orphan") && finalizers.contains("foregroundDeletion") {
        let text = "finalizer orphan and foregroundDeletion cannot be both set";
        errors.push(FieldError::invalid(path, finalizers.to_vec(), text));
    }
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
    errors.extend(validate_common(new, &path));
    errors
}
