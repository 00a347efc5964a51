//! Revoked client certificates.

use crate::cluster::{Client, Cluster, until};
use apiserver_server::{RequestHeaders, Revocation, RevocationList, Revoked};
use bytes::Bytes;
use http::{HeaderName, Method};
use trireme_tls::{ProxyTrust, Usage};

const NODES: &str = "/api/v1/nodes";

/// The stored list that revokes the present certificates of a user.
fn revoking(user: &str) -> String {
    let mut list = RevocationList::default();
    let revocation = Revocation {
        time: jiff::Timestamp::now(),
        reason: String::new(),
    };
    list.add(&Revoked::User(user.to_owned()), revocation);
    serde_json::to_string(&list).expect("JSON")
}

/// A revocation closes the certificate's connections, also one whose request is on its way.
async fn gets(client: &Client, code: u16) {
    until("the expected status", async || {
        let response = client.try_open(Method::GET, NODES, &[], Bytes::new()).await;
        response.is_ok_and(|response| response.status() == code)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revocation_ends_watches_and_console_tokens_on_all_servers_and_damage_revives_nothing() {
    let mut cluster = Cluster::start_on_etcd().await;
    cluster.add_server().await;
    let old = cluster.issue("ann", "system:masters", Usage::Client);
    let ann = cluster.client_to(1, Some(&old));
    let (_, _, token) = ann
        .send(Method::POST, "/console/api/token", &[], Bytes::new())
        .await;
    let browser = Client {
        token: Some(String::from_utf8_lossy(&token).into_owned()),
        ..cluster.client_to(0, None)
    };
    let watch = format!("{NODES}?watch=true");
    let mut ann_watch = ann.watch(&watch).await;
    let mut browser_watch = browser.watch(&watch).await;
    let mut admin_watch = cluster.client().watch(&watch).await;

    let stored = revoking("ann");
    cluster.etcd().etcdctl(&["put", RevocationList::KEY, &stored]);
    assert_eq!((ann_watch.next().await, browser_watch.next().await), (None, None));
    let (code, status) = ann.get(NODES).await;
    assert_eq!(
        (code, status["message"].as_str()),
        (401, Some("the client certificate has been revoked"))
    );
    assert_eq!(browser.get(NODES).await.0, 401);
    let new = cluster.issue("ann", "system:masters", Usage::Client);
    let node = serde_json::json!({"metadata": {"name": "n"}});
    cluster.client_to(1, Some(&new)).create(NODES, node).await;
    assert_eq!(admin_watch.next_name().await.1, "n");

    // A running server keeps its list, and a new one serves no certificate.
    cluster.etcd().etcdctl(&["put", RevocationList::KEY, "{}"]);
    cluster.launch("127.0.0.1", |server| server).await;
    let late = cluster.client_to(2, Some(&old));
    assert_eq!(late.get(NODES).await.0, 503);
    assert_eq!(late.text("/livez/ping").await.0, 200);
    assert_eq!(ann.get(NODES).await.0, 401);
    cluster.etcd().etcdctl(&["put", RevocationList::KEY, &stored]);
    gets(&late, 401).await;
    cluster.etcd().etcdctl(&["del", RevocationList::KEY]);
    gets(&ann, 200).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_of_the_clusters_own_ca_is_also_a_user_and_can_be_revoked() {
    let mut cluster = Cluster::only_etcd().await;
    let trust = ProxyTrust {
        ca_pem: cluster.ca.cert_pem().to_owned(),
        names: vec!["gate".to_owned()],
    };
    let headers = RequestHeaders {
        username: vec![HeaderName::from_static("x-user")],
        uid: Vec::new(),
        groups: Vec::new(),
        extra_prefixes: Vec::new(),
    };
    cluster
        .add_server_with(|server| server.with_authenticating_proxies(trust, headers).expect("a CA"))
        .await;
    let gate = cluster.client_to(0, Some(&cluster.issue("gate", "system:masters", Usage::Client)));
    let for_ann = async || {
        let ann = [("x-user", "ann")];
        gate.send(Method::GET, NODES, &ann, Bytes::new()).await.0
    };
    assert_eq!(gate.get(NODES).await.0, 200);
    assert_eq!(for_ann().await, 403, "ann has no role");
    cluster
        .etcd()
        .etcdctl(&["put", RevocationList::KEY, &revoking("gate")]);
    gets(&gate, 401).await;
    assert_eq!(for_ann().await, 401);
}
