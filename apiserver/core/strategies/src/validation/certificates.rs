//! Validates CertificateSigningRequests (`pkg/apis/certificates/validation/validation.go`).

use std::collections::BTreeSet;

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use apiserver_objects_core::names;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jsontree::Value;
use kubeview::certificates_v1::{
    CertificateSigningRequest, CertificateSigningRequestCondition as Condition,
    CertificateSigningRequestSpec as Spec,
};
use kubeview::{List, View};
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::error::X509Error;
use x509_parser::pem::{Pem, parse_x509_pem};
use x509_parser::prelude::FromDer as _;
use x509_parser::public_key::PublicKey;

use super::check;

const MIN_SECONDS: i64 = 600;
const LEGACY_SIGNER: &str = "kubernetes.io/legacy-unknown";
const USAGES: [&str; 23] = [
    "any",
    "cert sign",
    "client auth",
    "code signing",
    "content commitment",
    "crl sign",
    "data encipherment",
    "decipher only",
    "digital signature",
    "email protection",
    "encipher only",
    "ipsec end system",
    "ipsec tunnel",
    "ipsec user",
    "key agreement",
    "key encipherment",
    "microsoft sgc",
    "netscape sgc",
    "ocsp signing",
    "s/mime",
    "server auth",
    "signing",
    "timestamping",
];

/// Validates the spec of a new CSR. Updates can't change it.
pub(super) fn request(object: &Value) -> ErrorList {
    let request = CertificateSigningRequest::new(object);
    let spec = request.spec();
    let path = FieldPath::new("spec");
    let mut errors = ErrorList::new();
    if let Some(why) = request_problem(spec.request()) {
        let shown = spec.get(Spec::REQUEST).cloned();
        errors.push(FieldError::invalid(&path.child("request"), shown, why));
    }
    if spec.usages().is_empty() {
        errors.push(FieldError::required(&path.child("usages"), ""));
    }
    errors.extend(check::each(
        spec.usages(),
        &path.child("usages"),
        |usage, path| check::supported(usage, path, &USAGES),
    ));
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
    errors
}

/// Parses a PKCS #10 request, and checks its signature.
/// The signer decides about the keys that `x509_parser` can't verify.
fn request_problem(base64: &str) -> Option<&'static str> {
    let text = STANDARD.decode(base64).unwrap_or_default();
    let block = parse_x509_pem(&text).ok().map(|(_, block)| block);
    let Some(block) = block.filter(|block| block.label == "CERTIFICATE REQUEST") else {
        return Some("PEM block type must be CERTIFICATE REQUEST");
    };
    let Ok((_, request)) = X509CertificationRequest::from_der(&block.contents) else {
        return Some("x509: malformed certificate request");
    };
    let key = request.certification_request_info.subject_pki.parsed();
    let is_short = matches!(key, Ok(PublicKey::RSA(key)) if key.key_size() < 2048);
    let is_forged = !is_short && request.verify_signature() == Err(X509Error::SignatureVerificationError);
    is_forged.then_some("x509: signature verification failure")
}

/// Validates a name such as `example.com/signer` (`ValidateSignerName`).
fn signer_name(name: &str, path: &FieldPath) -> ErrorList {
    const MAX_NAME: usize = 2 * names::SUBDOMAIN_MAX + names::LABEL_MAX + 2;
    if name == LEGACY_SIGNER {
        return vec![FieldError::invalid(
            path,
            name,
            "the legacy signerName is not allowed via this API version",
        )];
    }
    let Some((domain, rest)) = name.split_once('/').filter(|(_, rest)| !rest.contains('/')) else {
        let why = "must be a fully qualified domain and path of the form 'example.com/signer-name'";
        return vec![FieldError::invalid(path, name, why)];
    };
    let labels = |text: &str, rule: fn(&str, bool) -> Vec<String>| {
        let first_bad = text.split('.').find(|label| !rule(label, false).is_empty());
        let reasons = first_bad.into_iter().flat_map(|label| {
            rule(label, false)
                .into_iter()
                .map(move |why| format!("validating label {label:?}: {why}"))
        });
        check::invalid(path, text, reasons.collect())
    };
    let mut errors: Vec<_> = check::max_bytes(domain, names::SUBDOMAIN_MAX, path)
        .into_iter()
        .collect();
    errors.extend(labels(domain, names::dns1123_label));
    if !domain.contains('.') {
        let why = "should be a domain with at least two segments separated by dots";
        errors.push(FieldError::invalid(path, domain, why));
    }
    errors.extend(labels(rest, names::dns1123_subdomain));
    errors.extend(check::max_bytes(name, MAX_NAME, path));
    errors
}

pub(super) fn status(object: &Value) -> ErrorList {
    let status = CertificateSigningRequest::new(object).status();
    let mut errors = conditions(status.conditions(), &FieldPath::new("status.conditions"));
    if let Some(why) = certificate_problem(status.certificate()) {
        errors.push(FieldError::invalid(
            &FieldPath::new("status.certificate"),
            "<certificate data>",
            why,
        ));
    }
    errors
}

fn certificate_problem(base64: &str) -> Option<String> {
    let text = STANDARD.decode(base64).ok().filter(|text| !text.is_empty())?;
    let mut blocks = Pem::iter_from_buffer(&text).map_while(Result::ok).peekable();
    if blocks.peek().is_none() {
        return Some("must contain at least one CERTIFICATE PEM block".to_owned());
    }
    blocks.find_map(|block| match block.label.as_str() {
        "CERTIFICATE" => block
            .parse_x509()
            .err()
            .map(|_| "x509: malformed certificate".to_owned()),
        label => Some(format!(
            "only CERTIFICATE PEM blocks are allowed, found {label:?}"
        )),
    })
}

fn conditions(conditions: List<'_, Condition<'_>>, list: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let mut seen = BTreeSet::new();
    for (condition, path) in check::items(conditions, list) {
        errors.extend(check::required(condition, Condition::TYPE, &path));
        let kind = condition.type_();
        let values: &[&str] = match kind {
            "Approved" | "Denied" | "Failed" => &["True"],
            _ => &["False", "True", "Unknown"],
        };
        errors.extend(check::one_of(condition, Condition::STATUS, &path, values));
        errors.extend(check::unique(&mut seen, kind, &path.child("type")));
        if matches!(kind, "Approved" | "Denied") && seen.contains("Approved") && seen.contains("Denied") {
            errors.push(FieldError::invalid(
                list,
                kind,
                "Approved and Denied conditions are mutually exclusive",
            ));
        }
    }
    errors
}

/// Validates an update of a subresource. Only `approval` may add a decision.
/// Decisions can't be removed, and an issued certificate can't be changed.
pub(super) fn update(new: &Value, old: &Value, subresource: &str) -> ErrorList {
    let [new, old] = [new, old].map(|object| CertificateSigningRequest::new(object).status());
    let mut errors = ErrorList::new();
    for kind in ["Approved", "Denied", "Failed"] {
        let [now, before] = [new, old].map(|status| {
            status
                .conditions()
                .iter()
                .filter(|condition| condition.type_() == kind)
                .count()
        });
        let verb = if now < before {
            "remove"
        } else if now > before && kind != "Failed" && subresource != "approval" {
            "add"
        } else {
            continue;
        };
        let why = format!("updates may not {verb} a condition of type \"{kind}\"");
        errors.push(FieldError::forbidden(&FieldPath::new("status.conditions"), why));
    }
    if !old.certificate().is_empty() && new.certificate() != old.certificate() {
        let why = "updates may not modify existing certificate content";
        errors.push(FieldError::forbidden(&FieldPath::new("status.certificate"), why));
    }
    errors
}
