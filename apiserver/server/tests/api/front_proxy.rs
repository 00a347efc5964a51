//! The CA with which API servers identify themselves to aggregated ones.

use crate::cluster::{Client, Cluster, until};
use apiserver_server::FrontProxyCa;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use proto::etcdserverpb::RangeRequest;
use proto::etcdserverpb::kv_client::KvClient;
use serde_json::json;
use support::Env;

async fn trusted(client: &Client) -> String {
    let path = "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication";
    let (_, config) = client.get(path).await;
    config["data"]["requestheader-client-ca-file"]
        .as_str()
        .unwrap_or_default()
        .to_owned()
}

#[tokio::test]
async fn the_key_is_encrypted_in_the_store_and_is_in_no_secret() {
    let cluster = Cluster::start_on_etcd().await;
    let client = cluster.client();
    let env = Env::production();
    until("the CA is published", async || !trusted(&client).await.is_empty()).await;
    assert_eq!(client.get("/api/v1/secrets").await.1["items"], json!([]));

    let mut store = KvClient::new(trireme_grpc::grpc_channel(&env, &cluster.etcd().address, None));
    let request = RangeRequest {
        key: FrontProxyCa::KEY.into(),
        ..RangeRequest::default()
    };
    let stored = store
        .range(request)
        .await
        .expect("read")
        .into_inner()
        .kvs
        .remove(0)
        .value;
    assert!(stored.starts_with(b"k8s:enc:"));
    let ca = FrontProxyCa::open(stored, &[[3; 32]], &env.random).expect("a CA");
    assert_eq!(trusted(&client).await, ca.cert_pem);
}

#[tokio::test]
async fn a_ca_that_is_stored_in_a_secret_is_deleted_and_not_trusted() {
    let mut cluster = Cluster::only_etcd().await;
    let earlier = FrontProxyCa::generate(jiff::Timestamp::now()).expect("a CA");
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/tls",
        "metadata": {"name": "front-proxy-ca", "namespace": "kube-system", "uid": "1"},
        "data": {"tls.crt": STANDARD.encode(&earlier.cert_pem), "tls.key": STANDARD.encode(&earlier.key_pem)}});
    cluster.etcd().etcdctl(&[
        "put",
        "/registry/secrets/kube-system/front-proxy-ca",
        &secret.to_string(),
    ]);
    cluster.add_server().await;
    let client = cluster.client();
    let path = "/api/v1/namespaces/kube-system/secrets/front-proxy-ca";
    until("the Secret is deleted", async || client.get(path).await.0 == 404).await;
    let published = trusted(&client).await;
    assert!(published.contains("BEGIN CERTIFICATE"));
    assert!(!published.contains(&earlier.cert_pem));
}
