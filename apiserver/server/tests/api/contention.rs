//! Many clients: writes without a version never conflict, and every request belongs to a priority level.

use crate::cluster::{ACCOUNTS, Cluster, PODS, until};
use bytes::Bytes;
use futures::future::join_all;
use http::Method;
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
async fn patches_at_the_same_time_all_succeed() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    let maps = "/api/v1/namespaces/default/configmaps";
    client.create_named(maps, "x").await;
    let path = format!("{maps}/x");
    let writes = (0..40).map(|i| {
        let client = client.clone();
        let path = path.clone();
        async move {
            let change = json!({"data": {format!("k{i}"): "v"}});
            client.merge(&path, &change).await.0
        }
    });
    assert_eq!(join_all(writes).await, [200; 40]);
    let (_, made) = client.get(&path).await;
    assert_eq!(made["data"].as_object().map(|data| data.len()), Some(40));
    // A request with a resource version gets the conflict.
    let stale = json!({"metadata": {"resourceVersion": "1"}, "data": {"late": "v"}});
    assert_eq!(client.merge(&path, &stale).await.0, 409);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_evicts_all_pods_of_one_budget_and_says_why() {
    const COUNT: usize = 30;
    let cluster = Cluster::start().await;
    let client = cluster.client();
    client.create_named(ACCOUNTS, "default").await;
    let budgets = "/apis/policy/v1/namespaces/default/poddisruptionbudgets";
    let budget = json!({"metadata": {"name": "b"}, "spec": {"maxUnavailable": COUNT, "selector": {"matchLabels": {"app": "a"}}}});
    client.create(budgets, budget).await;
    let status = json!({"status": {"observedGeneration": 1, "disruptionsAllowed": COUNT, "currentHealthy": COUNT,
        "desiredHealthy": 0, "expectedPods": COUNT}});
    client.merge(&format!("{budgets}/b/status"), &status).await;
    let running =
        json!({"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}});
    for i in 0..COUNT {
        let pod = json!({"metadata": {"name": format!("p{i}"), "labels": {"app": "a"}},
            "spec": {"nodeName": "n", "containers": [{"name": "c", "image": "i"}]}});
        client.create(PODS, pod).await;
        let (code, _) = client.merge(&format!("{PODS}/p{i}/status"), &running).await;
        assert_eq!(code, 200);
    }
    let evictions = (0..COUNT).map(|i| {
        let client = client.clone();
        async move {
            // Every second client is an older one.
            let version = if i % 2 == 0 { "policy/v1" } else { "policy/v1beta1" };
            let eviction =
                json!({"apiVersion": version, "kind": "Eviction", "metadata": {"name": format!("p{i}")}});
            client.post(&format!("{PODS}/p{i}/eviction"), eviction).await
        }
    });
    for (code, response) in join_all(evictions).await {
        assert_eq!(code, 201, "{response}");
    }
    let (_, budget) = client.get(&format!("{budgets}/b")).await;
    assert_eq!(budget["status"]["disruptionsAllowed"], 0);
    let (_, pod) = client.get(&format!("{PODS}/p0")).await;
    let why = pod["status"]["conditions"].as_array().expect("conditions").iter();
    let why = why
        .filter(|condition| condition["type"] == "DisruptionTarget")
        .collect::<Vec<&Value>>();
    assert_eq!(why[0]["reason"], "EvictionByEvictionAPI");
}

#[tokio::test(flavor = "multi_thread")]
async fn answers_name_the_flow_schema_and_priority_level_of_the_request() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    let group = "/apis/flowcontrol.apiserver.k8s.io/v1";
    let uid = async |resource: &str| {
        client.get(&format!("{group}/{resource}/exempt")).await.1["metadata"]["uid"].clone()
    };
    let expected = [uid("flowschemas").await, uid("prioritylevelconfigurations").await];
    // The server reads them a moment after it has written them.
    until("the headers are there", async || {
        let (_, headers, _) = client
            .send(Method::GET, "/api/v1/nodes/absent", &[], Bytes::new())
            .await;
        let header = |name: &str| {
            headers
                .get(name)
                .and_then(|value| value.to_str().ok())
                .map(str::to_owned)
        };
        let found =
            ["flowschema", "prioritylevel"].map(|what| header(&format!("x-kubernetes-pf-{what}-uid")));
        found.map(|uid| json!(uid)) == expected
    })
    .await;
}
