//! API aggregation, with an extension server like metrics-server.

use crate::cluster::{Client, Cluster, until};
use crate::kubectl::kubectl;
use crate::pods::with_running_pod;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use std::io;
use std::sync::{Arc, Mutex};
use support::{BoxedIo, Listener, Network, TokioNetwork};
use tokio::task::JoinHandle;
use trireme_tls::{ServerTls, Usage};

const POD: &str = "10.244.0.5:4443";
const EXTERNAL: &str = "things.example.org:443";
const THINGS: &str = "/apis/things.example.com/v1/things";
const SERVICES: &str = "/apis/apiregistration.k8s.io/v1/apiservices";

/// The pod's address leads to a port of this machine.
struct PodNetwork(Mutex<String>);

#[async_trait::async_trait]
impl Network for PodNetwork {
    async fn connect(&self, address: &str) -> io::Result<BoxedIo> {
        let there = self.0.lock().expect("no panic").clone();
        TokioNetwork
            .connect(if [POD, EXTERNAL].contains(&address) {
                &there
            } else {
                address
            })
            .await
    }

    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        TokioNetwork.listen(address).await
    }
}

/// Responds with the user that the API server names. Requires a client certificate of `client_ca`.
async fn serve_things(cluster: &Cluster, client_ca: &str) -> (String, JoinHandle<()>) {
    let identity = crate::cluster::serving(&cluster.ca, "things.default.svc");
    let tls = ServerTls::new(&identity, Some(client_ca), true).expect("TLS");
    let listener = TokioNetwork.listen("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    let serving = tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let Ok((stream, Some(peer))) = tls.accept(stream).await else {
                continue;
            };
            assert_eq!(peer.common_name, "front-proxy-client");
            tokio::spawn(
                hyper::server::conn::http1::Builder::new()
                    .serve_connection(TokioIo::new(stream), hyper::service::service_fn(reply)),
            );
        }
    });
    (address, serving)
}

async fn reply(request: Request<Incoming>) -> Result<Response<Full<Bytes>>, !> {
    if let Some(response) = crate::advisories::scripted(&request.uri().to_string()) {
        return Ok(response);
    }
    let header = |name: &str| {
        let value = request.headers().get(name);
        value
            .and_then(|value| value.to_str().ok())
            .unwrap_or_default()
            .to_owned()
    };
    let verbs = json!([
        "create",
        "delete",
        "deletecollection",
        "get",
        "list",
        "patch",
        "update",
        "watch"
    ]);
    let body = match request.uri().path() {
        "/apis/things.example.com/v1" => json!({"kind": "APIResourceList", "apiVersion": "v1",
            "groupVersion": "things.example.com/v1", "resources": [
                {"name": "things", "singularName": "thing", "namespaced": false, "kind": "Thing", "verbs": verbs},
                {"name": "things/status", "singularName": "", "namespaced": false, "kind": "Thing",
                    "verbs": ["get", "patch", "update"]}]}),
        // As metrics-server, for one node.
        "/apis/metrics.k8s.io/v1beta1" => json!({"kind": "APIResourceList", "apiVersion": "v1",
            "groupVersion": "metrics.k8s.io/v1beta1", "resources": [{"name": "nodes", "singularName": "",
                "namespaced": false, "kind": "NodeMetrics", "verbs": ["get", "list"]}]}),
        "/apis/metrics.k8s.io/v1beta1/nodes" => {
            json!({"kind": "NodeMetricsList", "apiVersion": "metrics.k8s.io/v1beta1",
            "metadata": {}, "items": [{"metadata": {"name": "n1"}, "timestamp": "2026-01-01T00:00:00Z", "window": "10s",
                "usage": {"cpu": "1234m", "memory": "777Mi"}}]})
        }
        "/openapi/v2" => json!({"swagger": "2.0", "info": {"title": "things", "version": "1"},
            "paths": {THINGS: {"get": {"responses": {"200": {"description": "OK",
                "schema": {"$ref": "#/definitions/com.example.things.v1.Thing"}}}}}},
            "definitions": {"com.example.things.v1.Thing": {"type": "object", "description": "A thing."}}}),
        path => json!({"path": path, "query": request.uri().query(), "user": header("x-remote-user"),
            "group": header("x-remote-group"), "credentials": header("authorization")}),
    };
    let response = Response::builder().header("content-type", "application/json");
    let response = response.body(Full::new(Bytes::from(body.to_string())));
    Ok(response.expect("a response"))
}

/// A cluster with an API server behind its own, which serves `things.example.com`.
pub async fn with_things() -> (Cluster, JoinHandle<()>) {
    let mut cluster = Cluster::without_server().await;
    let network = Arc::new(PodNetwork(Mutex::default()));
    cluster.network = Arc::clone(&network) as Arc<dyn Network>;
    cluster.add_server().await;
    let client = cluster.client();
    let config = "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication";
    until("aggregated servers are told whom to trust", async || {
        client.get(config).await.1["data"]["requestheader-client-ca-file"].is_string()
    })
    .await;
    let (_, config) = client.get(config).await;
    assert_eq!(
        config["data"]["requestheader-username-headers"],
        "[\"X-Remote-User\"]"
    );
    let ca = config["data"]["requestheader-client-ca-file"]
        .as_str()
        .expect("a text");
    let (address, serving) = serve_things(&cluster, ca).await;
    *network.0.lock().expect("no panic") = address;

    let namespace = "/api/v1/namespaces/default";
    let service =
        json!({"metadata": {"name": "things"}, "spec": {"ports": [{"port": 443, "targetPort": 4443}]}});
    client.create(&format!("{namespace}/services"), service).await;
    let slice = json!({"metadata": {"name": "things-1", "labels": {"kubernetes.io/service-name": "things"}},
        "addressType": "IPv4", "endpoints": [{"addresses": ["10.244.0.5"], "conditions": {"ready": true}}],
        "ports": [{"port": 4443, "name": ""}]});
    client
        .create(
            "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices",
            slice,
        )
        .await;
    register(&cluster, "things.example.com", "v1").await;
    (cluster, serving)
}

/// Registers the extension server for a group version.
async fn register(cluster: &Cluster, group: &str, version: &str) {
    let client = cluster.client();
    let bundle = STANDARD.encode(cluster.ca.cert_pem());
    let name = format!("{version}.{group}");
    let api = json!({"metadata": {"name": name}, "spec": {"group": group,
        "version": version, "groupPriorityMinimum": 100, "versionPriority": 100, "caBundle": bundle,
        "service": {"namespace": "default", "name": "things"}}});
    client.create(SERVICES, api).await;
    until("the APIService is available", async || {
        condition(&client, &name).await["status"] == "True"
    })
    .await;
}

async fn condition(client: &Client, name: &str) -> Value {
    let (_, found) = client.get(&format!("{SERVICES}/{name}")).await;
    found["status"]["conditions"][0].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_aggregated_server_can_be_behind_an_external_name() {
    let (cluster, _serving) = with_things().await;
    let client = cluster.client();
    let services = "/api/v1/namespaces/default/services";
    assert_eq!(client.delete(&format!("{services}/things")).await.0, 200);
    let spec = json!({"type": "ExternalName", "externalName": "things.example.org."});
    client
        .create(services, json!({"metadata": {"name": "things"}, "spec": spec}))
        .await;
    until("the request arrives", async || {
        client.get(THINGS).await.1["path"] == THINGS
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn kubectl_top_shows_what_nodes_report_until_a_metrics_server_is_installed() {
    let (cluster, _serving) = with_things().await;
    with_running_pod(&cluster).await;
    let kubeconfig = cluster.kubeconfig();
    let top = async |what: &str| {
        let (ok, text) = kubectl(&kubeconfig, &["top", what]).await;
        assert!(ok, "{text}");
        text
    };
    // NAME, CPU and memory, and for nodes how much of them that is.
    let columns = |text: &str| -> Vec<String> {
        let line = text.lines().last().unwrap_or_default();
        line.split_whitespace().map(str::to_owned).collect()
    };
    let pods = columns(&top("pods").await);
    assert_eq!((pods[0].as_str(), pods[2].as_str()), ("p", "64Mi"));
    let cores: u32 = pods[1]
        .strip_suffix('m')
        .expect("thousandths")
        .parse()
        .expect("a number");
    assert!(cores > 0);
    assert!(top("nodes").await.contains("128Mi"));
    let view = cluster.client_to(0, Some(&cluster.issue("ann", "people", Usage::Client)));
    let (code, _) = view.get("/apis/metrics.k8s.io/v1beta1/nodes").await;
    assert_eq!(code, 403);

    register(&cluster, "metrics.k8s.io", "v1beta1").await;
    until("the metrics server answers", async || {
        top("nodes").await.contains("777Mi")
    })
    .await;
    cluster
        .client()
        .delete(&format!("{SERVICES}/v1beta1.metrics.k8s.io"))
        .await;
    until("the nodes are asked again", async || {
        top("nodes").await.contains("128Mi")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_built_in_metrics_follow_the_list_in_the_store() {
    const NAMESPACE: &str = "/api/v1/namespaces/kube-system";
    let mut cluster = Cluster::without_server().await;
    for list in ["metrics", "dns"] {
        cluster
            .add_server_with(|server| server.with_disabled(list.parse().expect("a list")))
            .await;
    }
    let client = cluster.client();
    let (_, namespace) = client.get(NAMESPACE).await;
    assert_eq!(
        namespace["metadata"]["annotations"]["trireme.io/disabled"],
        "metrics"
    );
    for (list, written, served) in [("metric", 422, 404), ("", 200, 200), ("metrics", 200, 404)] {
        let patch = json!({"metadata": {"annotations": {"trireme.io/disabled": list}}});
        let (code, response) = client.merge(NAMESPACE, &patch).await;
        assert_eq!(code, written, "{response}");
        until("the metrics API follows the list", async || {
            client.get("/apis/metrics.k8s.io/v1beta1/nodes").await.0 == served
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_for_another_api_server_are_passed_on_in_the_name_of_the_user() {
    let (cluster, serving) = with_things().await;
    let client = cluster.client();
    let (code, told) = client.get(&format!("{THINGS}?limit=5")).await;
    let expected: Value = json!({"path": THINGS, "query": "limit=5", "user": "kubernetes-admin",
        "group": "system:masters", "credentials": ""});
    assert_eq!((code, &told), (200, &expected));
    let (_, groups) = client.get("/apis").await;
    let groups = groups["groups"].as_array().cloned().unwrap_or_default();
    assert!(groups.iter().any(|group| group["name"] == "things.example.com"));

    until("its resources are in OpenAPI v2", async || {
        let (_, document) = client.get("/openapi/v2").await;
        let thing = &document["definitions"]["com.example.things.v1.Thing"];
        document["paths"][THINGS].is_object() && thing["description"] == "A thing."
    })
    .await;
    let (_, index) = client.get("/openapi/v3").await;
    let url = &index["paths"]["apis/things.example.com/v1"]["serverRelativeURL"];
    assert_eq!(
        url, "/openapi/v3/apis/things.example.com/v1",
        "its server doesn't know our hash"
    );

    serving.abort();
    until("the APIService isn't available any more", async || {
        condition(&client, "v1.things.example.com").await["status"] == "False"
    })
    .await;
    until("requests are refused", async || client.get(THINGS).await.0 == 503).await;
}
