//! The kube crate's client and watcher, as our own components use them.

use crate::cluster::{ACCOUNTS, Cluster, DEADLINE, PODS};
use bytes::Bytes;
use http::Method;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use kube::{Api, ResourceExt as _};
use kubeclient::{ClientConfig, Credentials, Delivery, Informer};
use serde_json::{Value, json};
use support::Env;

pub fn client(cluster: &Cluster) -> kube::Client {
    let config = ClientConfig {
        servers: vec![cluster.servers[0].address.to_string()],
        ca_pem: Some(cluster.ca.cert_pem().to_owned()),
        credentials: Credentials::Certificate(cluster.admin()),
        user_agent: "trireme-test".to_owned(),
    };
    kubeclient::client(&Env::production(), &config).expect("a client")
}

#[tokio::test(flavor = "multi_thread")]
async fn the_kube_crate_writes_lists_applies_and_informs() {
    let cluster = Cluster::start().await;
    let api: Api<ConfigMap> = Api::namespaced(client(&cluster), "default");
    let informer = Informer::all(api.clone(), &Env::production());
    tokio::time::timeout(DEADLINE, informer.synced())
        .await
        .expect("synced");
    let mut changes = informer.subscribe();
    let map: ConfigMap =
        serde_json::from_value(json!({"metadata": {"name": "a", "labels": {"x": "1"}}, "data": {"k": "v"}}))
            .expect("typed");
    let created = api.create(&PostParams::default(), &map).await.expect("created");
    assert!(created.uid().is_some());
    let change = tokio::time::timeout(DEADLINE, changes.recv())
        .await
        .expect("the informer saw it");
    assert!(change.new.is_some_and(|map| map.name_any() == "a"));
    let applied =
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}, "data": {"k": "w"}});
    let conflict = api
        .patch("a", &PatchParams::apply("other"), &Patch::Apply(&applied))
        .await;
    std::assert_matches!(conflict, Err(kube::Error::Api(status)) if status.code == 409);
    let forced = api
        .patch("a", &PatchParams::apply("other").force(), &Patch::Apply(&applied))
        .await
        .expect("forced");
    assert_eq!(
        forced
            .data
            .as_ref()
            .and_then(|data| data.get("k"))
            .map(String::as_str),
        Some("w")
    );
    let listed = api
        .list(&ListParams::default().labels("x=1"))
        .await
        .expect("listed");
    assert_eq!(listed.items.len(), 1);
    api.delete("a", &DeleteParams::default()).await.expect("deleted");
    assert!(api.get_opt("a").await.expect("answered").is_none());
}

/// Returns the events of a watch from `revision` until now, which a bookmark marks.
async fn events(cluster: &Cluster, path: &str, revision: &Value, headers: &[(&str, &str)]) -> Vec<Value> {
    let revision = revision.as_str().expect("a resourceVersion");
    let path = format!("{path}?watch=1&resourceVersion={revision}");
    let headers = [headers, &[("trireme-bookmark", "now")]].concat();
    let mut watch = cluster.client().watch_with(&path, &headers).await;
    let mut events = Vec::new();
    while let Some(event) = watch.next().await {
        if event["type"] == "BOOKMARK" {
            return events;
        }
        events.push(event);
    }
    panic!("the watch has ended without a bookmark: {events:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn deltas_keep_an_informer_equal_to_the_server() {
    const SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces/kube-public/endpointslices";
    let slice = |hosts: std::ops::Range<u32>| {
        let endpoint =
            |host| json!({"addresses": [format!("10.0.0.{host}")], "nodeName": format!("node-{host}")});
        json!({"metadata": {"name": "a"}, "addressType": "IPv4", "endpoints": hosts.map(endpoint).collect::<Vec<_>>()})
    };
    let cluster = Cluster::start().await;
    cluster.client().create(SLICES, slice(1..50)).await;
    // A watch can't begin before its cache was filled, so it begins at a list.
    let (_, first) = cluster.client().get(SLICES).await;
    let api: Api<EndpointSlice> = Api::namespaced(client(&cluster), "kube-public");
    let delivery = Delivery {
        view: None,
        is_paced: true,
        has_deltas: true,
        unread: &[],
    };
    let all = ListParams::default();
    let env = Env::production();
    let informer = Informer::with_delivery(api.clone(), all, delivery, &env, |slice| slice);
    let mut changes = informer.subscribe();
    tokio::time::timeout(DEADLINE, changes.recv())
        .await
        .expect("listed");
    for hosts in [1..51, 5..51] {
        let patch = Patch::Merge(slice(hosts));
        let mut stored = api
            .patch("a", &PatchParams::default(), &patch)
            .await
            .expect("patched");
        stored.metadata.managed_fields = None;
        let change = tokio::time::timeout(DEADLINE, changes.recv())
            .await
            .expect("seen");
        assert_eq!(change.new.as_deref(), Some(&stored));
    }

    // The informer would also have got there by listing again, so the deltas are applied to an item here.
    let mut headers = vec![("trireme-omit", "managedFields")];
    let since = &first["metadata"]["resourceVersion"];
    let whole = events(&cluster, SLICES, since, &headers).await;
    let types: Vec<_> = whole.iter().map(|event| &event["type"]).collect();
    assert_eq!(types, ["MODIFIED"; 2], "{whole:?}");
    let (_, _, list) = cluster
        .client()
        .send(Method::GET, SLICES, &headers, Bytes::new())
        .await;
    let list = str::from_utf8(&list).expect("text");
    let item = list.split_once(r#""items":["#).expect("items").1;
    let item = item.strip_suffix("]}\n").expect("the end of the list");
    let patch = Patch::Merge(slice(5..52));
    api.patch("a", &PatchParams::default(), &patch)
        .await
        .expect("patched");
    headers.push(("trireme-deltas", "true"));
    let sent = events(
        &cluster,
        SLICES,
        &whole[1]["object"]["metadata"]["resourceVersion"],
        &headers,
    )
    .await;
    assert_eq!(sent[0]["type"], "DELTA");
    let change: delta::Delta = serde_json::from_value(sent[0]["object"].clone()).expect("a delta");
    let applied = change
        .apply(delta::members(item), usize::MAX)
        .expect("it fits the item");
    assert!(applied.contains("node-51"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_view_of_peers_has_only_what_policies_read_and_skips_other_changes() {
    let cluster = Cluster::start().await;
    let account = json!({"metadata": {"name": "peer"}});
    let accounts = "/api/v1/namespaces/default/serviceaccounts";
    cluster.client().create(accounts, account).await;
    let ports = json!([{"name": "web", "containerPort": 80, "protocol": "TCP"}]);
    let spec =
        json!({"serviceAccountName": "peer", "containers": [{"name": "c", "image": "i", "ports": ports}]});
    let pod = json!({"metadata": {"name": "a"}, "spec": spec});
    let pod = cluster.client().create(PODS, pod).await;
    let api: Api<k8s_openapi::api::core::v1::Pod> = Api::namespaced(client(&cluster), "default");
    for field in ["annotations", "labels"] {
        let patch = Patch::Merge(json!({"metadata": {field: {"x": "1"}}}));
        api.patch("a", &PatchParams::default(), &patch)
            .await
            .expect("patched");
    }
    let view = [("trireme-view", "pod-peers")];
    let sent = events(&cluster, PODS, &pod["metadata"]["resourceVersion"], &view).await;
    assert_eq!(sent.len(), 1, "{sent:?}");
    let peer = &sent[0]["object"];
    assert_eq!(peer["metadata"]["labels"], json!({"x": "1"}));
    assert_eq!(
        peer["spec"],
        json!({"containers": [{"name": "c", "ports": ports}]})
    );
    assert_eq!(peer["status"]["phase"], Value::Null);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_gets_only_its_own_pods_whole() {
    let cluster = Cluster::start().await;
    cluster.client().create_named(ACCOUNTS, "default").await;
    let (_, first) = cluster.client().get(PODS).await;
    for node in ["n1", "n2"] {
        let container =
            json!({"name": "c", "image": "i", "env": [{"name": "P", "value": format!("secret-{node}")}]});
        let pod = json!({"metadata": {"name": node, "labels": {"app": node}, "annotations": {"a": format!("secret-{node}")}},
            "spec": {"nodeName": node, "containers": [container]}});
        cluster.client().create(PODS, pod).await;
    }
    let identity = cluster.issue("system:node:n1", "system:nodes", trireme_tls::Usage::Client);
    let node = cluster.client_to(0, Some(&identity));
    crate::cluster::until("a node lists pods", async || node.get(PODS).await.0 == 200).await;
    for query in [
        "",
        "?fieldSelector=spec.nodeName%3Dn2",
        "?fieldSelector=spec.nodeName!%3Dn1",
        "?fieldSelector=metadata.name%3Dn2",
        "?limit=5",
    ] {
        let list = node.get(&format!("{PODS}{query}")).await.1.to_string();
        assert!(
            list.contains(r#""app":"n2""#) && !list.contains("secret"),
            "{query}: {list}"
        );
    }
    let since = first["metadata"]["resourceVersion"].as_str().expect("a version");
    let mut watch = node
        .watch(&format!("{PODS}?watch=true&resourceVersion={since}"))
        .await;
    for _ in 0..2 {
        assert!(
            !watch
                .next()
                .await
                .expect("an event")
                .to_string()
                .contains("secret")
        );
    }
    assert_eq!(node.get(&format!("{PODS}/n2")).await.0, 403);
    for own in ["/n1", "?fieldSelector=spec.nodeName%3Dn1"] {
        assert!(
            node.get(&format!("{PODS}{own}"))
                .await
                .1
                .to_string()
                .contains("secret-n1")
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_header_narrows_lists_and_watches_to_some_namespaces() {
    const ALL: &str = "/apis/networking.k8s.io/v1/networkpolicies";
    let cluster = Cluster::start().await;
    let (_, first) = cluster.client().get(ALL).await;
    for namespace in ["default", "kube-public", "kube-system"] {
        let path = format!("/apis/networking.k8s.io/v1/namespaces/{namespace}/networkpolicies");
        let policy = json!({"metadata": {"name": "a"}, "spec": {"podSelector": {}}});
        cluster.client().create(&path, policy).await;
    }
    let headers = [("trireme-namespaces", "default,kube-public-2,kube-system")];
    let sent = events(&cluster, ALL, &first["metadata"]["resourceVersion"], &headers).await;
    let sent = sent.iter().map(|event| &event["object"]["metadata"]["namespace"]);
    assert_eq!(sent.into_iter().collect::<Vec<_>>(), ["default", "kube-system"]);

    let path = format!("{ALL}?fieldSelector=metadata.namespace!%3Ddefault");
    let (_, _, list) = cluster
        .client()
        .send(Method::GET, &path, &headers, Bytes::new())
        .await;
    let list: Value = serde_json::from_slice(&list).expect("a list");
    let items = list["items"].as_array().expect("items");
    let listed = items.iter().map(|item| &item["metadata"]["namespace"]);
    assert_eq!(listed.into_iter().collect::<Vec<_>>(), ["kube-system"]);
}
