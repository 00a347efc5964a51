//! The history on a server's disk, with etcd as the store.

use crate::cluster::{Client, Cluster, MAPS, until};
use apiserver_server::{EncryptionProviders, HistorySettings, Retention};
use http::Method;
use serde_json::{Value, json};
use std::time::Duration;
use trireme_tls::Usage;

const SECRETS: &str = "/api/v1/namespaces/default/secrets";

fn settings(cluster: &Cluster, directory: &str) -> HistorySettings {
    HistorySettings {
        directory: cluster.directory().join(directory),
        retention: Retention {
            age: Duration::from_secs(3600),
            bytes: 1 << 30,
        },
    }
}

/// Starts the only server, and waits until it records.
async fn start(cluster: &mut Cluster, providers: EncryptionProviders) -> Client {
    if let Some(server) = cluster.servers.pop() {
        server.stop().await;
    }
    let settings = settings(cluster, "history");
    cluster
        .add_server_with(|server| server.with_history(settings).with_encryption_providers(providers))
        .await;
    let client = cluster.client();
    recorded(&client, 0).await;
    client
}

/// The text must have nothing that repeats, which the compression would replace.
fn files_have(cluster: &Cluster, directory: &str, text: &str) -> bool {
    let files = std::fs::read_dir(cluster.directory().join(directory)).expect("a directory");
    let mut contents = files.map(|file| std::fs::read(file.expect("a file").path()).expect("readable"));
    contents.any(|content| content.windows(text.len()).any(|part| part == text.as_bytes()))
}

fn revision_of(object: &Value) -> i64 {
    let text = object["metadata"]["resourceVersion"].as_str();
    text.and_then(|text| text.parse().ok()).expect("a revision")
}

async fn recorded(client: &Client, revision: i64) {
    until("the history has the revision", async || {
        let (_, found) = client.get(&format!("{MAPS}?history=moment")).await;
        found["moment"]["revision"].as_i64() >= Some(revision)
    })
    .await;
}

async fn set(client: &Client, name: &str, manager: &str, value: &str) -> i64 {
    let map =
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"v": value}});
    let path = format!("{MAPS}/{name}?fieldManager={manager}&force=true");
    let (_, map) = client
        .typed(Method::PATCH, &path, "application/apply-patch+yaml", &map)
        .await;
    revision_of(&map)
}

/// Lists in pages of one, and returns `name=value` for each object.
async fn values(client: &Client, query: &str) -> Vec<String> {
    let mut values = Vec::new();
    let mut query = query.to_owned();
    loop {
        let (code, list) = client
            .get(&format!("{MAPS}?history=objects&limit=1&{query}"))
            .await;
        assert_eq!(code, 200, "{list}");
        for map in list["items"].as_array().expect("items") {
            values.push(format!("{}={}", map["metadata"]["name"], map["data"]["v"]).replace('"', ""));
        }
        match list["metadata"]["continue"].as_str() {
            Some(token) => query = format!("continue={token}"),
            None => return values,
        }
    }
}

/// Lists in pages of two, and returns a line for each change.
async fn listed(client: &Client, query: &str) -> Vec<String> {
    let mut lines = Vec::new();
    let mut before = i64::MAX;
    loop {
        let (code, page) = client
            .get(&format!("/history?limit=2&before={before}&{query}"))
            .await;
        assert_eq!(code, 200, "{page}");
        for change in page["changes"].as_array().expect("changes") {
            let words = ["type", "kind", "name"].map(|field| change[field].as_str().unwrap_or_default());
            lines.push(words.join(" "));
        }
        match page["before"].as_i64() {
            Some(next) => before = next,
            None => return lines,
        }
    }
}

async fn changes_are_listed_for_those_who_may_read_them(cluster: &Cluster, admin: &Client) {
    let maps = [
        "Created ConfigMap new",
        "Deleted ConfigMap deleted",
        "Updated ConfigMap changed",
        "Created ConfigMap same",
        "Created ConfigMap deleted",
        "Created ConfigMap changed",
    ];
    assert_eq!(listed(admin, "namespace=default&resource=configmaps").await, maps);
    assert_eq!(
        listed(admin, "name=hush").await,
        ["Deleted Secret hush", "Created Secret hush"]
    );

    let carol = cluster.client_to(0, Some(&cluster.issue("carol", "guests", Usage::Client)));
    let (_, page) = carol.get("/history?namespace=default&name=hush&limit=1").await;
    assert_eq!((&page["changes"], &page["before"]), (&json!([]), &Value::Null));
    assert!(
        page["forbidden"]
            .as_array()
            .expect("a list")
            .contains(&json!("secrets"))
    );

    let rbac = "/apis/rbac.authorization.k8s.io/v1/namespaces/default";
    let rule = json!({"apiGroups": [""], "resources": ["configmaps"], "verbs": ["list", "delete"]});
    admin
        .create(
            &format!("{rbac}/roles"),
            json!({"metadata": {"name": "maps"}, "rules": [rule]}),
        )
        .await;
    let binding = json!({"metadata": {"name": "maps"}, "roleRef": {"kind": "Role", "name": "maps"}, "subjects": [{"kind": "User", "name": "carol"}]});
    admin.create(&format!("{rbac}/rolebindings"), binding).await;
    until("the binding counts", async || carol.get(MAPS).await.0 == 200).await;
    assert_eq!(listed(&carol, "").await, maps);
    assert_eq!(
        carol
            .json(Method::DELETE, &format!("{MAPS}/same"), &json!({}))
            .await
            .0,
        200
    );
    assert_eq!(listed(admin, "user=carol").await, ["Deleted ConfigMap same"]);
    assert_eq!(admin.get("/history?since=yesterday").await.0, 400);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_past_outlives_compaction_and_a_restart() {
    let mut cluster = Cluster::only_etcd().await;
    let client = start(&mut cluster, EncryptionProviders::default()).await;
    let secret = json!({"metadata": {"name": "hush"}, "stringData": {"password": "swordfish"}});
    client.create(SECRETS, secret).await;
    set(&client, "changed", "alice", "1").await;
    set(&client, "deleted", "alice", "1").await;
    let then = set(&client, "same", "alice", "1").await;
    recorded(&client, then).await;
    set(&client, "changed", "bob", "2").await;
    for path in [format!("{MAPS}/deleted"), format!("{SECRETS}/hush")] {
        assert_eq!(client.json(Method::DELETE, &path, &json!({})).await.0, 200);
    }

    let client = start(&mut cluster, EncryptionProviders::default()).await;
    let now = set(&client, "new", "alice", "1").await;
    recorded(&client, now).await;
    cluster
        .etcd()
        .etcdctl(&["put", "compact_rev_key", &now.to_string()]);
    cluster.etcd().etcdctl(&["compaction", &now.to_string()]);
    let exact = format!("resourceVersion={then}&resourceVersionMatch=Exact");
    for path in [MAPS, SECRETS] {
        until("an ordinary list has expired", async || {
            client.get(&format!("{path}?{exact}")).await.0 == 410
        })
        .await;
    }
    assert_eq!(
        values(&client, &exact).await,
        ["changed=1", "deleted=1", "same=1"]
    );
    let named = format!("{exact}&fieldSelector=metadata.name%3Ddeleted");
    assert_eq!(values(&client, &named).await, ["deleted=1"]);
    let (_, secrets) = client.get(&format!("{SECRETS}?history=objects&{exact}")).await;
    assert_eq!(
        secrets["items"][0]["data"]["password"], "c3dvcmRmaXNo",
        "{secrets}"
    );
    assert!(!files_have(&cluster, "history", "c3dvcmRmaXNo"));
    let described = format!("{SECRETS}?history=changes&fieldSelector=metadata.name%3Dhush");
    assert_eq!(client.get(&described).await.0, 410);
    assert!(
        !client
            .get("/history?name=hush")
            .await
            .1
            .to_string()
            .contains("c3dvcmRmaXNo")
    );

    let changes_of = |name: &str| format!("{MAPS}?history=changes&fieldSelector=metadata.name%3D{name}");
    let (_, found) = client.get(&changes_of("changed")).await;
    let [update, creation] = [0, 1].map(|index| &found["changes"][index]);
    assert_eq!(update["managers"], json!(["bob"]), "{found}");
    assert_eq!(
        update["fields"],
        json!([{"path": "data.v", "before": "\"1\"", "after": "\"2\""}])
    );
    assert_eq!(
        (&creation["type"], &creation["managers"]),
        (&json!("Created"), &json!(["alice"]))
    );
    let earlier = format!("{}&before={}", changes_of("changed"), update["revision"]);
    assert_eq!(client.get(&earlier).await.1["changes"], json!([creation]));
    assert_eq!(
        client.get(&changes_of("deleted")).await.1["changes"][0]["type"],
        "Deleted"
    );
    assert_eq!(client.get(&format!("{MAPS}?history=changes")).await.0, 400);

    let stranger = cluster.client_to(0, Some(&cluster.issue("eve", "guests", Usage::Client)));
    let node = cluster.client_to(
        0,
        Some(&cluster.issue("system:node:n1", "system:nodes", Usage::Client)),
    );
    until("a node lists all pods", async || {
        node.get("/api/v1/pods").await.0 == 200
    })
    .await;
    assert_eq!(
        node.get(&format!("/api/v1/pods?history=objects&{exact}")).await.0,
        403
    );
    for path in [changes_of("deleted"), format!("{MAPS}?history=objects&{exact}")] {
        assert_eq!(stranger.get(&path).await.0, 403);
    }

    changes_are_listed_for_those_who_may_read_them(&cluster, &client).await;

    // Once ConfigMaps are encrypted, the history with their plain values goes.
    let configuration = "{apiVersion: apiserver.config.k8s.io/v1, kind: EncryptionConfiguration, resources: \
        [{resources: [configmaps], providers: [{aesgcm: {keys: \
        [{name: a, secret: MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=}]}}, {identity: {}}]}]}";
    let client = start(
        &mut cluster,
        EncryptionProviders::parse(configuration).expect("valid"),
    )
    .await;
    let (_, found) = client.get(&format!("{MAPS}?history=moment")).await;
    assert!(found["oldest"]["revision"].as_i64() > Some(now), "{found}");
    assert_eq!(client.get(&changes_of("changed")).await.0, 410);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreadable_erasure_drops_the_history_and_a_deletion_of_its_key_does_not() {
    const KEY: &str = "/registry/trireme/erasure";
    const PASSWORD: &str = "Xq7#Zw2%Kj9!";
    let mut cluster = Cluster::only_etcd().await;
    let client = start(&mut cluster, EncryptionProviders::default()).await;
    set(&client, "leaked", "alice", PASSWORD).await;
    set(&client, "leaked", "alice", "moved").await;
    let erasure = "/history?resource=configmaps&namespace=default&name=other";
    assert_eq!(client.delete(erasure).await.0, 200);

    cluster.etcd().etcdctl(&["del", KEY]);
    recorded(&client, set(&client, "other", "alice", "1").await).await;
    assert!(files_have(&cluster, "history", PASSWORD));

    cluster.etcd().etcdctl(&["put", KEY, "not JSON"]);
    recorded(&client, set(&client, "other", "alice", "2").await).await;
    assert!(!files_have(&cluster, "history", PASSWORD));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_removes_one_objects_values_also_from_a_server_that_was_away() {
    const PASSWORD: &str = "Xq7#Zw2%Kj9!";
    let mut cluster = Cluster::only_etcd().await;
    let client = start(&mut cluster, EncryptionProviders::default()).await;
    set(&client, "other", "alice", "1").await;
    let then = set(&client, "leaked", "alice", PASSWORD).await;
    set(&client, "leaked", "alice", "moved").await;
    recorded(&client, set(&client, "other", "alice", "2").await).await;
    assert!(files_have(&cluster, "history", PASSWORD));

    cluster.servers.pop().expect("a server").stop().await;
    let settings = settings(&cluster, "second");
    cluster
        .add_server_with(|server| server.with_history(settings))
        .await;
    let client = cluster.client();
    recorded(&client, 0).await;
    let erasure = "/history?resource=configmaps&namespace=default&name=leaked";
    let stranger = cluster.client_to(0, Some(&cluster.issue("eve", "guests", Usage::Client)));
    assert_eq!(stranger.delete(erasure).await.0, 403);
    assert_eq!(
        client.delete("/history?resource=configmaps&name=leaked").await.0,
        400
    );
    assert_eq!(client.delete(erasure).await.0, 200);

    let client = start(&mut cluster, EncryptionProviders::default()).await;
    let now = set(&client, "leaked", "bob", "later").await;
    recorded(&client, now).await;
    assert!(!files_have(&cluster, "history", PASSWORD));
    cluster
        .etcd()
        .etcdctl(&["put", "compact_rev_key", &now.to_string()]);
    cluster.etcd().etcdctl(&["compaction", &now.to_string()]);
    let exact = format!("resourceVersion={then}&resourceVersionMatch=Exact");
    until("an ordinary list has expired", async || {
        client.get(&format!("{MAPS}?{exact}")).await.0 == 410
    })
    .await;
    assert_eq!(values(&client, &exact).await, ["other=1"]);
    assert_eq!(listed(&client, "name=leaked").await.len(), 3);
    let (_, found) = client
        .get(&format!(
            "{MAPS}?history=changes&fieldSelector=metadata.name%3Dleaked"
        ))
        .await;
    assert_eq!(found["changes"].as_array().map(Vec::len), Some(1), "{found}");
    assert_eq!(found["changes"][0]["fields"][0]["before"], "\"moved\"");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_earlier_secret_expires_with_its_encryption_key() {
    let with_keys = |names: &[&str]| {
        let keys = names
            .iter()
            .map(|name| json!({"name": name, "secret": name.repeat(32)}));
        let providers = json!([{"aesgcm": {"keys": keys.into_iter().collect::<Vec<_>>()}}]);
        let configuration = json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration",
            "resources": [{"resources": ["secrets"], "providers": providers}]});
        EncryptionProviders::parse(&configuration.to_string()).expect("valid")
    };
    let mut cluster = Cluster::only_etcd().await;
    let client = start(&mut cluster, with_keys(&["a"])).await;
    client.create(SECRETS, json!({"metadata": {"name": "old"}})).await;
    let client = start(&mut cluster, with_keys(&["b", "a"])).await;
    let revision = revision_of(&client.create(SECRETS, json!({"metadata": {"name": "new"}})).await);
    assert_eq!(client.delete(&format!("{SECRETS}/old")).await.0, 200);

    let client = start(&mut cluster, with_keys(&["b"])).await;
    let earlier = format!("{SECRETS}?history=objects&resourceVersionMatch=Exact&resourceVersion={revision}");
    for (name, expected) in [("old", 410), ("new", 200)] {
        let (code, body) = client
            .get(&format!("{earlier}&fieldSelector=metadata.name%3D{name}"))
            .await;
        assert_eq!(code, expected, "{name}: {body}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_tenant_sees_nothing_of_the_former_namespace_of_its_name() {
    const NAMESPACES: &str = "/api/v1/namespaces";
    let mut cluster = Cluster::only_etcd().await;
    let admin = start(&mut cluster, EncryptionProviders::default()).await;
    let namespace = json!({"metadata": {"name": "preview"}});
    let maps = format!("{NAMESPACES}/preview/configmaps");
    let map = |value| json!({"metadata": {"name": "db"}, "data": {"v": value}});
    admin.create(NAMESPACES, namespace.clone()).await;
    let former = revision_of(&admin.create(&maps, map("former")).await);
    admin
        .json(Method::PUT, &format!("{maps}/db"), &map("changed"))
        .await;
    admin
        .json(Method::DELETE, &format!("{maps}/db"), &json!({}))
        .await;
    let path = format!("{NAMESPACES}/preview");
    let (_, mut ending) = admin.json(Method::DELETE, &path, &json!({})).await;
    ending["spec"] = json!({});
    admin
        .json(Method::PUT, &format!("{path}/finalize"), &ending)
        .await;
    admin.create(NAMESPACES, namespace).await;
    let rbac = "/apis/rbac.authorization.k8s.io/v1/namespaces/preview";
    let binding = json!({"metadata": {"name": "all"}, "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"},
        "subjects": [{"kind": "User", "name": "carol"}]});
    admin.create(&format!("{rbac}/rolebindings"), binding).await;
    let own = revision_of(&admin.create(&maps, map("own")).await);
    recorded(&admin, own).await;
    let carol = cluster.client_to(0, Some(&cluster.issue("carol", "guests", Usage::Client)));
    until("the binding counts", async || carol.get(&maps).await.0 == 200).await;

    let at =
        |revision| format!("{maps}?history=objects&resourceVersion={revision}&resourceVersionMatch=Exact");
    for path in [
        "/history?namespace=preview&resource=configmaps".to_owned(),
        format!("{maps}?history=changes&fieldSelector=metadata.name=db"),
        at(former),
    ] {
        let [all, seen] = [admin.get(&path).await.1, carol.get(&path).await.1].map(|body| body.to_string());
        assert!(all.contains("former"), "{path}: {all}");
        assert!(!seen.contains("former"), "{path}: {seen}");
    }
    assert_eq!(
        listed(&carol, "resource=configmaps").await,
        ["Created ConfigMap db"]
    );
    assert_eq!(carol.get(&at(own)).await.1["items"][0]["data"]["v"], "own");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_permission_for_secrets_opens_no_value_from_before_its_grant() {
    let mut cluster = Cluster::only_etcd().await;
    let admin = start(&mut cluster, EncryptionProviders::default()).await;
    admin
        .create("/api/v1/namespaces", json!({"metadata": {"name": "shop"}}))
        .await;
    let secrets = "/api/v1/namespaces/shop/secrets";
    let secret = |value| json!({"metadata": {"name": "db"}, "data": {"v": value}});
    let db = format!("{secrets}/db");
    let before = revision_of(&admin.create(secrets, secret("YmVmb3Jl")).await);
    admin.json(Method::PUT, &db, &secret("ZHVyaW5n")).await;
    let binding = json!({"metadata": {"name": "all"}, "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"},
        "subjects": [{"kind": "User", "name": "carol"}]});
    let bindings = "/apis/rbac.authorization.k8s.io/v1/namespaces/shop/rolebindings";
    let granted = revision_of(&admin.create(bindings, binding).await);
    recorded(
        &admin,
        revision_of(&admin.json(Method::PUT, &db, &secret("bGF0ZXIh")).await.1),
    )
    .await;
    let carol = cluster.client_to(0, Some(&cluster.issue("carol", "guests", Usage::Client)));
    until("the binding counts", async || carol.get(secrets).await.0 == 200).await;

    let at =
        |revision| format!("{secrets}?history=objects&resourceVersion={revision}&resourceVersionMatch=Exact");
    assert_eq!(
        admin.get(&at(before)).await.1["items"][0]["data"]["v"],
        "YmVmb3Jl"
    );
    assert_eq!(carol.get(&at(before)).await.0, 410);
    assert_eq!(
        carol.get(&at(granted)).await.1["items"][0]["data"]["v"],
        "ZHVyaW5n"
    );
    let changes = format!("{secrets}?history=changes&fieldSelector=metadata.name=db");
    assert!(!carol.get(&changes).await.1.to_string().contains("YmVmb3Jl"));
}
