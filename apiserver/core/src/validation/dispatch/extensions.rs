//! Selects the validation of CRDs, APIServices, webhook configurations and admission policies.

use serde_json::Value;

use super::super::{admission_policy, crd, extension};
use crate::field_error::ErrorList;

const ADMISSION: &str = "admissionregistration.k8s.io";
const EXTENSIONS: &str = "apiextensions.k8s.io";

pub(in super::super) fn create(group: &str, plural: &str, object: &Value) -> ErrorList {
    match (group, plural) {
        (EXTENSIONS, "customresourcedefinitions") => crd::create(object),
        _ => common(group, plural, object),
    }
}

/// Runs the validation that applies to both creates and updates.
fn common(group: &str, plural: &str, object: &Value) -> ErrorList {
    match (group, plural) {
        (ADMISSION, "mutatingwebhookconfigurations" | "validatingwebhookconfigurations") => {
            extension::webhooks(object)
        }
        (ADMISSION, "validatingadmissionpolicies") => admission_policy::validating(object),
        (ADMISSION, "mutatingadmissionpolicies") => admission_policy::mutating(object),
        (ADMISSION, "validatingadmissionpolicybindings") => admission_policy::binding(object, true),
        (ADMISSION, "mutatingadmissionpolicybindings") => admission_policy::binding(object, false),
        (EXTENSIONS, "customresourcedefinitions") => crd::validate(object),
        ("apiregistration.k8s.io", "apiservices") => crd::api_service(object),
        _ => ErrorList::new(),
    }
}

pub(in super::super) fn update(group: &str, plural: &str, new: &Value, old: &Value) -> ErrorList {
    let mut errors = match (group, plural) {
        (EXTENSIONS, "customresourcedefinitions") => crd::update(new, old),
        _ => ErrorList::new(),
    };
    errors.extend(common(group, plural, new));
    errors
}

pub(in super::super) fn subresource(
    _group: &str,
    _plural: &str,
    _subresource: &str,
    _new: &Value,
    _old: &Value,
) -> ErrorList {
    ErrorList::new()
}
