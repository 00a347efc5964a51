//! Regression tests for vulnerabilities of kube-apiserver. `docs/advisories.md` says which test is for which.

mod connections;

use crate::aggregation::with_things;
use crate::cluster::{Cluster, until};
use crate::custom::{crd, define};
use crate::pods::with_running_pod;
use crate::routes::{rule, user_with};
use crate::webhook_server::WebhookServer;
use bytes::Bytes;
use http::{Method, Request, Response};
use http_body_util::{BodyExt as _, Full};
use kubeclient::{ClientConfig, Credentials};
use serde_json::{Value, json};

const POD: &str = "/api/v1/namespaces/default/pods/p";
const SPDY: [(&str, &str); 2] = [("connection", "Upgrade"), ("upgrade", "SPDY/3.1")];
const WEBSOCKET: [(&str, &str); 5] = [
    ("connection", "Upgrade"),
    ("upgrade", "websocket"),
    ("sec-websocket-version", "13"),
    ("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ=="),
    ("sec-websocket-protocol", "v5.channel.k8s.io"),
];

/// Lets a test choose the status of a mock backend, with a parameter whose value is `99` and that status.
pub fn scripted(uri: &str) -> Option<Response<Full<Bytes>>> {
    let status = uri.split_once("=99")?.1.get(..3)?;
    let response = Response::builder()
        .status(status)
        .header("location", "/elsewhere");
    response.body(Full::default()).ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn redirects_of_nodes_and_aggregated_servers_are_neither_followed_nor_passed_on() {
    let (cluster, _serving) = with_things().await;
    with_running_pod(&cluster).await;
    let exec = format!("{POD}/exec?stdout=true&command=99307");
    for (path, headers, code) in [
        ("/apis/things.example.com/v1/things?status=99302", &[][..], 502),
        (&exec, &SPDY, 502),
        (&exec, &WEBSOCKET, 502),
        (&format!("{POD}/log?tailLines=99302"), &[], 500),
    ] {
        let (status, headers, _) = cluster
            .client()
            .send(Method::GET, path, headers, Bytes::new())
            .await;
        assert_eq!((status.as_u16(), headers.get("location")), (code, None), "{path}");
    }
    let page = cluster
        .client()
        .text("/api/v1/nodes/n1/proxy/page?status=99302")
        .await;
    assert_eq!(page.0, 302, "a proxied page may redirect");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_upgrade_leaves_no_tunnel_to_the_backend() {
    let cluster = Cluster::start().await;
    with_running_pod(&cluster).await;
    let user = user_with(
        &cluster,
        "ann",
        Some("default"),
        &[rule(&["create"], "pods/exec")],
    )
    .await;
    let (mut sender, connection) = user.connect().await;
    tokio::spawn(connection);
    let upgrade = Request::post(format!("{POD}/exec?stdout=true&command=99418"));
    let upgrade = SPDY
        .iter()
        .fold(upgrade, |request, (name, value)| request.header(*name, *value));
    // The agent would answer the second request with 200.
    for (request, code) in [(upgrade, 418), (Request::get("/runningpods"), 403)] {
        let request = request
            .header("host", &user.address)
            .body(Full::default())
            .expect("a request");
        sender.ready().await.expect("an open connection");
        let response = sender.send_request(request).await.expect("a response");
        assert_eq!(response.status(), code);
        response.into_body().collect().await.expect("a body");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_the_address_of_the_api_server_lends_nobody_its_certificate() {
    let cluster = Cluster::start().await;
    with_running_pod(&cluster).await;
    let port = cluster.servers[0].address.port();
    let status = json!({"status": {"daemonEndpoints": {"kubeletEndpoint": {"Port": port}}}});
    assert_eq!(
        cluster.client().merge("/api/v1/nodes/n1/status", &status).await.0,
        200
    );
    let user = user_with(&cluster, "ann", None, &[rule(&["get"], "nodes/proxy")]).await;
    let (code, text) = user.text("/api/v1/nodes/n1/proxy/api/v1/secrets").await;
    assert_eq!(code, 401, "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_path_leads_to_no_other_scope_or_resource() {
    let cluster = Cluster::start().await;
    let admin = cluster.client();
    let group = "/apis/example.com/v1";
    let mut vaults = crd("vaults", "Vault");
    vaults["spec"]["scope"] = json!("Cluster");
    define(&admin, vaults).await;
    define(&admin, crd("toys", "Toy")).await;
    let vault = |name| json!({"apiVersion": "example.com/v1", "kind": "Vault", "metadata": {"name": name}, "spec": {"size": 1}});
    admin.create(&format!("{group}/vaults"), vault("v")).await;
    assert_eq!(
        admin.post(&format!("{group}/vaults"), vault("../toys/v")).await.0,
        422
    );
    for (path, code) in [
        ("vaults/v", 200),
        ("namespaces/default/vaults", 404),
        ("namespaces/default/vaults/v", 404),
        ("namespaces/default/vaults/v/status", 404),
        ("namespaces/../toys", 400),
        ("namespaces/%2E%2E/toys", 400),
        ("namespaces/default/toys/..%2F..%2Fvaults%2Fv", 400),
    ] {
        assert_eq!(admin.text(&format!("{group}/{path}")).await.0, code, "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_tables_with_a_range_in_a_column_are_equal() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    let toys = "/apis/example.com/v1/namespaces/default/toys";
    let mut definition = crd("toys", "Toy");
    definition["spec"]["versions"][0]["additionalPrinterColumns"][0]["jsonPath"] =
        json!(".spec.size}{range .spec.*}{@}{end");
    define(&client, definition).await;
    client.create(toys, json!({"apiVersion": "example.com/v1", "kind": "Toy", "metadata": {"name": "t"}, "spec": {"size": 1}})).await;
    let accept = [("accept", "application/json;as=Table;v=v1;g=meta.k8s.io")];
    let reads = (0..8).map(|_| client.send(Method::GET, toys, &accept, Bytes::new()));
    for (_, _, table) in futures::future::join_all(reads).await {
        let table: Value = serde_json::from_slice(&table).expect("JSON");
        assert_eq!(table["rows"][0]["cells"], json!(["t", null]), "{table}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_webhook_judges_the_patched_node_against_the_stored_one() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    let stored = client
        .create(
            "/api/v1/nodes",
            json!({"metadata": {"name": "n", "labels": {"a": "old"}}}),
        )
        .await;
    let server = WebhookServer::start(&cluster, |_| json!({"allowed": false})).await;
    let hook = server.hook("judge", &["UPDATE"], &["nodes"], &Value::Null);
    let configurations = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";
    client
        .create(
            configurations,
            json!({"metadata": {"name": "judge"}, "webhooks": [hook]}),
        )
        .await;
    let patch = json!({"metadata": {"labels": {"a": "new"}}, "spec": {"unschedulable": true}});
    until("the webhook refuses", async || {
        client.merge("/api/v1/nodes/n?dryRun=All", &patch).await.0 == 400
    })
    .await;
    let review = server.seen().pop().expect("a call");
    for field in ["/metadata/labels", "/spec/unschedulable"] {
        assert_eq!(review["oldObject"].pointer(field), stored.pointer(field));
        assert_eq!(review["object"].pointer(field), patch.pointer(field));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn endless_patches_and_endpoints_on_the_node_itself_are_refused() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    for (operations, code) in [(10_000, 200), (10_001, 413)] {
        let patch = json!(vec![
            json!({"op": "test", "path": "/kind", "value": "Namespace"});
            operations
        ]);
        let response = client.typed(
            Method::PATCH,
            "/api/v1/namespaces/default",
            "application/json-patch+json",
            &patch,
        );
        assert_eq!(response.await.0, code);
    }
    for (family, address, code) in [
        ("IPv4", "10.244.0.5", 201),
        ("IPv4", "127.0.0.1", 422),
        ("IPv4", "169.254.0.1", 422),
        ("IPv6", "::1", 422),
        ("IPv6", "fe80::1", 422),
    ] {
        let slice = json!({"metadata": {"name": "s"}, "addressType": family, "endpoints": [{"addresses": [address]}]});
        let slices = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices?dryRun=All";
        assert_eq!(client.post(slices, slice).await.0, code, "{address}");
    }
}

/// The server and the client share this test's thread, and so its subscriber.
#[tokio::test]
async fn the_most_verbose_logs_of_server_and_client_contain_no_token() {
    let cluster = Cluster::start().await;
    let log = tempfile::NamedTempFile::new().expect("a file");
    // With a single subscriber, `tracing` lets the threads of other tests disable log statements
    // for all threads.
    let _second = tracing::Dispatch::new(tracing_subscriber::registry());
    let subscriber = tracing_subscriber::fmt()
        .with_max_level(tracing::Level::TRACE)
        .with_writer(log.reopen().expect("a file"));
    let _logging = tracing::subscriber::set_default(subscriber.finish());
    let (_, _, token) = cluster
        .client()
        .send(Method::POST, "/console/api/token", &[], Bytes::new())
        .await;
    let token = String::from_utf8_lossy(&token).into_owned();
    for (token, is_valid) in [(token.clone(), true), (format!("{token}x"), false)] {
        let config = ClientConfig {
            servers: vec![cluster.servers[0].address.to_string()],
            ca_pem: Some(cluster.ca.cert_pem().to_owned()),
            credentials: Credentials::Token(token),
            user_agent: "test".to_owned(),
        };
        let client = kubeclient::client(&support::Env::production(), &config).expect("a client");
        assert_eq!(client.apiserver_version().await.is_ok(), is_valid);
    }
    let log = std::fs::read_to_string(log.path()).expect("a log");
    assert!(log.contains("/version"));
    assert_eq!(log.lines().find(|line| line.contains(&token)), None);
}
