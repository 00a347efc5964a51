//! Field ownership across the steps of a write, and through subresources.

use crate::cluster::{ACCOUNTS, Cluster, DEFAULT};
use http::Method;
use serde_json::{Value, json};

const APPLY: &str = "application/apply-patch+yaml";

fn owned(object: &Value) -> Vec<&Value> {
    let entries = object["metadata"]["managedFields"].as_array().expect("entries");
    entries.iter().map(|entry| &entry["fieldsV1"]).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_owns_what_the_server_adds_and_the_strategy_sees_what_admission_adds() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    let namespace = client.create_named("/api/v1/namespaces", "n").await;
    assert_eq!(namespace["spec"]["finalizers"], json!(["kubernetes"]));
    assert_eq!(owned(&namespace)[0].get("f:spec"), None);

    client.create_named(ACCOUNTS, "default").await;
    let limits = json!({"metadata": {"name": "l"}, "spec": {"limits": [
        {"type": "Container", "default": {"cpu": "1", "memory": "1Gi"}}]}});
    client.create(&format!("{DEFAULT}/limitranges"), limits).await;
    let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let pod = client.create(&format!("{DEFAULT}/pods"), pod).await;
    assert_eq!(pod["status"]["qosClass"], "Guaranteed");

    let binding = json!({"metadata": {"name": "p"}, "target": {"name": "node"}});
    client.create(&format!("{DEFAULT}/pods/p/binding"), binding).await;
    let (_, bound) = client.get(&format!("{DEFAULT}/pods/p")).await;
    assert_eq!(bound["spec"]["nodeName"], "node");
    assert_eq!(owned(&bound), owned(&pod));
}

#[tokio::test(flavor = "multi_thread")]
async fn applying_a_scale_conflicts_with_the_owner_of_the_replicas() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    let path = "/apis/apps/v1/namespaces/default/deployments/d";
    let apply = async |target: &str, body: &Value| {
        client
            .typed(Method::PATCH, &format!("{path}{target}"), APPLY, body)
            .await
    };
    let mut deployment = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "d"},
        "spec": {"replicas": 1, "selector": {"matchLabels": {"a": "b"}},
        "template": {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"image": "i"}]}}}});
    let (code, invalid) = apply("?fieldManager=a", &deployment).await;
    let field = &invalid["details"]["causes"][0]["field"];
    assert_eq!(
        (code, field),
        (422, &json!("spec.template.spec.containers[0].name"))
    );
    deployment["spec"]["template"]["spec"]["containers"][0]["name"] = "c".into();
    assert_eq!(apply("?fieldManager=a", &deployment).await.0, 201);

    let scale = json!({"apiVersion": "autoscaling/v1", "kind": "Scale", "spec": {"replicas": 3}});
    assert_eq!(apply("/scale?fieldManager=b", &scale).await.0, 409);
    let (code, scaled) = apply("/scale?fieldManager=b&force=true", &scale).await;
    assert_eq!((code, &scaled["spec"]), (200, &scale["spec"]));
    let (code, conflict) = apply("?fieldManager=a", &deployment).await;
    let cause = &conflict["details"]["causes"][0]["message"];
    assert_eq!(
        (code, cause),
        (409, &json!("conflict with \"b\" with subresource \"scale\""))
    );
}
