//! Client certificates of nodes that have expired or aren't valid yet.

use crate::cluster::{Client, Cluster, until};
use apiserver_server::{Revocation, RevocationList, Revoked, UntimelyRenewal};
use base64::Engine as _;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};
use std::time::Duration;
use trireme_tls::{CertificateRequest, Identity, PeerIdentity, Usage};

const REQUESTS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
const NODES: &str = "/api/v1/nodes";
const USER: &str = "system:node:a";
const SIGNER: &str = "kubernetes.io/kube-apiserver-client-kubelet";

/// Issues a certificate for an hour, `days` from now.
fn issue(cluster: &Cluster, user: &str, group: &str, days: i64) -> Identity {
    let request = CertificateRequest {
        common_name: user.to_owned(),
        organizations: vec![group.to_owned()],
        subject_alt_names: Vec::new(),
        usage: Usage::Client,
        validity: Duration::from_hours(1),
    };
    let time = Timestamp::now() + SignedDuration::from_hours(24 * days);
    cluster.ca.issue(&request, time).expect("a certificate")
}

/// The Node `a`, as an agent with this certificate registers it.
fn node(identity: &Identity) -> Value {
    let own = PeerIdentity::from_pem(&identity.cert_pem).expect("a certificate");
    let published = json!({"serial": own.serial, "issuedAt": own.issued_at, "expiresAt": own.expires_at, "machineID": ""});
    json!({"metadata": {"name": "a", "annotations": {"trireme.io/certificate": published.to_string()}}})
}

fn request(signer: &str, user: &str) -> Value {
    let mut params = rcgen::CertificateParams::default();
    params.distinguished_name.push(rcgen::DnType::CommonName, user);
    params
        .distinguished_name
        .push(rcgen::DnType::OrganizationName, "system:nodes");
    let key = trireme_tls::generate_key().expect("a key");
    let text = params
        .serialize_request(&key)
        .expect("a request")
        .pem()
        .expect("PEM");
    let encoded = base64::engine::general_purpose::STANDARD.encode(text);
    json!({
        "metadata": {"generateName": "csr-"},
        "spec": {"request": encoded, "signerName": signer, "usages": ["digital signature", "client auth"]},
    })
}

fn path_of(request: &Value) -> String {
    format!(
        "{REQUESTS}/{}",
        request["metadata"]["name"].as_str().expect("a name")
    )
}

async fn is_refused(client: &Client, words: &str) {
    until(words, async || {
        let (code, status) = client.post(REQUESTS, request(SIGNER, USER)).await;
        code == 401
            && status["message"]
                .as_str()
                .is_some_and(|text| text.contains(words))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_certificate_asks_only_for_its_successor_and_only_while_the_node_is_its_own() {
    let mut cluster = Cluster::only_etcd().await;
    for renewal in [
        UntimelyRenewal::EarlyAndExpired,
        UntimelyRenewal::Early,
        UntimelyRenewal::Off,
    ] {
        cluster
            .add_server_with(|server| server.with_untimely_renewal(renewal))
            .await;
    }
    let admin = cluster.client();
    let [expired, early] = [-400, 400].map(|days| issue(&cluster, USER, "system:nodes", days));
    let client = cluster.client_to(0, Some(&expired));
    is_refused(&client, "its Node was deleted").await;
    admin.create(NODES, node(&expired)).await;

    let own = client.create(REQUESTS, request(SIGNER, USER)).await;
    assert_eq!(own["spec"]["username"], USER);
    assert_eq!(client.get(&path_of(&own)).await.0, 200);
    let foreign = admin.create(REQUESTS, request(SIGNER, USER)).await;
    assert_eq!(client.get(&path_of(&foreign)).await.0, 404);
    for (signer, user) in [
        (SIGNER, "system:node:b"),
        ("kubernetes.io/kubelet-serving", USER),
        ("kubernetes.io/kube-apiserver-client", USER),
    ] {
        assert_eq!(
            client.post(REQUESTS, request(signer, user)).await.0,
            403,
            "{signer} {user}"
        );
    }
    for path in [REQUESTS, "/api/v1/nodes/a", "/api/v1/pods", "/api"] {
        assert_eq!(client.get(path).await.0, 401, "{path}");
    }
    for (user, group) in [("ann", "system:masters"), (USER, "system:masters")] {
        is_refused(
            &cluster.client_to(0, Some(&issue(&cluster, user, group, -400))),
            "Unauthorized",
        )
        .await;
    }

    is_refused(&cluster.client_to(1, Some(&expired)), "doesn't renew").await;
    cluster
        .client_to(1, Some(&early))
        .create(REQUESTS, request(SIGNER, USER))
        .await;
    is_refused(&cluster.client_to(2, Some(&early)), "Unauthorized").await;

    let successor = issue(&cluster, USER, "system:nodes", -399);
    assert_eq!(admin.merge("/api/v1/nodes/a", &node(&successor)).await.0, 200);
    is_refused(&client, "another certificate").await;

    let mut list = RevocationList::default();
    let revocation = Revocation {
        time: Timestamp::now(),
        reason: String::new(),
    };
    list.add(&Revoked::User(USER.to_owned()), revocation);
    let stored = serde_json::to_string(&list).expect("JSON");
    cluster.etcd().etcdctl(&["put", RevocationList::KEY, &stored]);
    is_refused(&cluster.client_to(0, Some(&successor)), "it was revoked").await;
}
