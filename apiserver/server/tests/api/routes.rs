//! A handler does only what its request was authorized for.

use crate::aggregation::with_things;
use crate::cluster::{Client, Cluster, DEFAULT, until};
use crate::pods::with_running_pod;
use crate::webhook_server::WebhookServer;
use bytes::Bytes;
use http::Method;
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use trireme_tls::Usage;

pub fn rule(verbs: &[&str], resource: &str) -> Value {
    json!({"apiGroups": ["*"], "resources": [resource], "verbs": verbs})
}

/// A user with these rules in a namespace, or in the cluster.
pub async fn user_with(cluster: &Cluster, name: &str, namespace: Option<&str>, rules: &[Value]) -> Client {
    let admin = cluster.client();
    let rbac = "/apis/rbac.authorization.k8s.io/v1";
    let rules = [rules, &[rule(&["list"], "podtemplates")]].concat();
    admin
        .create(
            &format!("{rbac}/clusterroles"),
            json!({"metadata": {"name": name}, "rules": rules}),
        )
        .await;
    let bindings = match namespace {
        Some(namespace) => format!("{rbac}/namespaces/{namespace}/rolebindings"),
        None => format!("{rbac}/clusterrolebindings"),
    };
    let binding = json!({"metadata": {"name": name}, "subjects": [{"kind": "User", "name": name}],
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": name}});
    admin.create(&bindings, binding).await;
    let user = cluster.client_to(0, Some(&cluster.issue(name, "people", Usage::Client)));
    until("the rules apply", async || {
        user.get(&format!("{DEFAULT}/podtemplates")).await.0 == 200
    })
    .await;
    user
}

#[tokio::test(flavor = "multi_thread")]
async fn a_path_with_the_wrong_scope_or_method_reaches_no_handler() {
    let cluster = Cluster::start().await;
    with_running_pod(&cluster).await;
    let owner = user_with(&cluster, "owner", Some("default"), &[rule(&["*"], "*")]).await;
    let watcher = user_with(&cluster, "watcher", None, &[rule(&["watch"], "nodes/proxy")]).await;
    let admin = cluster.client();
    for (user, method, path, code) in [
        (&owner, Method::GET, "/api/v1/nodes/n1/proxy/pods", 403),
        (
            &owner,
            Method::GET,
            "/api/v1/namespaces/default/nodes/n1/proxy/pods",
            404,
        ),
        (&owner, Method::POST, "/api/v1/namespaces/default/namespaces", 404),
        (&owner, Method::GET, "/api/v1/namespaces/default/namespaces", 404),
        (
            &watcher,
            Method::POST,
            "/api/v1/watch/nodes/n1/proxy/healthz",
            404,
        ),
        (&admin, Method::GET, "/api/v2/nodes/n1/proxy/pods", 404),
        (&admin, Method::GET, "/apis//v1/nodes", 404),
        (&admin, Method::DELETE, "/api/v1/secrets", 405),
        (&admin, Method::DELETE, "/api/v1/namespaces//secrets", 405),
    ] {
        let (status, ..) = user.send(method.clone(), path, &[], Bytes::new()).await;
        assert_eq!(status, code, "{method} {path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn creating_by_update_or_apply_needs_the_right_to_create() {
    let cluster = Cluster::start().await;
    let editor = user_with(
        &cluster,
        "editor",
        Some("default"),
        &[rule(&["update", "patch"], "*")],
    )
    .await;
    let creator = user_with(
        &cluster,
        "creator",
        Some("default"),
        &[rule(&["update", "patch", "create"], "*")],
    )
    .await;
    for (method, name, media_type) in [
        (Method::PUT, "put", "application/json"),
        (Method::PATCH, "applied", "application/apply-patch+yaml"),
    ] {
        let path = format!("{DEFAULT}/services/{name}?fieldManager=m");
        let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name},
            "spec": {"type": "ExternalName", "externalName": "example.com"}});
        for (user, expected) in [(&editor, 403), (&creator, 201), (&editor, 200)] {
            let (code, response) = user.typed(method.clone(), &path, media_type, &service).await;
            assert_eq!(code, expected, "{method}: {response}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_step_sees_the_first_value_of_a_repeated_parameter() {
    let cluster = Cluster::start().await;
    with_running_pod(&cluster).await;
    let admin = cluster.client();
    let (_, pods) = admin
        .get("/api/v1/pods?fieldSelector=spec.nodeName%3Dother&fieldSelector=")
        .await;
    assert_eq!(pods["items"], json!([]));

    let webhook = WebhookServer::start(&cluster, |_| json!({"allowed": false})).await;
    let hook = webhook.hook("exec", &["CONNECT"], &["pods/exec"], &json!({}));
    let configurations = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";
    admin
        .create(
            configurations,
            json!({"metadata": {"name": "exec"}, "webhooks": [hook]}),
        )
        .await;
    let exec = format!("{DEFAULT}/pods/p/exec?stdout=1&container=c&container=other&command=a&command=b");
    until("the webhook is called", async || {
        admin.text(&exec).await;
        !webhook.seen().is_empty()
    })
    .await;
    let options = &webhook.seen()[0]["object"];
    assert_eq!(options["container"], "c");
    assert_eq!(options["command"], json!(["a", "b"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_leads_only_to_pods_and_sandboxes_their_pages() {
    let (cluster, _serving) = with_things().await;
    with_running_pod(&cluster).await;
    let admin = cluster.client();
    for path in [
        "/api/v1/nodes/n1/proxy/page",
        "/apis/things.example.com/v1/things",
    ] {
        let (_, headers, _) = admin.send(Method::GET, path, &[], Bytes::new()).await;
        let policy = headers["content-security-policy"].to_str().expect("text");
        assert!(policy.starts_with("sandbox ") && !policy.contains("allow-same-origin"));
    }
    let proxy = format!("{DEFAULT}/services/things/proxy/");
    let is_rejected = async || admin.text(&proxy).await.1.contains("no endpoints available");
    let patch = async |path: &str, patch: Value| {
        let (code, status) = admin.merge(path, &patch).await;
        assert_eq!(code, 200, "{status}");
    };
    let move_pod = async |ip: &str| {
        let status = json!({"status": {"podIP": ip, "podIPs": [{"ip": ip}]}});
        patch(&format!("{DEFAULT}/pods/p/status"), status).await;
    };
    assert!(is_rejected().await, "the endpoint names no pod");
    let endpoint = json!({"addresses": ["10.244.0.5"], "targetRef": {"namespace": "default", "name": "p"}});
    patch(
        "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/things-1",
        json!({"endpoints": [endpoint]}),
    )
    .await;
    move_pod("10.244.0.5").await;
    until("the pod is reached", async || !is_rejected().await).await;
    move_pod("10.244.0.6").await;
    until("the pod's former address is refused", is_rejected).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_count_panics_and_contain_no_text_of_clients() {
    let mut cluster = Cluster::without_server().await;
    let has_panicked = AtomicBool::new(false);
    let faulty = Arc::new(move || {
        assert!(
            has_panicked.swap(true, Ordering::Relaxed),
            "the first scrape fails"
        );
        String::new()
    });
    cluster
        .add_server_with(|server| server.with_metrics(faulty))
        .await;
    for path in [
        "/api/v1/typo",
        "/api/typo/pods",
        "/apis/typo/v1/pods",
        "/api/v1/nodes/n/typo",
    ] {
        assert_eq!(cluster.client_to(0, None).get(path).await.0, 403);
    }
    assert_eq!(cluster.client().text("/metrics").await.0, 500);
    let (_, metrics) = cluster.client().text("/metrics").await;
    assert!(!metrics.contains("typo"), "{metrics}");
    assert!(
        metrics.contains("trireme_panics_total{unit=\"request\"} 1"),
        "{metrics}"
    );
}
