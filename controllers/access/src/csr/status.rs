//! Reads and sets the conditions of a CSR.

use jiff::Timestamp;
use k8s_openapi::api::certificates::v1::{CertificateSigningRequest, CertificateSigningRequestCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

pub fn is_issued(request: &CertificateSigningRequest) -> bool {
    let certificate = request
        .status
        .as_ref()
        .and_then(|status| status.certificate.as_ref());
    certificate.is_some_and(|certificate| !certificate.0.is_empty())
}

pub fn awaits_approval(request: &CertificateSigningRequest) -> bool {
    is_open(request) && !has(request, "Approved")
}

pub fn awaits_signature(request: &CertificateSigningRequest) -> bool {
    is_open(request) && has(request, "Approved")
}

fn is_open(request: &CertificateSigningRequest) -> bool {
    !has(request, "Denied") && !has(request, "Failed") && !is_issued(request)
}

fn has(request: &CertificateSigningRequest, kind: &str) -> bool {
    let mut conditions = request
        .status
        .iter()
        .flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == kind)
}

/// A copy of the CSR with an additional true condition.
pub fn with_condition(
    request: &CertificateSigningRequest,
    kind: &str,
    reason: &str,
    message: &str,
    now: Timestamp,
) -> CertificateSigningRequest {
    let mut changed = request.clone();
    let status = changed.status.get_or_insert_default();
    let conditions = status.conditions.get_or_insert_default();
    conditions.push(CertificateSigningRequestCondition {
        type_: kind.into(),
        status: "True".into(),
        reason: Some(reason.into()),
        message: Some(message.into()),
        last_update_time: Some(Time(now)),
        last_transition_time: Some(Time(now)),
    });
    changed
}
