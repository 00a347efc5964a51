//! The response to a deletion, and its effects.

use crate::cluster::Cluster;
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
