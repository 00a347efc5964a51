//! Validates Namespaces and Leases (`pkg/apis/core/validation`, `pkg/apis/coordination/validation`).

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use jsontree::Value;
use kuberules::built_in;
use kubeview::View;
use kubeview::coordination_v1::{Lease, LeaseSpec};
use kubeview::core_v1::Namespace;

use super::{check, dispatch};

/// Checks the finalizers of a new namespace. As in upstream, the paths of the errors have no index.
pub(super) fn namespace(object: &Value) -> ErrorList {
    let finalizers = Namespace::new(object).spec().finalizers();
    let path = FieldPath::new("spec.finalizers");
    finalizers
        .iter()
        .flat_map(|name| finalizer(name, &path))
        .collect()
}

/// Validates Trireme's list of the built-in parts that are turned off.
pub(super) fn disabled_parts(object: &Value) -> Option<FieldError> {
    let metadata = Namespace::new(object).metadata();
    if metadata.name() != built_in::NAMESPACE {
        return None;
    }
    let list = metadata.annotations().get(built_in::ANNOTATION)?;
    let error = list.parse::<built_in::Disabled>().err()?;
    let path = FieldPath::new("metadata.annotations").key(built_in::ANNOTATION);
    Some(FieldError::invalid(&path, list, error.to_string()))
}

pub(super) fn namespace_finalize(object: &Value) -> ErrorList {
    check::each(
        Namespace::new(object).spec().finalizers(),
        &FieldPath::new("spec.finalizers"),
        finalizer,
    )
}

fn finalizer(name: &str, path: &FieldPath) -> ErrorList {
    let mut errors = check::qualified_name(name, path);
    errors.extend(dispatch::finalizer(name, path));
    errors
}

pub(super) fn namespace_status(object: &Value) -> Option<FieldError> {
    let namespace = Namespace::new(object);
    let phase = namespace.status().phase();
    let (wanted, when) = match namespace.metadata().deletion_timestamp() {
        None => ("Active", "empty"),
        Some(_) => ("Terminating", "not empty"),
    };
    let why = format!("may only be '{wanted}' if `deletionTimestamp` is {when}");
    (phase != wanted).then(|| FieldError::invalid(&FieldPath::new("status.Phase"), phase, why))
}

pub(super) fn lease(object: &Value) -> ErrorList {
    let spec = Lease::new(object).spec();
    let path = FieldPath::new("spec");
    let mut errors = ErrorList::new();
    if let Some(seconds @ ..=0) = spec.lease_duration_seconds() {
        let path = path.child("leaseDurationSeconds");
        errors.push(FieldError::invalid(&path, seconds, "must be greater than 0"));
    }
    errors.extend(check::not_negative(spec, &[LeaseSpec::LEASE_TRANSITIONS], &path));
    errors
}
