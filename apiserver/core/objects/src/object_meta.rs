//! Validates the parts of object metadata that don't depend on the resource
//! (`apimachinery/pkg/api/validation/objectmeta.go`, 1.36).

use kubeview::meta_v1::ObjectMeta;
use kubeview::{List, Map, View};

use crate::field_error::{ErrorList, FieldError, FieldPath, invalid};
use crate::names;

/// The maximum total size of all annotation keys and values, in bytes.
const ANNOTATIONS_MAX: usize = 256 * 1024;

pub fn validate_common(metadata: ObjectMeta<'_>, path: &FieldPath) -> ErrorList {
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

/// As in upstream, the paths of the errors have no index.
fn validate_owners(metadata: ObjectMeta<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let owners = metadata.owner_references();
    let mut controller = None;
    for owner in owners {
        let api_version = owner.api_version();
        let kind = owner.kind();
        let name = owner.name();
        let version = api_version
            .split_once('/')
            .map_or(api_version, |(_, version)| version);
        if version.is_empty() || version.contains('/') {
            let why = "version must not be empty";
            errors.push(FieldError::invalid(&path.child("apiVersion"), api_version, why));
        }
        for (field, text) in [("kind", kind), ("name", name), ("uid", owner.uid())] {
            if text.is_empty() {
                errors.push(FieldError::invalid(&path.child(field), text, "must not be empty"));
            }
        }
        if matches!(api_version, "v1" | "/v1") && kind == "Event" {
            let why = "/v1, Kind=Event is disallowed from being an owner";
            errors.push(FieldError::invalid(path, owner.raw().cloned(), why));
        }
        if owner.controller() == Some(true)
            && let Some((first_kind, first)) = controller.replace((kind, name))
        {
            let why = format!(
                "Only one reference can have Controller set to true. Found \"true\" in references for \
                 {first_kind}/{first} and {kind}/{name}"
            );
            // Each error shows only its own reference, because the whole list would make the
            // answer quadratic.
            errors.push(FieldError::invalid(path, owner.raw().cloned(), why));
        }
    }
    errors
}

fn validate_finalizers(finalizers: List<'_, &str>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    for finalizer in finalizers {
        errors.extend(invalid(path, finalizer, names::qualified_name(finalizer)));
    }
    if finalizers.contains("orphan") && finalizers.contains("foregroundDeletion") {
        let text = "finalizer orphan and foregroundDeletion cannot be both set";
        errors.push(FieldError::invalid(path, finalizers.to_vec(), text));
    }
    errors
}
