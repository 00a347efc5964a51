//! Writes: conflicts, dry runs, finalizers, generated names, status, Services.

use crate::cluster::{Cluster, MAPS, until};
use bytes::Bytes;
use http::Method;
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
async fn a_write_with_an_old_resource_version_conflicts_and_a_dry_run_writes_nothing() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    let old = client.create_named(MAPS, "a").await;
    let mut new = old.clone();
    new["data"] = json!({"k": "v"});
    let (code, updated) = client.json(Method::PUT, &format!("{MAPS}/a"), &new).await;
    assert_eq!(code, 200);
    let (code, status) = client.json(Method::PUT, &format!("{MAPS}/a"), &new).await;
    assert_eq!((code, &status["reason"]), (409, &json!("Conflict")));
    let (_, same) = client.json(Method::PUT, &format!("{MAPS}/a"), &updated).await;
    assert_eq!(
        same["metadata"]["resourceVersion"], updated["metadata"]["resourceVersion"],
        "no change, no write"
    );
    let (code, status) = client.post(MAPS, json!({"metadata": {"name": "a"}})).await;
    assert_eq!((code, &status["reason"]), (409, &json!("AlreadyExists")));
    let (code, dry) = client
        .post(
            &format!("{MAPS}?dryRun=All"),
            json!({"metadata": {"generateName": "d-"}}),
        )
        .await;
    assert_eq!(code, 201);
    let name = dry["metadata"]["name"].as_str().expect("a generated name");
    assert_eq!(name.len(), 7);
    assert_eq!(client.get(&format!("{MAPS}/{name}")).await.0, 404);
    let held = json!({"metadata": {"name": "held", "finalizers": ["example.com/hold"]}});
    client.create(MAPS, held).await;
    let (_, waiting) = client.delete(&format!("{MAPS}/held")).await;
    assert!(waiting["metadata"]["deletionTimestamp"].is_string());
    let release = json!({"metadata": {"finalizers": null}});
    let (code, _) = client.merge(&format!("{MAPS}/held"), &release).await;
    assert_eq!(code, 200);
    assert_eq!(client.get(&format!("{MAPS}/held")).await.0, 404);
    let wrong = json!({"preconditions": {"uid": "other"}});
    assert_eq!(
        client.json(Method::DELETE, &format!("{MAPS}/a"), &wrong).await.0,
        409
    );
    assert_eq!(client.delete(MAPS).await.0, 200);
    assert_eq!(client.get(MAPS).await.1["items"], json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn status_and_spec_are_written_by_their_own_endpoints() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    let deployments = "/apis/apps/v1/namespaces/default/deployments";
    let template =
        json!({"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let deployment = json!({"metadata": {"name": "d"}, "status": {"replicas": 9},
        "spec": {"selector": {"matchLabels": {"a": "b"}}, "template": template}});
    let created = client.create(deployments, deployment).await;
    assert_eq!(
        (
            created["metadata"]["generation"].as_i64(),
            created["status"]["replicas"].as_i64()
        ),
        (Some(1), None)
    );
    let patch = json!({"spec": {"replicas": 5}, "status": {"replicas": 2}});
    let path = format!("{deployments}/d/status");
    let (code, patched) = client.merge(&path, &patch).await;
    assert_eq!(code, 200, "{patched}");
    assert_eq!(
        (
            patched["spec"]["replicas"].as_i64(),
            patched["status"]["replicas"].as_i64()
        ),
        (Some(1), Some(2))
    );
    assert_eq!(patched["metadata"]["generation"], 1);
    let path = format!("{deployments}/d/scale");
    let (_, scale) = client.get(&path).await;
    assert_eq!(
        (&scale["kind"], &scale["status"]["selector"]),
        (&json!("Scale"), &json!("a=b"))
    );
    let (code, scale) = client.merge(&path, &json!({"spec": {"replicas": 3}})).await;
    assert_eq!(
        (code, scale["spec"]["replicas"].as_i64()),
        (200, Some(3)),
        "{scale}"
    );
    let (_, deployment) = client.get(&format!("{deployments}/d")).await;
    assert_eq!(deployment["metadata"]["generation"], 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_gets_an_address_of_its_own_and_gives_it_back() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    let services = "/api/v1/namespaces/default/services";
    let service = |name: &str| json!({"metadata": {"name": name}, "spec": {"type": "NodePort", "ports": [{"port": 80}]}});
    let created = client.create(services, service("a")).await;
    let ip = created["spec"]["clusterIP"]
        .as_str()
        .expect("an address")
        .to_owned();
    let port = created["spec"]["ports"][0]["nodePort"].clone();
    let addresses = "/apis/networking.k8s.io/v1/ipaddresses";
    assert_eq!(
        client.get(&format!("{addresses}/{ip}")).await.1["spec"]["parentRef"]["name"],
        "a"
    );
    let mut taken = service("b");
    taken["spec"]["clusterIP"] = json!(ip);
    assert_eq!(client.post(services, taken).await.0, 422);
    let mut taken = service("b");
    taken["spec"]["ports"][0]["nodePort"] = port;
    assert_eq!(client.post(services, taken.clone()).await.0, 422);
    assert_eq!(client.delete(&format!("{services}/a")).await.0, 200);
    assert_eq!(client.get(&format!("{addresses}/{ip}")).await.0, 404);
    client.create(services, taken).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quota_rejects_what_goes_beyond_it() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    let quotas = "/api/v1/namespaces/default/resourcequotas";
    let hard = json!({"configmaps": "2"});
    client
        .create(quotas, json!({"metadata": {"name": "q"}, "spec": {"hard": hard}}))
        .await;
    let status = json!({"status": {"hard": hard, "used": {"configmaps": "1"}}});
    let path = format!("{quotas}/q/status");
    let (code, _) = client.merge(&path, &status).await;
    assert_eq!(code, 200);
    // Writes are charged by the server's own view of the quotas, which follows what is stored.
    until("the quota is cached", async || {
        let (_, list) = client.get(&format!("{quotas}?resourceVersion=0")).await;
        list["items"][0]["status"]["used"]["configmaps"] == "1"
    })
    .await;
    client.create_named(MAPS, "a").await;
    let (code, status) = client.post(MAPS, json!({"metadata": {"name": "b"}})).await;
    assert_eq!(
        (code, &status["message"]),
        (
            403,
            &json!(
                "configmaps \"b\" is forbidden: exceeded quota: q, requested: configmaps=1, used: configmaps=2, limited: configmaps=2"
            )
        )
    );
}

/// Parallel creations must not fail with conflicts on the quota.
#[tokio::test(flavor = "multi_thread")]
async fn parallel_creations_on_two_replicas_use_up_a_quota_exactly() {
    let mut cluster = Cluster::start().await;
    cluster.add_server().await;
    let clients = cluster.clients_of_two();
    let quotas = "/api/v1/namespaces/default/resourcequotas";
    let hard = json!({"count/configmaps": "25"});
    let quota = json!({"metadata": {"name": "q"}, "spec": {"hard": hard}});
    clients[0].create(quotas, quota).await;
    let status = json!({"status": {"hard": hard, "used": {"count/configmaps": "0"}}});
    let path = format!("{quotas}/q/status");
    assert_eq!(clients[0].merge(&path, &status).await.0, 200);
    for client in &clients {
        // After a consistent list, the server's cache has the quota.
        let (_, list) = client.get(quotas).await;
        assert_eq!(list["items"][0]["status"]["hard"], hard);
    }
    let creations = (0..60).map(|index| {
        let client = clients[index % 2].clone();
        tokio::spawn(async move {
            let map = json!({"metadata": {"name": format!("m{index}")}});
            client.post(MAPS, map).await.0
        })
    });
    let creations: Vec<_> = creations.collect();
    let mut codes = std::collections::BTreeMap::new();
    for creation in creations {
        *codes.entry(creation.await.expect("an answer")).or_insert(0) += 1;
    }
    assert_eq!(codes, std::collections::BTreeMap::from([(201, 25), (403, 35)]));
    let (_, quota) = clients[0].get(&format!("{quotas}/q")).await;
    assert_eq!(quota["status"]["used"]["count/configmaps"], "25");
}

#[tokio::test(flavor = "multi_thread")]
async fn events_and_autoscalers_are_one_object_in_two_versions() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    let event = json!({"metadata": {"name": "e"}, "message": "m", "reason": "r", "type": "Normal",
        "involvedObject": {"kind": "Pod", "name": "p", "namespace": "default"}});
    client.create("/api/v1/namespaces/default/events", event).await;
    let new = "/apis/events.k8s.io/v1/namespaces/default/events";
    let (_, event) = client.get(&format!("{new}/e")).await;
    assert_eq!(
        (&event["note"], &event["regarding"]["name"]),
        (&json!("m"), &json!("p"))
    );
    let (_, list) = client
        .get(&format!("{new}?fieldSelector=regarding.name%3Dp"))
        .await;
    assert_eq!(list["items"].as_array().map(Vec::len), Some(1));
    let (_, list) = client
        .get("/api/v1/events?fieldSelector=involvedObject.name%3Dother")
        .await;
    assert_eq!(list["items"].as_array().map(Vec::len), Some(0));
    let autoscaler = json!({"metadata": {"name": "h"}, "spec": {"maxReplicas": 3, "targetCPUUtilizationPercentage": 70,
        "scaleTargetRef": {"kind": "Deployment", "name": "d", "apiVersion": "apps/v1"}}});
    client
        .create(
            "/apis/autoscaling/v1/namespaces/default/horizontalpodautoscalers",
            autoscaler,
        )
        .await;
    let (_, newer) = client
        .get("/apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers/h")
        .await;
    assert_eq!(
        newer["spec"]["metrics"][0]["resource"]["target"]["averageUtilization"],
        70
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn protobuf_bodies_are_read_as_generated_clients_send_them() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    let protobuf = [("content-type", "application/vnd.kubernetes.protobuf")];
    let encode = |value: &Value| {
        Bytes::from(kubeschema::protobuf::encode(&value.clone().into()).expect("a built-in kind"))
    };
    let map = json!({"kind": "ConfigMap", "apiVersion": "v1", "metadata": {"name": "p"}, "data": {"k": "v"}});
    let (status, _, body) = client.send(Method::POST, MAPS, &protobuf, encode(&map)).await;
    assert_eq!(status.as_u16(), 201, "{body:?}");
    assert_eq!(client.get(&format!("{MAPS}/p")).await.1["data"]["k"], "v");
    let options = json!({"kind": "DeleteOptions", "apiVersion": "v1", "propagationPolicy": "Background"});
    let path = format!("{MAPS}/p");
    let (status, _, body) = client
        .send(Method::DELETE, &path, &protobuf, encode(&options))
        .await;
    assert_eq!(status.as_u16(), 200, "{body:?}");
    assert_eq!(client.get(&path).await.0, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_object_loses_its_owners_if_it_fits_only_without_them() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    let keys = |count| (0..count).map(|key| (format!("{key:0>200}"), json!("")));
    let map = |name: &str, count| {
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name},
            "data": keys(count).collect::<Value>()})
    };
    // With their owners, the first exceeds the store's limit, and the second that of gRPC too.
    for (name, count) in [("large", 4200), ("larger", 6000)] {
        let created = client.create(MAPS, map(name, count)).await;
        assert!(created["metadata"].get("managedFields").is_none());
        assert!(created == client.get(&format!("{MAPS}/{name}")).await.1);
    }
    let path = format!("{MAPS}/grown");
    client.create(MAPS, map("grown", 1)).await;
    let apply = format!("{path}?fieldManager=me");
    let grown = map("grown", 4200);
    let applied = client.typed(Method::PATCH, &apply, "application/apply-patch+yaml", &grown);
    assert_eq!(applied.await.0, 413);
    let (code, patched) = client.merge(&path, &grown).await;
    assert_eq!((code, patched["metadata"].get("managedFields")), (200, None));
    assert_eq!(client.post(MAPS, map("too-large", 11_000)).await.0, 413);
}

#[tokio::test(flavor = "multi_thread")]
async fn another_uid_is_a_conflict_as_released_agents_expect() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    client.create_named(MAPS, "a").await;
    let path = format!("{MAPS}/a");
    let other = json!({"metadata": {"name": "a", "uid": "other"}});
    assert_eq!(client.json(Method::PUT, &path, &other).await.0, 409);
    assert_eq!(client.merge(&path, &other).await.0, 409);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_core_group_may_be_spelt_out() {
    let cluster = Cluster::start().await;
    let map = json!({"apiVersion": "/v1", "kind": "ConfigMap", "metadata": {"name": "a"}});
    assert_eq!(cluster.client().create(MAPS, map).await["apiVersion"], "v1");
}
