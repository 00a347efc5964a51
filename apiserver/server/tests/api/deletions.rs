//! The response to a deletion, and its effects.

use crate::cluster::{Client, Cluster};
use crate::custom::{TOYS, crd, define, toy};
use crate::routes::{rule, user_with};
use bytes::Bytes;
use http::Method;
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
async fn a_terminating_namespace_can_be_deleted_again() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    client.create_named("/api/v1/namespaces", "x").await;
    for _ in 0..2 {
        let (code, namespace) = client.delete("/api/v1/namespaces/x").await;
        assert_eq!(
            (code, namespace["status"]["phase"].as_str()),
            (200, Some("Terminating")),
            "{namespace}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_is_deleted_without_its_pods_unless_that_is_asked() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    let jobs = "/apis/batch/v1/namespaces/default/jobs";
    let job = json!({"metadata": {"name": "j"}, "spec": {"template": {"spec": {"restartPolicy": "Never",
        "containers": [{"name": "c", "image": "i"}]}}}});
    client.create(jobs, job.clone()).await;
    let path = format!("{jobs}/j");
    let (status, headers, body) = client.send(Method::DELETE, &path, &[], Bytes::new()).await;
    assert_eq!(status, 200);
    let warning = headers["warning"].to_str().expect("text");
    assert!(
        warning.contains("child pods are preserved by default when jobs are deleted"),
        "{warning}"
    );
    let left: Value = serde_json::from_slice(&body).expect("JSON");
    assert_eq!(left["metadata"]["finalizers"], json!(["orphan"]));
    let free = json!({"metadata": {"finalizers": null}});
    client.merge(&path, &free).await;

    client.create(jobs, job).await;
    let options = [("content-type", "application/json")];
    let body = Bytes::from_static(br#"{"propagationPolicy": "Background"}"#);
    let (status, headers, _) = client.send(Method::DELETE, &path, &options, body).await;
    assert_eq!((status.as_u16(), headers.get("warning")), (200, None));
    assert_eq!(client.get(&path).await.0, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn some_kinds_answer_with_what_was_deleted() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    let classes = "/apis/resource.k8s.io/v1/deviceclasses";
    client
        .create(classes, json!({"metadata": {"name": "d"}, "spec": {}}))
        .await;
    let (code, deleted) = client.delete(&format!("{classes}/d")).await;
    assert_eq!((code, deleted["kind"].as_str()), (200, Some("DeviceClass")));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_empty_resources_of_a_namespace_are_named_to_whoever_may_list_all() {
    const PATH: &str = "/trireme/empty-resources?namespace=default";
    let cluster = Cluster::start().await;
    let client = cluster.client();
    define(&client, crd("toys", "Toy")).await;
    let empty = async |client: &Client, path: &str| {
        let (code, named) = client.get(path).await;
        assert_eq!(code, 200, "{named}");
        let resources = [
            ("v1", "configmaps"),
            ("example.com/v1", "toys"),
            ("v1", "services"),
            ("v1", "nodes"),
        ];
        resources.map(|(version, plural)| {
            named[version]
                .as_array()
                .is_some_and(|all| all.contains(&json!(plural)))
        })
    };
    assert_eq!(empty(&client, PATH).await, [true, true, false, false]);
    client.create(TOYS, toy("a", json!({"size": 2}))).await;
    assert_eq!(empty(&client, PATH).await, [true, false, false, false]);
    assert_eq!(
        empty(&client, "/trireme/empty-resources?namespace=def").await,
        [true, true, true, false]
    );
    assert_eq!(client.get("/trireme/empty-resources").await.0, 400);

    let ann = user_with(&cluster, "ann", Some("default"), &[rule(&["list"], "*")]).await;
    let bob = user_with(&cluster, "bob", Some("default"), &[rule(&["list"], "toys")]).await;
    assert_eq!(empty(&ann, PATH).await, [true, false, false, false]);
    assert_eq!(
        ann.get("/trireme/empty-resources?namespace=kube-system").await.0,
        403
    );
    assert_eq!(bob.get(PATH).await.0, 403);
}
