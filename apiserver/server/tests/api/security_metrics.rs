//! The metrics of PodSecurity and of issued certificates.

use crate::cluster::{ACCOUNTS, Client, Cluster, DEFAULT, PODS, eventually};
use anyhow::ensure;
use base64::Engine as _;
use serde_json::json;
use trireme_tls::Usage;

/// Returns the samples above zero whose names begin with `prefix`, without it.
async fn counted(client: &Client, prefix: &str) -> Vec<String> {
    let (_, text) = client.text("/metrics").await;
    let samples = text.lines().filter_map(|line| line.strip_prefix(prefix));
    samples
        .filter(|sample| !sample.ends_with(" 0"))
        .map(str::to_owned)
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn pod_security_counts_its_decisions_by_mode() {
    let cluster = Cluster::start().await;
    let admin = cluster.client();
    admin.create_named(ACCOUNTS, "default").await;
    let labels = json!({"pod-security.kubernetes.io/enforce": "baseline",
        "pod-security.kubernetes.io/enforce-version": "v1.999", "pod-security.kubernetes.io/audit": "restricted"});
    admin
        .merge(DEFAULT, &json!({"metadata": {"labels": labels}}))
        .await;
    let pod = json!({"metadata": {"name": "p"},
        "spec": {"hostNetwork": true, "containers": [{"name": "c", "image": "i"}]}});
    eventually(async || {
        let (code, body) = admin.post(&format!("{PODS}?dryRun=All"), pod.clone()).await;
        ensure!(code == 403, "{body}");
        Ok(())
    })
    .await;
    let about = r#"request_operation="create",resource="pod",subresource=""} 1"#;
    assert_eq!(
        counted(&admin, r#"pod_security_evaluations_total{decision="deny","#).await,
        [
            format!(r#"mode="audit",policy_level="restricted",policy_version="latest",{about}"#),
            format!(r#"mode="enforce",policy_level="baseline",policy_version="future",{about}"#),
        ]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_requested_duration_is_counted_once_when_its_certificate_is_stored() {
    let cluster = Cluster::start().await;
    let admin = cluster.client();
    let encode = |text: &str| base64::engine::general_purpose::STANDARD.encode(text);
    let key = trireme_tls::generate_key().expect("a key");
    let request = rcgen::CertificateParams::default()
        .serialize_request(&key)
        .expect("a request");
    let request = encode(&request.pem().expect("PEM"));
    let for_an_hour = encode(&cluster.issue("ann", "people", Usage::Client).cert_pem);
    let requests = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
    for (name, seconds) in [("hour", Some(3600)), ("day", Some(86_400)), ("any", None)] {
        let spec = json!({"request": request, "signerName": "example.com/s", "usages": ["client auth"],
            "expirationSeconds": seconds});
        admin
            .create(requests, json!({"metadata": {"name": name}, "spec": spec}))
            .await;
        let issued = json!({"status": {"certificate": for_an_hour}});
        let labelled = json!({"metadata": {"labels": {"a": "b"}}});
        for (suffix, patch) in [
            ("/status?dryRun=All", &issued),
            ("/status", &issued),
            ("", &labelled),
        ] {
            let (code, body) = admin.merge(&format!("{requests}/{name}{suffix}"), patch).await;
            assert_eq!(code, 200, "{body}");
        }
    }
    assert_eq!(
        counted(&admin, "apiserver_certificates_registry_csr_").await,
        [
            r#"honored_duration_total{signerName="other"} 1"#,
            r#"requested_duration_total{signerName="other"} 2"#,
        ]
    );
}
