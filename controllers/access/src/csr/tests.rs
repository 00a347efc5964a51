//! The requests are made by the program `openssl`.

mod approval;
mod signing;

use super::cleaner;
use controllers_runtime::testing::{ago, merged, now, story};
use k8s_openapi::ByteString;
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use serde_json::{Value, json};
use std::process::Command;

const CLIENT: &str = "kubernetes.io/kube-apiserver-client";
const KUBELET_CLIENT: &str = "kubernetes.io/kube-apiserver-client-kubelet";
const KUBELET_SERVING: &str = "kubernetes.io/kubelet-serving";
const NODE: &str = "/O=system:nodes/CN=system:node:n1";

/// A request of the node `n1`, a minute old. `names` are subject alternative names in openssl's syntax.
fn request(signer: &str, subject: &str, names: &str) -> CertificateSigningRequest {
    let directory = tempfile::tempdir().unwrap();
    let mut openssl = Command::new("openssl");
    openssl.args("req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key".split(' '));
    // No certificate may contain this extension.
    openssl.args(["-addext", "basicConstraints=CA:TRUE", "-subj", subject]);
    if !names.is_empty() {
        openssl.args(["-addext", &format!("subjectAltName={names}")]);
    }
    let output = openssl
        .current_dir(&directory)
        .output()
        .expect("openssl is installed");
    assert!(output.status.success(), "{output:?}");
    let purpose = if signer == KUBELET_SERVING {
        "server auth"
    } else {
        "client auth"
    };
    let request = json!({"metadata": {"name": "r", "uid": "r", "creationTimestamp": ago(60)},
        "spec": {"request": ByteString(output.stdout), "signerName": signer, "usages": ["digital signature", purpose],
            "username": "system:node:n1", "groups": ["system:nodes"]}});
    serde_json::from_value(request).unwrap()
}

fn with(request: &CertificateSigningRequest, over: Value) -> CertificateSigningRequest {
    serde_json::from_value(merged(json!(request), over)).unwrap()
}

fn conditions(kinds: &[&str]) -> Value {
    let condition = |kind| json!({"type": kind, "status": "True", "lastUpdateTime": ago(4000)});
    json!({"status": {"conditions": kinds.iter().map(condition).collect::<Vec<_>>()}})
}

/// An invalid CSR for each validation error of the signers, with its message.
fn invalid_requests() -> Vec<(CertificateSigningRequest, String)> {
    let mut all = Vec::new();
    let mut add = |request, message: &str| all.push((request, message.to_owned()));
    let using = |request: &_, usages: &[&str]| with(request, json!({"spec": {"usages": usages}}));
    let organization = "subject organization is not system:nodes";
    let name = "subject common name does not begin with system:node:";
    let repeated = "the subject has more than one common name";
    for (signer, names, purpose, expected) in [
        (
            KUBELET_CLIENT,
            "",
            "client auth",
            "client auth digital signature key encipherment",
        ),
        (
            KUBELET_SERVING,
            "DNS:n1",
            "server auth",
            "digital signature key encipherment server auth",
        ),
    ] {
        for (subject, message) in [
            ("/CN=system:node:n1", organization),
            ("/O=system:masters/CN=system:node:n1", organization),
            ("/O=system:nodes/O=ops/CN=system:node:n1", organization),
            ("/O=system:nodes+O=ops/CN=system:node:n1", organization),
            ("/O=system:nodes", name),
            ("/O=system:nodes/CN=alice", name),
            ("/O=system:nodes/CN=system:node:n1/CN=alice", repeated),
            ("/O=system:nodes/CN=alice/CN=system:node:n1", repeated),
            ("/O=system:nodes/CN=system:node:n1+CN=alice", repeated),
        ] {
            add(request(signer, subject, names), message);
        }
        let valid = request(signer, NODE, names);
        for usages in [
            &[purpose][..],
            &["digital signature"],
            &["digital signature", "client auth", "server auth"],
        ] {
            add(
                using(&valid, usages),
                &format!("usages did not match [{expected}]"),
            );
        }
    }
    for (signer, names, kind) in [
        (KUBELET_CLIENT, "DNS:n1", "DNS"),
        (KUBELET_CLIENT, "IP:10.0.0.7", "IP"),
        (KUBELET_CLIENT, "email:a@example.com", "Email"),
        (KUBELET_CLIENT, "URI:spiffe://a", "URI"),
        (KUBELET_SERVING, "DNS:n1,email:a@example.com", "Email"),
        (KUBELET_SERVING, "DNS:n1,URI:spiffe://a", "URI"),
    ] {
        add(
            request(signer, NODE, names),
            &format!("{kind} subjectAltNames are not allowed"),
        );
    }
    add(
        request(KUBELET_SERVING, NODE, ""),
        "DNS or IP subjectAltName is required",
    );
    let user = request(CLIENT, "/CN=bob", "");
    add(
        using(&user, &["client auth", "server auth"]),
        "invalid usage for client certificate: server auth",
    );
    add(
        using(&user, &["digital signature"]),
        "missing required usage for client certificate: client auth",
    );

    let mut node = request(KUBELET_CLIENT, NODE, "");
    let mut der = pem::parse(&node.spec.request.0).unwrap().into_contents();
    *der.last_mut().unwrap() ^= 1;
    node.spec.request.0 = pem::encode(&pem::Pem::new("CERTIFICATE REQUEST", der)).into_bytes();
    add(
        node.clone(),
        "the signature of the request is invalid, or its algorithm isn't supported",
    );
    node.spec.request.0 = with_unreadable_organization();
    add(node.clone(), "an attribute of the subject can't be read");
    node.spec.request.0.truncate(50);
    add(node, "the request isn't a PEM block with a certificate request");
    all
}

/// A node's request with a second organization, in a string type that Go doesn't read.
fn with_unreadable_organization() -> Vec<u8> {
    use rcgen::{CertificateParams, DnType, DnValue};
    let mut params = CertificateParams::default();
    let subject = &mut params.distinguished_name;
    subject.push(DnType::CommonName, "system:node:n1");
    subject.push(DnType::OrganizationName, "system:nodes");
    subject.push(
        DnType::CustomDnType(vec![2, 5, 4, 10]),
        DnValue::UniversalString("system:masters".try_into().unwrap()),
    );
    let request = params
        .serialize_request(&trireme_tls::generate_key().unwrap())
        .unwrap();
    request.pem().unwrap().into_bytes()
}

#[test]
fn old_requests_are_removed() {
    let pending = request(CLIENT, "/CN=bob", "");
    let denied = with(&pending, conditions(&["Denied"]));
    assert_eq!(
        story(&cleaner::plan(&denied, now())),
        ["delete CertificateSigningRequest r"]
    );
    assert!(cleaner::plan(&pending, now()).requeue_after.is_some());
}

#[test]
fn a_signer_has_a_day_from_the_approval() {
    let old = json!({"metadata": {"creationTimestamp": ago(90_000)}});
    let old = with(&request(CLIENT, "/CN=bob", ""), old);
    let wait = cleaner::plan(&with(&old, conditions(&["Approved"])), now()).requeue_after;
    assert_eq!(wait.map(|wait| wait.as_secs()), Some(86_400 - 4000));
    assert!(story(&cleaner::plan(&with(&old, conditions(&["InReview"])), now())).is_empty());
    assert_eq!(story(&cleaner::plan(&old, now())).len(), 1);
}
