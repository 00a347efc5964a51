//! Objects that only earlier releases could store accept every kind of write.

use crate::cluster::{ACCOUNTS, Cluster, PODS};
use crate::custom::{TOYS, define, schemaless_toys, toy};
use http::Method;
use serde_json::{Value, json};

const APPLY: &str = "application/apply-patch+yaml";
const MERGE: &str = "application/merge-patch+json";
const JSON_PATCH: &str = "application/json-patch+json";

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_with_an_unknown_field_a_missing_default_and_invalid_owners_can_be_written() {
    let cluster = Cluster::start_on_etcd().await;
    let client = cluster.client();
    client.create_named(ACCOUNTS, "default").await;
    let pod = json!({"metadata": {"name": "new"}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let mut old = client.create(PODS, pod).await;
    old["metadata"]
        .as_object_mut()
        .expect("metadata")
        .remove("resourceVersion");
    // The schema of 77c4e30 had this `kind`.
    old["spec"]["securityContext"] = json!({"seLinuxOptions": {"kind": "SELinuxOptions", "level": "s0"}});
    // Up to 6da0040, this didn't default to 1.
    old["spec"]["terminationGracePeriodSeconds"] = json!(-1);
    // Up to a032b507, a webhook could add this.
    let mut broken = old["metadata"]["managedFields"][0].take();
    broken["fieldsV1"]["invalid"] = json!({});
    broken["manager"] = json!("broken");
    old["metadata"]["labels"] = json!({"owned": "x"});
    old["metadata"]["managedFields"] = json!([broken, {"manager": "valid", "operation": "Apply", "apiVersion": "v1",
        "fieldsType": "FieldsV1", "fieldsV1": {"f:metadata": {"f:labels": {"f:owned": {}}}}}]);

    // Each write gets its own pod, so that none depends on a repair by another.
    let store = |name: &str| -> (String, Value) {
        let mut pod = old.clone();
        pod["metadata"]["name"] = json!(name);
        let key = format!("/registry/pods/default/{name}");
        cluster.etcd().etcdctl(&["put", &key, &pod.to_string()]);
        (format!("{PODS}/{name}"), pod)
    };
    let label = "/metadata/labels/a";
    let image = "/spec/containers/0/image";
    let labelled = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"labels": {"a": "b"}}});
    let status = json!({"status": {"message": "b"}});
    let new_image = json!([{"op": "replace", "path": image, "value": "b"}]);
    for (name, target, content_type, body, changed) in [
        ("label", "", MERGE, &labelled, label),
        ("status", "/status", MERGE, &status, "/status/message"),
        ("image", "", JSON_PATCH, &new_image, image),
        ("apply", "?fieldManager=a", APPLY, &labelled, label),
    ] {
        let path = store(name).0 + target;
        let (code, pod) = client.typed(Method::PATCH, &path, content_type, body).await;
        assert_eq!(code, 200, "{name}: {pod}");
        assert_eq!(pod.pointer(changed), Some(&json!("b")), "{name}");
    }

    let path = store("conflict").0 + "?fieldManager=a";
    let taken = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"labels": {"owned": "y"}}});
    let (code, conflict) = client.typed(Method::PATCH, &path, APPLY, &taken).await;
    assert_eq!(code, 409, "{conflict}");
    assert_eq!(
        conflict["details"]["causes"][0]["message"],
        r#"conflict with "valid""#
    );

    let path = store("prune").0 + "?fieldManager=valid";
    for is_first in [true, false] {
        let headers = [("content-type", APPLY)];
        let body = labelled.to_string();
        let (_, headers, body) = client.send(Method::PATCH, &path, &headers, body.into()).await;
        let pod: Value = serde_json::from_slice(&body).expect("JSON");
        assert_eq!(pod["metadata"]["labels"], json!({"a": "b"}), "{pod}");
        let warning = headers
            .get("warning")
            .map_or("", |text| text.to_str().expect("text"));
        assert_eq!(warning.contains(r#"manager \"broken\""#), is_first, "{warning}");
    }

    let (path, pod) = store("put");
    let mut forbidden = pod.clone();
    forbidden["spec"]["securityContext"]["seLinuxOptions"]["level"] = json!("s1");
    assert_eq!(client.json(Method::PUT, &path, &forbidden).await.0, 422);
    let (code, pod) = client.json(Method::PUT, &path, &pod).await;
    assert_eq!(code, 200, "{pod}");
    assert_eq!(
        pod["spec"]["securityContext"]["seLinuxOptions"],
        json!({"level": "s0"})
    );
    assert_eq!(pod["spec"]["terminationGracePeriodSeconds"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_with_an_unknown_field_in_its_template_can_be_replaced() {
    const JOBS: &str = "/apis/batch/v1/namespaces/default/jobs";
    let cluster = Cluster::start_on_etcd().await;
    let client = cluster.client();
    let job = json!({"metadata": {"name": "j"}, "spec": {"template": {"spec": {"restartPolicy": "Never",
        "containers": [{"name": "c", "image": "i"}]}}}});
    let mut job = client.create(JOBS, job).await;
    let metadata = job["metadata"].as_object_mut().expect("metadata");
    metadata.remove("resourceVersion");
    job["spec"]["template"]["spec"]["securityContext"] =
        json!({"seLinuxOptions": {"kind": "SELinuxOptions", "level": "s0"}});
    let key = "/registry/batch/jobs/default/j";
    let path = format!("{JOBS}/j");
    cluster.etcd().etcdctl(&["put", key, &job.to_string()]);

    let options = "/spec/template/spec/securityContext/seLinuxOptions";
    let mut forbidden = job.clone();
    forbidden.pointer_mut(options).expect("options")["level"] = json!("s1");
    assert_eq!(client.json(Method::PUT, &path, &forbidden).await.0, 422);
    let (code, job) = client.json(Method::PUT, &path, &job).await;
    assert_eq!(code, 200, "{job}");
    assert_eq!(job.pointer(options), Some(&json!({"level": "s0"})));
}

/// Upstream would have stored `1`, so none of these writes changes the spec.
#[tokio::test(flavor = "multi_thread")]
async fn a_custom_resource_with_a_stored_whole_float_keeps_its_generation_and_owners() {
    let cluster = Cluster::start_on_etcd().await;
    let client = cluster.client();
    define(&client, schemaless_toys()).await;
    let mut old = client.create(TOYS, toy("new", json!({"size": 1}))).await;
    let metadata = old["metadata"].as_object_mut().expect("metadata");
    metadata.remove("resourceVersion");
    old["spec"]["size"] = json!(1.0);
    let creator = old["metadata"]["managedFields"][0].clone();

    let label = json!({"f:metadata": {"f:labels": {".": {}, "f:a": {}}}});
    for (name, expected) in [("same", None), ("label", Some(&label))] {
        old["metadata"]["name"] = json!(name);
        let key = format!("/registry/example.com/toys/default/{name}");
        cluster.etcd().etcdctl(&["put", &key, &old.to_string()]);
        let path = format!("{TOYS}/{name}");
        let served = client.get(&path).await.1;
        assert_eq!(served["spec"], json!({"size": 1}), "{served}");

        let path = format!("{path}?fieldManager=updater");
        let labelled = json!({"metadata": {"labels": {"a": "b"}}});
        let (code, updated) = match name {
            "same" => client.json(Method::PUT, &path, &served).await,
            _ => client.merge(&path, &labelled).await,
        };
        assert_eq!(code, 200, "{updated}");
        assert_eq!(updated["metadata"]["generation"], 1, "{updated}");
        let owners = updated["metadata"]["managedFields"].as_array().expect("owners");
        assert!(owners.contains(&creator), "{updated}");
        let updater = owners.iter().find(|owner| owner["manager"] == "updater");
        assert_eq!(updater.map(|owner| &owner["fieldsV1"]), expected, "{updated}");
    }
}
