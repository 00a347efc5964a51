//! Pods: binding, graceful deletion, eviction, and streams to a node agent.

use crate::cluster::{ACCOUNTS, Client, Cluster, PODS, until};
use crate::webhook_server::WebhookServer;
use bytes::Bytes;
use http::{Method, StatusCode};
use http_body_util::{BodyExt as _, Empty, Full};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use support::{Network as _, TokioNetwork};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use trireme_tls::{CertificateAuthority, Identity, ServerTls, Usage};

async fn with_accounts(cluster: &Cluster) {
    cluster.client().create_named(ACCOUNTS, "default").await;
}

fn pod(name: &str) -> Value {
    json!({"metadata": {"name": name, "labels": {"app": "a"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}})
}

fn binding(node: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Binding", "target": {"kind": "Node", "name": node}})
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_is_bound_once_and_leaves_with_grace_unless_a_budget_holds_it() {
    let cluster = Cluster::start().await;
    with_accounts(&cluster).await;
    let client = cluster.client();
    let labels = json!({"topology.kubernetes.io/zone": "z", "other": "o"});
    client
        .create(
            "/api/v1/nodes",
            json!({"metadata": {"name": "n1", "labels": labels}}),
        )
        .await;
    client.create(PODS, pod("p")).await;
    client.create(&format!("{PODS}/p/binding"), binding("n1")).await;
    let (code, status) = client.post(&format!("{PODS}/p/binding"), binding("n2")).await;
    assert_eq!(code, 409, "{status}");
    assert!(
        status["message"]
            .as_str()
            .is_some_and(|text| text.contains("already assigned to node \"n1\"")),
        "{status}"
    );
    let (_, bound) = client.get(&format!("{PODS}/p")).await;
    assert_eq!(bound["spec"]["nodeName"], "n1");
    assert_eq!(bound["status"]["conditions"][0]["type"], "PodScheduled");
    // A pod knows where its node is.
    assert_eq!(
        bound["metadata"]["labels"],
        json!({"app": "a", "topology.kubernetes.io/zone": "z"})
    );
    let running =
        json!({"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}});
    let path = format!("{PODS}/p/status");
    let (code, _) = client
        .typed(
            Method::PATCH,
            &path,
            "application/strategic-merge-patch+json",
            &running,
        )
        .await;
    assert_eq!(code, 200);
    let budgets = "/apis/policy/v1/namespaces/default/poddisruptionbudgets";
    let budget = json!({"metadata": {"name": "b"},
        "spec": {"minAvailable": 1, "selector": {"matchLabels": {"app": "a"}}}});
    client.create(budgets, budget).await;
    let status = json!({"status": {"observedGeneration": 1, "disruptionsAllowed": 0, "currentHealthy": 1, "desiredHealthy": 1, "expectedPods": 1}});
    let (code, _) = client.merge(&format!("{budgets}/b/status"), &status).await;
    assert_eq!(code, 200);
    let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "p"}});
    let (code, status) = client.post(&format!("{PODS}/p/eviction"), eviction.clone()).await;
    assert_eq!(
        (code, &status["reason"]),
        (429, &json!("TooManyRequests")),
        "{status}"
    );
    assert_eq!(status["details"]["causes"][0]["reason"], "DisruptionBudget");
    client.delete(&format!("{budgets}/b")).await;
    let (code, _) = client.post(&format!("{PODS}/p/eviction"), eviction).await;
    assert_eq!(code, 201);
    let (_, leaving) = client.get(&format!("{PODS}/p")).await;
    assert_eq!(leaving["metadata"]["deletionGracePeriodSeconds"], 30);
    let version = leaving["metadata"]["resourceVersion"]
        .as_str()
        .expect("a version");
    let mut watch = client
        .watch(&format!("{PODS}?watch=true&resourceVersion={version}"))
        .await;
    let (code, _) = client
        .json(
            Method::DELETE,
            &format!("{PODS}/p"),
            &json!({"gracePeriodSeconds": 0}),
        )
        .await;
    assert_eq!(code, 200);
    assert_eq!(client.get(&format!("{PODS}/p")).await.0, 404);
    for change in ["MODIFIED", "DELETED"] {
        let event = watch.next().await.expect("an event");
        assert_eq!(event["type"], change);
        assert_eq!(event["object"]["metadata"]["deletionGracePeriodSeconds"], 0);
    }
}

async fn set_status(client: &Client, name: &str, phase: &str, ready: &str) {
    let status = json!({"status": {"phase": phase, "conditions": [{"type": "Ready", "status": ready}]}});
    let path = format!("{PODS}/{name}/status");
    let (code, response) = client.merge(&path, &status).await;
    assert_eq!(code, 200, "{response}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_that_becomes_ready_during_its_eviction_is_protected_by_its_budget() {
    let cluster = Cluster::start().await;
    with_accounts(&cluster).await;
    let client = cluster.client();
    let agent = cluster.client();
    // No controller runs, so this budget allows no disruption.
    let budget = json!({"metadata": {"name": "b"}, "spec": {"minAvailable": 1,
        "unhealthyPodEvictionPolicy": "AlwaysAllow", "selector": {"matchLabels": {"app": "a"}}}});
    client
        .create("/apis/policy/v1/namespaces/default/poddisruptionbudgets", budget)
        .await;
    // The webhook is called after the pod has been read.
    let server = WebhookServer::start(&cluster, move |request| {
        if request["dryRun"] != true {
            let name = request["name"].as_str().expect("a name");
            let ready = if name == "slow" { "False" } else { "True" };
            let change = set_status(&agent, name, "Running", ready);
            tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(change));
        }
        json!({"allowed": true})
    })
    .await;
    let hook = server.hook(
        "agent",
        &["CREATE"],
        &["pods/eviction"],
        &json!({"timeoutSeconds": 30}),
    );
    let hooks = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";
    client
        .create(hooks, json!({"metadata": {"name": "agent"}, "webhooks": [hook]}))
        .await;
    for (name, phase, codes) in [
        ("pending", "Pending", (429, 200)),
        ("unready", "Running", (429, 200)),
        ("slow", "Pending", (201, 404)),
    ] {
        client.create(PODS, pod(name)).await;
        set_status(&client, name, phase, "False").await;
        let path = format!("{PODS}/{name}");
        let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}});
        until("the webhook is called", async || {
            let (code, _) = client
                .post(&format!("{path}/eviction?dryRun=All"), eviction.clone())
                .await;
            code == 201 && !server.seen().is_empty()
        })
        .await;
        let (code, response) = client.post(&format!("{path}/eviction"), eviction).await;
        assert_eq!((code, client.get(&path).await.0), codes, "{name}: {response}");
    }
}

/// A node agent that serves logs, echoes upgraded streams and reports the requested path.
async fn agent(cluster: &Cluster, identity: &Identity) -> u16 {
    let listener = TokioNetwork.listen("127.0.0.1:0").await.expect("listens");
    let port = listener.local_addr().expect("an address").port();
    let tls = ServerTls::new(identity, Some(cluster.ca.cert_pem()), true).expect("TLS");
    let mut incoming = trireme_grpc::incoming(&support::Env::production(), listener, Some(tls));
    tokio::spawn(async move {
        while let Some(connection) = incoming.recv().await {
            let Ok(connection) = connection else { continue };
            let service = service_fn(|mut request: http::Request<hyper::body::Incoming>| async move {
                assert!(
                    !request.headers().contains_key("authorization"),
                    "credentials stay here"
                );
                let path = request.uri().to_string();
                if let Some(response) = crate::advisories::scripted(&path) {
                    return Ok(response.map(|body| body.boxed()));
                }
                // A kubelet refuses most values of this header.
                assert!(!path.starts_with("/containerLogs") || !request.headers().contains_key("accept"));
                let upgrade = request.headers().get("upgrade").cloned();
                let Some(protocol) = upgrade else {
                    let text = if path == "/metrics/resource" {
                        usage()
                    } else {
                        path
                    };
                    let body = Full::new(Bytes::from(text)).boxed();
                    return Ok::<_, !>(http::Response::new(body));
                };
                tokio::spawn(async move {
                    let upgraded = hyper::upgrade::on(&mut request).await.expect("upgraded");
                    let (mut reader, mut writer) = tokio::io::split(TokioIo::new(upgraded));
                    let _ = tokio::io::copy(&mut reader, &mut writer).await;
                });
                let response = http::Response::builder()
                    .status(StatusCode::SWITCHING_PROTOCOLS)
                    .header("connection", "Upgrade")
                    .header("upgrade", protocol)
                    .header("x-path", path);
                Ok(response.body(Empty::new().boxed()).expect("a response"))
            });
            tokio::spawn(async move {
                let io = TokioIo::new(connection);
                let _ = hyper::server::conn::http1::Builder::new()
                    .serve_connection(io, service)
                    .with_upgrades()
                    .await;
            });
        }
    });
    port
}

/// A container that uses 64 MiB and half a core, on a node that uses twice as much.
fn usage() -> String {
    let used =
        f64::from(u32::try_from(jiff::Timestamp::now().as_millisecond() % 1_000_000_000).expect("small"))
            / 2000.0;
    let labels = "{container=\"c\",namespace=\"default\",pod=\"p\"}";
    format!(
        "node_cpu_usage_seconds_total {}\nnode_memory_working_set_bytes {}\ncontainer_cpu_usage_seconds_total{labels} \
         {used}\ncontainer_memory_working_set_bytes{labels} {}\n",
        used * 2.0,
        128 << 20,
        64 << 20
    )
}

/// A node `n1` with an agent, and a pod `p` on it.
pub async fn with_running_pod(cluster: &Cluster) {
    with_accounts(cluster).await;
    with_node(cluster).await;
    let client = cluster.client();
    client.create(PODS, pod("p")).await;
    client.create(&format!("{PODS}/p/binding"), binding("n1")).await;
}

async fn with_node(cluster: &Cluster) {
    with_node_as(
        cluster,
        &cluster.issue("system:node:n1", "system:nodes", Usage::Server),
    )
    .await;
}

async fn with_node_as(cluster: &Cluster, identity: &Identity) {
    let client = cluster.client();
    let port = agent(cluster, identity).await;
    client.create_named("/api/v1/nodes", "n1").await;
    let status = json!({"status": {"addresses": [{"type": "InternalIP", "address": "127.0.0.1"}],
        "daemonEndpoints": {"kubeletEndpoint": {"Port": port}}}});
    let (code, _) = client.merge("/api/v1/nodes/n1/status", &status).await;
    assert_eq!(code, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn logs_and_exec_streams_pass_through_to_the_node_agent() {
    let cluster = Cluster::start().await;
    with_accounts(&cluster).await;
    let client = cluster.client();
    with_node(&cluster).await;
    client.create(PODS, pod("p")).await;
    let (status, _, text) = client
        .send(Method::GET, &format!("{PODS}/p/log"), &[], Bytes::new())
        .await;
    assert_eq!((status, text.len()), (StatusCode::OK, 0), "not on a node yet");
    client.create(&format!("{PODS}/p/binding"), binding("n1")).await;
    let log = format!("{PODS}/p/log?tailLines=5&follow=true");
    let (_, _, text) = client
        .send(Method::GET, &log, &[("accept", "*/*")], Bytes::new())
        .await;
    assert_eq!(text, "/containerLogs/default/p/c?tailLines=5&follow=true");
    assert_eq!(client.get(&format!("{PODS}/p/log?container=x")).await.0, 400);
    let upgrade = [
        ("connection", "Upgrade"),
        ("upgrade", "websocket"),
        ("sec-websocket-protocol", "v5.channel.k8s.io"),
    ];
    let path = format!("{PODS}/p/exec?command=ls&command=-l&stdin=true&stdout=true");
    let mut response = client.open(Method::GET, &path, &upgrade, Bytes::new()).await;
    assert_eq!(response.status(), StatusCode::SWITCHING_PROTOCOLS);
    assert_eq!(
        response.headers()["x-path"],
        "/exec/default/p/c?input=1&output=1&command=ls&command=-l"
    );
    let mut stream = TokioIo::new(hyper::upgrade::on(&mut response).await.expect("upgraded"));
    stream.write_all(b"hello").await.expect("written");
    let mut back = [0; 5];
    stream.read_exact(&mut back).await.expect("read");
    assert_eq!(&back, b"hello");
    // This is how kubectl encodes a script of 41 KB.
    let script = "ls+-l+a_b.c+~+%2B+%26+x%0A".repeat(2300);
    let path = format!("{PODS}/p/exec?command={script}&stdout=true");
    let response = client.open(Method::GET, &path, &upgrade, Bytes::new()).await;
    assert_eq!(response.status(), StatusCode::SWITCHING_PROTOCOLS);
    assert!(response.headers()["x-path"] == format!("/exec/default/p/c?output=1&command={script}"));
    let (_, text) = client.text("/api/v1/nodes/n1/proxy/stats%2Fsummary?x=1").await;
    assert_eq!(text, "/stats/summary?x=1");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_a_self_signed_certificate_is_refused_unless_the_client_accepts_it() {
    let cluster = Cluster::start().await;
    with_accounts(&cluster).await;
    let now = jiff::Timestamp::now();
    let own_ca = CertificateAuthority::generate("n1-ca", now).expect("a CA");
    with_node_as(&cluster, &crate::cluster::serving(&own_ca, "n1")).await;
    let client = cluster.client();
    client.create(PODS, pod("p")).await;
    client.create(&format!("{PODS}/p/binding"), binding("n1")).await;
    let (code, refusal) = client.text(&format!("{PODS}/p/log")).await;
    assert_eq!(code, 500);
    for remedy in ["serverTLSBootstrap", "--kubelet-insecure-tls"] {
        assert!(refusal.contains(remedy), "{refusal}");
    }
    let log = client
        .text(&format!("{PODS}/p/log?insecureSkipTLSVerifyBackend=true"))
        .await;
    assert_eq!(log, (200, "/containerLogs/default/p/c".to_owned()));
}

#[tokio::test(flavor = "multi_thread")]
async fn websockets_are_translated_only_for_nodes_that_lack_them() {
    let cluster = Cluster::start().await;
    with_running_pod(&cluster).await;
    let client = cluster.client();
    for (features, is_translated) in [(json!([]), true), (json!(["ExtendWebSocketsToKubelet"]), false)] {
        let path = "/api/v1/nodes/n1/status";
        let status = json!({"status": {"declaredFeatures": features}});
        assert_eq!(client.merge(path, &status).await.0, 200);
        for (subresource, protocol) in [
            ("exec?command=ls&stdout=true", "v5.channel.k8s.io"),
            ("portforward", "SPDY/3.1+portforward.k8s.io"),
        ] {
            let headers = [
                ("connection", "Upgrade"),
                ("upgrade", "websocket"),
                ("sec-websocket-key", "a2V5"),
                ("sec-websocket-protocol", protocol),
            ];
            let path = format!("{PODS}/p/{subresource}");
            let response = client.open(Method::GET, &path, &headers, Bytes::new()).await;
            assert_eq!(response.status(), StatusCode::SWITCHING_PROTOCOLS);
            // The test's agent never confirms a subprotocol.
            let confirmed = response.headers().get("sec-websocket-protocol");
            assert_eq!(
                confirmed.is_some_and(|name| name == protocol),
                is_translated,
                "{path}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn equal_requests_create_pods_with_their_own_names_owners_and_admission() {
    let cluster = Cluster::start().await;
    with_accounts(&cluster).await;
    let client = cluster.client();
    let mut replica = pod("");
    replica["metadata"]["generateName"] = json!("web-");
    let mut seen = std::collections::BTreeSet::new();
    for manager in ["a", "a", "b", "a"] {
        let created = client
            .create(&format!("{PODS}?fieldManager={manager}"), replica.clone())
            .await;
        let (metadata, spec) = (&created["metadata"], &created["spec"]);
        assert_eq!(metadata["managedFields"][0]["manager"], manager);
        assert_eq!(
            metadata["managedFields"][0]["time"],
            metadata["creationTimestamp"]
        );
        assert_eq!(spec["restartPolicy"], "Always");
        assert_eq!(spec["volumes"].as_array().map(Vec::len), Some(1));
        for own in [&metadata["name"], &metadata["uid"], &spec["volumes"][0]["name"]] {
            assert!(seen.insert(own.to_string()), "{own}");
        }
    }
    let elsewhere = "/api/v1/namespaces/absent/pods?fieldManager=a";
    assert_eq!(client.post(elsewhere, replica.clone()).await.0, 404);
    replica["spec"]["unknown"] = json!(1);
    for _ in 0..2 {
        let json = [("content-type", "application/json")];
        let (status, headers, _) = client
            .send(Method::POST, PODS, &json, replica.to_string().into())
            .await;
        assert!(status == StatusCode::CREATED && headers.contains_key("warning"));
    }
}
