//! Revoked client certificates.

use crate::cluster::{Client, Cluster, until};
use apiserver_server::{Revocation, RevocationList, Revoked};
use bytes::Bytes;
use http::Method;
use trireme_tls::Usage;

const NODES: &str = "/api/v1/nodes";

async fn gets(client: &Client, code: u16) {
    until("the expected status", async || client.get(NODES).await.0 == code).await;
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
    let mut of_ann = ann.watch(&watch).await;
    let mut of_browser = browser.watch(&watch).await;
    let mut of_admin = cluster.client().watch(&watch).await;

    let mut list = RevocationList::default();
    let revocation = Revocation {
        time: jiff::Timestamp::now(),
        reason: String::new(),
    };
    list.add(&Revoked::User("ann".to_owned()), revocation);
    let stored = serde_json::to_string(&list).expect("JSON");
    cluster.etcd().etcdctl(&["put", RevocationList::KEY, &stored]);
    assert_eq!((of_ann.next().await, of_browser.next().await), (None, None));
    let (code, status) = ann.get(NODES).await;
    assert_eq!(
        (code, status["message"].as_str()),
        (401, Some("the client certificate has been revoked"))
    );
    assert_eq!(browser.get(NODES).await.0, 401);
    let new = cluster.issue("ann", "system:masters", Usage::Client);
    let node = serde_json::json!({"metadata": {"name": "n"}});
    cluster.client_to(1, Some(&new)).create(NODES, node).await;
    assert_eq!(of_admin.next_name().await.1, "n");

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
