//! A stored value that can't be read is never taken for absent.

use crate::cluster::{Client, Cluster, DEFAULT};
use crate::custom::{crd, define};
use crate::routes::{rule, user_with};
use http::Method;
use serde_json::json;

async fn force_delete(client: &Client, path: &str) -> u16 {
    let options = json!({"ignoreStoreReadErrorWithClusterBreakingPotential": true});
    client.json(Method::DELETE, path, &options).await.0
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreadable_value_fails_only_the_reads_that_could_contain_it_until_it_is_deleted() {
    let mut cluster = Cluster::start_on_etcd().await;
    let admin = cluster.client();
    let editor = user_with(&cluster, "editor", Some("default"), &[rule(&["delete"], "*")]).await;
    for (resource, value) in [
        ("configmaps", "private"),
        ("secrets", "k8s:enc:aesgcm:v1:key1:private"),
    ] {
        let all = format!("{DEFAULT}/{resource}");
        let key = format!("/registry/{resource}/default/bad");
        let bad = format!("{all}/bad");
        admin.create_named(&all, "bad").await;
        assert_eq!(force_delete(&admin, &bad).await, 422, "it is still readable");
        let mut watch = admin.watch(&format!("{all}?watch=1")).await;
        assert_eq!(watch.next_name().await.0, "ADDED");
        cluster.etcd().etcdctl(&["put", &key, value]);
        assert_eq!(watch.next_name().await.0, "ERROR");
        assert_eq!(watch.next().await, None);

        let good = admin.create_named(&all, "good").await;
        let revision = good["metadata"]["resourceVersion"].as_str().expect("a revision");
        let past = format!("?resourceVersionMatch=Exact&resourceVersion={revision}");
        cluster.launch("127.0.0.1", |server| server).await;
        let restarted = cluster.client_to(1, Some(&cluster.admin()));
        for client in [&admin, &restarted] {
            for read in [
                "",
                "?resourceVersion=0",
                "?labelSelector=a",
                "?watch=1",
                &past,
                "/bad",
                "/bad?resourceVersion=0",
            ] {
                let (code, text) = client.text(&format!("{all}{read}")).await;
                assert!(
                    code == 500 && text.contains(&key) && !text.contains("private"),
                    "{read}: {text}"
                );
            }
            assert_eq!(
                client
                    .get(&format!("{all}?fieldSelector=metadata.name%3Dgood"))
                    .await
                    .0,
                200
            );
            assert_eq!(
                client
                    .get(&format!("/api/v1/namespaces/kube-system/{resource}"))
                    .await
                    .0,
                200
            );
            assert_eq!(client.text("/livez").await.0, 200);
            assert!(client.text("/readyz").await.1.contains("[-]stored-objects"));
        }

        assert_eq!(force_delete(&editor, &bad).await, 403);
        assert_eq!(force_delete(&admin, &bad).await, 200);
        assert_eq!(admin.get(&all).await.1["items"][0]["metadata"]["name"], "good");
        assert_eq!(admin.get(&format!("{all}{past}")).await.0, 500);
        cluster.ready(1).await;
        cluster.servers.remove(1).stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreadable_quota_or_crd_is_not_a_missing_one() {
    let cluster = Cluster::start_on_etcd().await;
    let admin = cluster.client();
    cluster
        .etcd()
        .etcdctl(&["put", "/registry/resourcequotas/default/q", "junk"]);
    assert_eq!(admin.get("/api/v1/resourcequotas").await.0, 500);
    let map = json!({"metadata": {"name": "m"}});
    assert_eq!(
        admin.post(&format!("{DEFAULT}/configmaps"), map.clone()).await.0,
        500
    );
    admin
        .create("/api/v1/namespaces/kube-public/configmaps", map)
        .await;
    assert_eq!(
        force_delete(&admin, &format!("{DEFAULT}/resourcequotas/q")).await,
        200
    );

    let key = "/registry/apiextensions.k8s.io/customresourcedefinitions/toys.example.com";
    cluster.etcd().etcdctl(&["put", key, "junk"]);
    assert_eq!(admin.get("/apis/example.com/v1/toys").await.0, 500);
    assert_eq!(admin.get("/apis/example.com/v1/boats").await.0, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_stops_on_foreign_data_before_it_writes() {
    let mut cluster = Cluster::only_etcd().await;
    let key = "/registry/namespaces/default";
    // In the second round, the store also has the record that earlier versions wrote.
    for (added, value) in [
        (key, "k8s:enc:aescbc:v1:key:data"),
        ("/registry/trireme/store", "v1 1"),
    ] {
        cluster.etcd().etcdctl(&["put", added, value]);
        let before = cluster
            .etcd()
            .try_etcdctl(&["get", "--prefix", ""])
            .expect("all keys");
        cluster.launch("127.0.0.1", |server| server).await;
        let error = cluster.servers.remove(0).failure().await;
        assert!(error.contains(key), "{error}");
        assert_eq!(cluster.etcd().try_etcdctl(&["get", "--prefix", ""]), Ok(before));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_very_deep_object_is_rejected_but_a_stored_one_is_read_and_deleted() {
    let cluster = Cluster::start_on_etcd().await;
    let admin = cluster.client();
    let mut toys = crd("toys", "Toy");
    toys["spec"]["versions"] = json!([{"name": "v1", "served": true, "storage": true,
        "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}}}]);
    define(&admin, toys).await;
    let nested = |key: &str, depth| (0..depth).fold(json!({}), |inner, _| json!({key: inner}));
    let toy = |name: &str, depth| {
        json!({"apiVersion": "example.com/v1", "kind": "Toy",
        "metadata": {"name": name, "namespace": "default"}, "spec": nested("a", depth)})
    };
    let toys = "/apis/example.com/v1/namespaces/default/toys";
    assert_eq!(admin.post(toys, toy("deep", 124)).await.0, 422);
    admin.create(toys, toy("flat", 1)).await;
    for (kind, patch) in [
        ("merge-patch+json", toy("flat", 122)),
        ("apply-patch+yaml", toy("flat", 122)),
        (
            "json-patch+json",
            json!([{"op": "add", "path": "/spec", "value": nested("a", 122)}]),
        ),
    ] {
        let (code, status) = admin
            .typed(
                Method::PATCH,
                &format!("{toys}/flat?fieldManager=m"),
                &format!("application/{kind}"),
                &patch,
            )
            .await;
        assert_eq!(code, 422, "{kind}: {status}");
    }

    let mut old = toy("old", 124);
    old["metadata"]["finalizers"] = json!(["example.com/hold"]);
    old["metadata"]["managedFields"] = json!([{"manager": "m", "operation": "Update", "apiVersion": "example.com/v1",
        "fieldsType": "FieldsV1", "fieldsV1": {"f:spec": nested("f:a", 124)}}]);
    cluster
        .etcd()
        .etcdctl(&["put", "/registry/example.com/toys/default/old", &old.to_string()]);
    assert!(admin.text(toys).await.1.contains("\"name\":\"old\""));
    let path = format!("{toys}/old");
    let release = json!({"metadata": {"finalizers": null}}).to_string();
    for (method, body) in [
        (Method::GET, String::new()),
        (Method::DELETE, String::new()),
        (Method::PATCH, release),
    ] {
        let (status, _, text) = admin
            .send(
                method,
                &path,
                &[("content-type", "application/merge-patch+json")],
                body.into(),
            )
            .await;
        assert_eq!(status, 200, "{text:?}");
    }
    assert_eq!(admin.get(&path).await.0, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_conversion_cannot_make_an_unreadable_object() {
    let cluster = Cluster::start_on_etcd().await;
    let admin = cluster.client();
    let path = |version| format!("/apis/autoscaling/{version}/namespaces/default/horizontalpodautoscalers");
    let deep = format!("{}1{}", "{\"a\":".repeat(160), "}".repeat(160));
    for (name, behavior) in [("deep", deep.as_str()), ("mistyped", "{\"scaleUp\": 5}")] {
        let autoscaler = json!({"metadata": {"name": name, "annotations": {"autoscaling.alpha.kubernetes.io/behavior": behavior}},
            "spec": {"maxReplicas": 2, "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "d"}}});
        let (code, status) = admin.post(&path("v1"), autoscaler).await;
        assert_eq!(code, 201, "{status}");
    }
    let (code, list) = admin.get(&path("v2")).await;
    let behaviors = [0, 1].map(|i| list["items"][i]["spec"].get("behavior"));
    assert_eq!((code, behaviors), (200, [None, None]));
}
