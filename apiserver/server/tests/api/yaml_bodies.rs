//! Requests and responses in YAML.

use crate::cluster::Cluster;
use bytes::Bytes;
use http::Method;
use serde_json::json;

const YAML: [(&str, &str); 2] = [
    ("content-type", "application/yaml"),
    ("accept", "application/yaml"),
];

#[tokio::test(flavor = "multi_thread")]
async fn a_response_in_yaml_can_be_sent_back_unchanged() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    let maps = "/api/v1/namespaces/default/configmaps";
    let data = json!({"on": "no", "y": "1_000", "0123": "0X1F", "script": " a\n\tb\n\n"});
    client
        .create(maps, json!({"metadata": {"name": "m"}, "data": data}))
        .await;
    let path = format!("{maps}/m");
    let (_, _, text) = client.send(Method::GET, &path, &YAML, Bytes::new()).await;
    let (status, _, response) = client.send(Method::PUT, &path, &YAML, text).await;
    assert_eq!(status, 200, "{response:?}");
    assert_eq!(client.get(&path).await.1["data"], data);
}

#[tokio::test(flavor = "multi_thread")]
async fn many_aliases_of_a_long_string_are_a_bad_request() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    let body = Bytes::from(format!(
        "a: &a {}\nb: [{}]\n",
        "x".repeat(130_000),
        "*a,".repeat(1000)
    ));
    for path in [
        "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews",
        "/api/v1/namespaces/default/pods/p/eviction",
    ] {
        let (status, _, response) = client.send(Method::POST, path, &YAML, body.clone()).await;
        assert_eq!(status, 400, "{path}");
        assert!(
            String::from_utf8_lossy(&response).contains("excessive aliasing"),
            "{response:?}"
        );
    }
}
