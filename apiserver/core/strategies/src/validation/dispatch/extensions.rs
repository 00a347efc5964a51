//! Selects the validation of CRDs, APIServices, webhook configurations and admission policies.

use apiserver_objects_core::field_error::ErrorList;
use jsontree::Value;

use super::super::{admission_policy, check, crd, extension};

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
        ("apiregistration.k8s.io", "apiservices") => crd::api_service::validate(object),
        _ => ErrorList::new(),
    }
}

pub(in super::super) fn update(group: &str, plural: &str, new: &Value, old: &Value) -> ErrorList {
    match (group, plural) {
        (EXTENSIONS, "customresourcedefinitions") => crd::update(new, old),
        _ => check::ratchet(new, old, |object| common(group, plural, object)),
    }
}

/// Validates an update of the status, which is the only subresource of these kinds.
pub(in super::super) fn subresource(plural: &str, new: &Value, old: &Value) -> ErrorList {
    check::ratchet(new, old, |object| match plural {
        "customresourcedefinitions" => crd::status(object),
        "apiservices" => crd::api_service::status(object),
        "validatingadmissionpolicies" => admission_policy::status(object),
        _ => ErrorList::new(),
    })
}
