//! One namespace or client can't use up the server's memory, its descriptors or the store.

use crate::cluster::{Client, Cluster, DEFAULT, MAPS, until};
use crate::custom::{TOYS, crd};
use crate::pods::with_running_pod;
use crate::routes::{rule, user_with};
use apiserver_server::Budgets;
use bytes::Bytes;
use http::Method;
use serde_json::{Value, json};
use std::io::Write as _;
use std::process::{Command, Stdio};

const OTHER: &str = "/api/v1/namespaces/kube-public";
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/default/leases";
pub const AMPLE: Budgets = Budgets {
    memory_bytes: 1 << 30,
    store_quota_bytes: None,
};

/// Starts or restarts the only server.
pub async fn start(cluster: &mut Cluster, budgets: Budgets) -> Client {
    if let Some(server) = cluster.servers.pop() {
        server.stop().await;
    }
    cluster
        .add_server_with(|server| server.with_budgets(budgets))
        .await;
    cluster.client()
}

/// Writes an object of `default` directly to the store, as another server would.
fn store(cluster: &Cluster, kind: &str, name: &str, bytes: usize) {
    let key = format!("/registry/{}s/default/{name}", kind.to_lowercase());
    let mut etcdctl = Command::new("etcdctl")
        .env("ETCDCTL_API", "3")
        .args([
            "--endpoints",
            &cluster.etcd().address,
            "--command-timeout=30s",
            "put",
            &key,
        ])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .expect("etcdctl is installed");
    let object = json!({"kind": kind, "apiVersion": "v1",
        "metadata": {"name": name, "namespace": "default", "annotations": {"a": "@"}}});
    let text = object.to_string().replace('@', &"x".repeat(bytes));
    etcdctl
        .stdin
        .take()
        .expect("a pipe")
        .write_all(text.as_bytes())
        .expect("written");
    assert!(etcdctl.wait().expect("ended").success());
}

async fn patch(client: &Client, path: &str, patch: Value) -> u16 {
    client.merge(path, &patch).await.0
}

async fn delete(client: &Client, path: &str) -> u16 {
    client.delete(path).await.0
}

/// Creates a small ConfigMap, PodTemplate or Event.
async fn create(client: &Client, namespace: &str, resource: &str) -> (u16, Value) {
    let object = json!({"metadata": {"generateName": "small-"},
        "template": {"spec": {"containers": [{"name": "c", "image": "i"}]}},
        "involvedObject": {"namespace": namespace.rsplit('/').next()}});
    client.post(&format!("{namespace}/{resource}"), object).await
}

async fn until_full(client: &Client, resource: &str) {
    until("the namespace is full", async || {
        let (code, status) = create(client, DEFAULT, resource).await;
        code == 429
            && status["details"]["retryAfterSeconds"] == 2
            && status.to_string().contains("--memory-budget")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_namespace_is_refused_after_a_restart_too_until_it_deletes_something() {
    let budgets = Budgets {
        memory_bytes: 32 << 20,
        ..AMPLE
    };
    let mut cluster = Cluster::only_etcd().await;
    let client = start(&mut cluster, budgets).await;
    client.create_named(LEASES, "leader").await;
    let held = json!({"metadata": {"name": "held", "finalizers": ["a.io/a", "a.io/b"]}});
    client.create(MAPS, held).await;
    for number in 0..4 {
        store(&cluster, "Event", &format!("e{number}"), 1_000_000);
    }
    until_full(&client, "events").await;
    assert_eq!(create(&client, DEFAULT, "configmaps").await.0, 201);
    // No client lists this resource, so the server must find these objects by itself.
    for number in 0..9 {
        store(&cluster, "PodTemplate", &format!("t{number}"), 1_000_000);
    }

    let client = start(&mut cluster, budgets).await;
    for resource in ["events", "podtemplates"] {
        until_full(&client, resource).await;
        assert_eq!(create(&client, OTHER, resource).await.0, 201);
    }
    let (_, status) = create(&client, DEFAULT, "podtemplates").await;
    assert!(status.to_string().contains("podtemplates take 99%"), "{status}");
    until("minor resources go on", async || {
        create(&client, DEFAULT, "configmaps").await.0 == 201
    })
    .await;
    let renewal = json!({"spec": {"holderIdentity": "a"}});
    assert_eq!(patch(&client, &format!("{LEASES}/leader"), renewal).await, 200);
    let held = format!("{MAPS}/held");
    assert_eq!(
        patch(&client, &held, json!({"data": {"a": "x".repeat(400_000)}})).await,
        429
    );
    assert_eq!(delete(&client, &held).await, 200);
    for finalizers in [json!(["a.io/a"]), json!([])] {
        assert_eq!(
            patch(&client, &held, json!({"metadata": {"finalizers": finalizers}})).await,
            200
        );
    }
    for object in [
        "events/e0",
        "events/e1",
        "podtemplates/t0",
        "podtemplates/t1",
        "podtemplates/t2",
    ] {
        assert_eq!(delete(&client, &format!("{DEFAULT}/{object}")).await, 200);
    }
    for resource in ["events", "podtemplates"] {
        until("there is room", async || {
            create(&client, DEFAULT, resource).await.0 == 201
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn old_versions_that_fill_the_quota_are_compacted_early() {
    let mut cluster = Cluster::only_etcd().await;
    let budgets = Budgets {
        store_quota_bytes: Some(8 << 20),
        ..AMPLE
    };
    let client = start(&mut cluster, budgets).await;
    for _ in 0..10 {
        store(&cluster, "ConfigMap", "hot", 1_000_000);
    }
    let first = format!("{MAPS}?resourceVersion=1&resourceVersionMatch=Exact");
    until("the store is compacted", async || {
        client.get(&first).await.0 == 410
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_becomes_ready_on_a_full_store_although_it_has_something_to_create() {
    let mut cluster = Cluster::start_on_etcd().await;
    cluster.servers.remove(0).stop().await;
    cluster
        .etcd()
        .etcdctl(&["del", "--prefix", "/registry/scheduling.k8s.io/"]);
    cluster.etcd_mut().kill();
    cluster
        .etcd_mut()
        .restart_with(&["--quota-backend-bytes=1"])
        .await;
    let client = start(&mut cluster, AMPLE).await;
    let (_, status) = create(&client, DEFAULT, "configmaps").await;
    assert!(status.to_string().contains("--store-quota"), "{status}");
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_from_the_store_are_bounded_in_bytes() {
    let cluster = Cluster::start_on_etcd().await;
    for number in 0..25 {
        store(&cluster, "Event", &format!("e{number:02}"), 1_400_000);
    }
    let accept = [("accept", "application/json;as=Table;v=v1;g=meta.k8s.io")];
    let client = cluster.client();
    let mut token = Some(String::new());
    let mut pages = Vec::new();
    while let Some(next) = token {
        let path = format!("{DEFAULT}/events?limit=500&includeObject=None&continue={next}");
        let (.., body) = client.send(Method::GET, &path, &accept, Bytes::new()).await;
        let table: Value = serde_json::from_slice(&body).expect("JSON");
        pages.push(
            table["rows"]
                .as_array()
                .unwrap_or_else(|| panic!("{table}"))
                .len(),
        );
        token = table["metadata"]["continue"].as_str().map(str::to_owned);
    }
    assert_eq!(pages, [12, 12, 1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn watches_count_against_their_user_until_the_client_leaves() {
    let mut cluster = Cluster::only_etcd().await;
    cluster.descriptors = support::Descriptors::with_limit(64);
    start(&mut cluster, AMPLE).await;
    let rules = [rule(&["list", "watch"], "configmaps")];
    let ann = user_with(&cluster, "ann", Some("default"), &rules).await;
    let bob = user_with(&cluster, "bob", Some("default"), &rules).await;
    let websocket = [
        ("connection", "Upgrade"),
        ("upgrade", "websocket"),
        ("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ=="),
    ];
    let path = format!("{MAPS}?watch=1");
    for headers in [&[][..], &websocket, &[]] {
        let watches = std::cell::RefCell::new(Vec::new());
        until("the user has its whole share", async || {
            let response = ann.open(Method::GET, &path, headers, Bytes::new()).await;
            let mut watches = watches.borrow_mut();
            watches.extend(Some(response).filter(|response| response.status() != 429));
            watches.len() == 15
        })
        .await;
        assert_eq!(ann.get(MAPS).await.0, 429);
        assert_eq!(bob.get(MAPS).await.0, 200);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sessions_and_large_bodies_count_against_their_user() {
    let mut cluster = Cluster::only_etcd().await;
    start(
        &mut cluster,
        Budgets {
            memory_bytes: 32 << 20,
            ..AMPLE
        },
    )
    .await;
    with_running_pod(&cluster).await;
    let rules = [
        rule(&["get", "create"], "pods/exec"),
        rule(&["create"], "configmaps"),
    ];
    let ann = user_with(&cluster, "ann", Some("default"), &rules).await;
    let bob = user_with(&cluster, "bob", Some("default"), &rules).await;
    let path = format!("{DEFAULT}/pods/p/exec?command=ls&stdout=true");
    let upgrade = [("connection", "Upgrade"), ("upgrade", "SPDY/3.1")];
    let exec = async |client: &Client| client.open(Method::POST, &path, &upgrade, Bytes::new()).await;
    let mut sessions = Vec::new();
    for _ in 0..9 {
        sessions.push(exec(&ann).await);
    }
    // There is room for 20 more connections, but not for this body.
    // Its declared length counts, so none has to be sent.
    let large = [
        ("content-type", "application/json"),
        ("content-length", "3000000"),
    ];
    assert_eq!(
        ann.open(Method::POST, MAPS, &large, Bytes::new()).await.status(),
        429
    );
    let sessions = std::cell::RefCell::new(sessions);
    // Two thirds of 8 MiB hold 15 sessions with their connections.
    // That leaves room for a connection and 85 KiB.
    until("the user has its whole share", async || {
        let response = exec(&ann).await;
        let mut sessions = sessions.borrow_mut();
        sessions.extend(Some(response).filter(|response| response.status() == 101));
        sessions.len() == 15
    })
    .await;
    assert_eq!(exec(&ann).await.status(), 429);
    until("a small body passes", async || {
        create(&ann, DEFAULT, "configmaps").await.0 == 201
    })
    .await;
    assert_eq!(exec(&bob).await.status(), 101);
    drop(sessions);
    until("the sessions have ended", async || {
        exec(&ann).await.status() == 101
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn custom_resources_with_long_lists_cost_about_their_text() {
    let mut cluster = Cluster::only_etcd().await;
    let client = start(
        &mut cluster,
        Budgets {
            memory_bytes: 32 << 20,
            ..AMPLE
        },
    )
    .await;
    let mut toys = crd("toys", "Toy");
    toys["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["x-kubernetes-preserve-unknown-fields"] =
        true.into();
    client
        .create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", toys)
        .await;
    // As structs, five of them would fill the namespace.
    let toy = json!({"apiVersion": "example.com/v1", "kind": "Toy", "metadata": {"generateName": "t"}, "parts": vec![json!({"a": 1}); 4000]});
    for _ in 0..10 {
        let (_, stored) = client
            .post_until(TOYS, |_| toy.clone(), |code, _| code == 201)
            .await;
        assert_eq!(stored["parts"], toy["parts"]);
    }
}
