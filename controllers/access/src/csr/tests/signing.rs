use super::{CLIENT, KUBELET_SERVING, NODE, conditions, invalid_requests, request, with};
use crate::csr::signing::plan;
use controllers_runtime::action::{Action, Plan};
use controllers_runtime::testing::now;
use jiff::SignedDuration;
use k8s_openapi::api::certificates::v1::{CertificateSigningRequest, CertificateSigningRequestStatus};
use kuberules::certificates::RevokedCertificates;
use serde_json::json;
use std::time::Duration;
use trireme_tls::{CertificateAuthority, TlsError, peer_identity};
use x509_parser::parse_x509_certificate;

const HOUR: Duration = Duration::from_secs(3600);
/// The clock of these tests is in 1970, so the ten years of their CA count from 2026.
const CA_SECONDS: i64 = 1_767_225_600 + 3650 * 86_400 - 600;

fn ca() -> CertificateAuthority {
    CertificateAuthority::generate("test", now()).unwrap()
}

fn status_after_approval(
    request: &CertificateSigningRequest,
    longest: Duration,
) -> CertificateSigningRequestStatus {
    let approved = with(request, conditions(&["Approved"]));
    let plan = plan(&approved, &ca(), longest, &RevokedCertificates::default(), now()).unwrap();
    let [Action::UpdateStatus(body)] = &plan.actions[..] else {
        panic!("{plan:?}")
    };
    serde_json::from_value(body.value["status"].clone()).unwrap()
}

fn issued(request: &CertificateSigningRequest, longest: Duration) -> Vec<u8> {
    let certificate = status_after_approval(request, longest).certificate.unwrap();
    pem::parse(certificate.0).unwrap().into_contents()
}

#[test]
fn an_invalid_request_fails_even_if_it_is_approved() {
    for (request, message) in invalid_requests() {
        let status = status_after_approval(&request, HOUR);
        assert_eq!(status.certificate, None, "{message}");
        let last = status.conditions.unwrap().pop().unwrap();
        assert_eq!((last.type_.as_str(), last.message), ("Failed", Some(message)));
    }
}

#[test]
fn only_open_approved_requests_of_built_in_signers_are_signed() {
    let approved = with(&request(CLIENT, "/CN=bob", ""), conditions(&["Approved"]));
    for over in [
        conditions(&[]),
        conditions(&["Approved", "Denied"]),
        conditions(&["Approved", "Failed"]),
        json!({"status": {"certificate": "eA=="}}),
        json!({"spec": {"signerName": "example.com/other"}}),
    ] {
        assert_eq!(
            plan(
                &with(&approved, over),
                &ca(),
                HOUR,
                &RevokedCertificates::default(),
                now()
            )
            .unwrap(),
            Plan::nothing()
        );
    }
}

#[test]
fn a_certificate_keeps_all_groups() {
    // Go puts all organizations into one set.
    for subject in ["/C=DE/O=dev/O=ops/CN=bob", "/C=DE/O=dev+O=ops/CN=bob"] {
        let der = issued(&request(CLIENT, subject, ""), HOUR);
        let (_, certificate) = parse_x509_certificate(&der).unwrap();
        assert_eq!(certificate.subject().to_string(), "C=DE, O=dev, O=ops, CN=bob");
    }
}

#[test]
fn a_certificate_has_the_checked_names_and_usages_and_nothing_else() {
    let request = request(KUBELET_SERVING, NODE, "DNS:n1,IP:10.0.0.7,otherName:1.2.3;UTF8:x");
    let usages = json!({"spec": {"usages": ["digital signature", "key encipherment", "server auth"]}});
    let der = issued(&with(&request, usages), HOUR);
    let (_, certificate) = parse_x509_certificate(&der).unwrap();
    assert!(!certificate.is_ca());
    let names = certificate.subject_alternative_name().unwrap().unwrap().value;
    assert_eq!(
        format!("{:?}", names.general_names),
        r#"[DNSName("n1"), IPAddress([10, 0, 0, 7])]"#
    );
    let key = certificate.key_usage().unwrap().unwrap().value;
    assert!(key.digital_signature() && key.key_encipherment() && !key.key_cert_sign());
    let extended = certificate.extended_key_usage().unwrap().unwrap().value;
    assert!(extended.server_auth && !extended.client_auth);
}

#[test]
fn the_validity_is_at_least_ten_minutes_and_at_most_that_of_signer_and_ca() {
    let request = request(CLIENT, "/CN=bob", "");
    for (asked, longest, expected) in [
        (None, HOUR, 3600),
        (Some(i32::MIN), HOUR, 600),
        (Some(0), HOUR, 600),
        (Some(900), HOUR, 900),
        (Some(i32::MAX), HOUR, 3600),
        (Some(28_799), Duration::MAX, 28_799),
        (Some(28_800), Duration::MAX, 28_500),
        (Some(i32::MAX), Duration::MAX, CA_SECONDS),
        (None, Duration::MAX, CA_SECONDS),
    ] {
        let der = issued(
            &with(&request, json!({"spec": {"expirationSeconds": asked}})),
            longest,
        );
        let validity = peer_identity(&der).unwrap().expires_at.duration_since(now());
        assert_eq!(validity.as_secs(), expected, "{asked:?}");
    }
}

#[test]
fn an_expired_ca_signs_nothing() {
    let approved = with(&request(CLIENT, "/CN=bob", ""), conditions(&["Approved"]));
    let outcome = plan(
        &approved,
        &ca(),
        HOUR,
        &RevokedCertificates::default(),
        now() + SignedDuration::from_secs(CA_SECONDS),
    );
    std::assert_matches!(outcome, Err(TlsError::CaExpired));
}

#[test]
fn a_revocation_from_the_future_spares_a_new_certificate() {
    let mut revoked = RevokedCertificates::default();
    revoked.users.insert("bob".to_owned(), now() + HOUR * 9000);
    let approved = with(&request(CLIENT, "/CN=bob", ""), conditions(&["Approved"]));
    let plan = plan(&approved, &ca(), HOUR, &revoked, now()).unwrap();
    let [Action::UpdateStatus(body)] = &plan.actions[..] else {
        panic!("{plan:?}")
    };
    let status: CertificateSigningRequestStatus =
        serde_json::from_value(body.value["status"].clone()).unwrap();
    let issued = peer_identity(pem::parse(status.certificate.unwrap().0).unwrap().contents()).unwrap();
    assert!(issued.is_valid_at(now()) && !revoked.revokes("bob", &issued.serial, issued.issued_at));
}
