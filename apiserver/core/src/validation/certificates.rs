//! Validates CertificateSigningRequests (`pkg/apis/certificates/validation/validation.go`).
//!
//! Only the PEM header of the request is checked here; the signer checks its contents.

use std::collections::BTreeSet;

use base64::Engine;
use kubeview::certificates_v1::{
    CertificateSigningRequest, CertificateSigningRequestCondition as Condition,
    CertificateSigningRequestSpec as Spec,
};
use kubeview::{List, View};
use serde_json::Value;

use super::check;
use crate::field_error::{ErrorList, FieldError, FieldPath};

const MIN_SECONDS: i64 = 600;
const PEM: &[u8] = b"-----BEGIN CERTIFICATE REQUEST-----";

pub(super) fn request(object: &Value) -> ErrorList {
    let request = CertificateSigningRequest::new(object);
    let (spec, path) = (request.spec(), FieldPath::new("spec"));
    let mut errors = ErrorList::new();
    let body = base64::engine::general_purpose::STANDARD.decode(spec.request());
    if !body.is_ok_and(|body| body.trim_ascii_start().starts_with(PEM)) {
        let shown = spec.get(Spec::REQUEST).cloned();
        let why = "PEM block type must be CERTIFICATE REQUEST";
        errors.push(FieldError::invalid(&path.child("request"), shown, why));
    }
    if spec.usages().is_empty() {
        errors.push(FieldError::required(&path.child("usages"), ""));
    }
    errors.extend(check::duplicates(spec.usages(), &path.child("usages")));
    errors.extend(check::non_empty(
        spec.signer_name(),
        &path.child("signerName"),
        signer_name,
    ));
    if let Some(seconds @ ..MIN_SECONDS) = spec.expiration_seconds() {
        let why = format!("may not specify a duration less than {MIN_SECONDS} seconds (10 minutes)");
        errors.push(FieldError::invalid(
            &path.child("expirationSeconds"),
            seconds,
            why,
        ));
    }
    errors.extend(conditions(request.status().conditions()));
    errors
}

fn signer_name(name: &str, path: &FieldPath) -> ErrorList {
    match name.split_once('/') {
        Some((domain, rest)) if !rest.is_empty() && !rest.contains('/') => {
            let mut errors = check::subdomain(domain, path);
            if !domain.contains('.') {
                let why = "should be a domain with at least two segments separated by dots";
                errors.push(FieldError::invalid(path, domain, why));
            }
            for part in rest.split('.') {
                errors.extend(check::label(&part.to_lowercase(), path));
            }
            errors
        }
        _ => {
            let why = "must be a fully qualified domain and path of the form 'example.com/signer-name'";
            vec![FieldError::invalid(path, name, why)]
        }
    }
}

fn conditions(conditions: List<'_, Condition<'_>>) -> ErrorList {
    let mut errors = ErrorList::new();
    let mut decisions = BTreeSet::new();
    for (condition, path) in check::items(conditions, &FieldPath::new("status.conditions")) {
        errors.extend(check::required(condition, Condition::TYPE, &path));
        let kind = condition.type_();
        errors.extend(match kind {
            "Approved" | "Denied" | "Failed" => check::one_of(condition, Condition::STATUS, &path, &["True"]),
            _ => check::required(condition, Condition::STATUS, &path),
        });
        if matches!(kind, "Approved" | "Denied") {
            decisions.insert(kind);
            if decisions.len() > 1 {
                let why = "Approved and Denied conditions are mutually exclusive";
                errors.push(FieldError::invalid(&path.child("type"), kind, why));
            }
        }
    }
    errors
}

fn count(object: &Value, kind: &str) -> usize {
    let conditions = CertificateSigningRequest::new(object).status().conditions();
    conditions
        .iter()
        .filter(|condition| condition.type_() == kind)
        .count()
}

/// Validates an update outside the `approval` subresource, which must not approve or deny the CSR.
pub(super) fn update(new: &Value, old: &Value) -> ErrorList {
    let mut errors = approval(new, old);
    for kind in ["Approved", "Denied"] {
        if count(new, kind) > count(old, kind) {
            let why = format!("updates may not add a condition of type \"{kind}\"");
            errors.push(FieldError::forbidden(&FieldPath::new("status.conditions"), why));
        }
    }
    errors
}

/// Validates an update of `approval`. Decisions can't be removed, and an issued certificate can't be changed.
pub(super) fn approval(new: &Value, old: &Value) -> ErrorList {
    let mut errors = request(new);
    for kind in ["Approved", "Denied", "Failed"] {
        if count(new, kind) < count(old, kind) {
            let why = format!("updates may not remove a condition of type \"{kind}\"");
            errors.push(FieldError::forbidden(&FieldPath::new("status.conditions"), why));
        }
    }
    let [now, before] =
        [new, old].map(|object| CertificateSigningRequest::new(object).status().certificate());
    if !before.is_empty() && now != before {
        let why = "updates may not change the certificate content once set";
        errors.push(FieldError::invalid(
            &FieldPath::new("status.certificate"),
            now,
            why,
        ));
    }
    errors
}
