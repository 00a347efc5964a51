//! Addresses of Services.

use crate::cluster::{Cluster, until};
use http::Method;
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
async fn a_service_cidr_that_is_ready_adds_addresses() {
    let cluster = Cluster::start_on_etcd().await;
    let client = cluster.client();
    let ranges = "/apis/networking.k8s.io/v1/servicecidrs";
    let services = "/api/v1/namespaces/default/services";
    let service =
        json!({"metadata": {"name": "s"}, "spec": {"clusterIP": "10.97.0.9", "ports": [{"port": 80}]}});
    let range = json!({"metadata": {"name": "more"}, "spec": {"cidrs": ["10.97.0.0/24"]}});
    client.create(ranges, range).await;
    let (code, rejected) = client.post(services, service.clone()).await;
    let message = rejected["message"].as_str().unwrap_or_default();
    assert_eq!(code, 422);
    assert!(message.contains("not in the valid range"), "{message}");
    // The test sets the condition, because no controller runs.
    let ready = json!({"status": {"conditions": [{"type": "Ready", "status": "True", "reason": "", "message": "",
        "lastTransitionTime": "2026-01-01T00:00:00Z"}]}});
    let (code, response) = client.merge(&format!("{ranges}/more/status"), &ready).await;
    assert_eq!(code, 200, "{response}");
    until("the address can be had", async || {
        client.post(services, service.clone()).await.0 == 201
    })
    .await;
    let (_, address) = client
        .get("/apis/networking.k8s.io/v1/ipaddresses/10.97.0.9")
        .await;
    assert_eq!(address["spec"]["parentRef"]["name"], "s");
    let default = format!("{ranges}/kubernetes");
    let held = json!({"metadata": {"finalizers": ["example.com/held"]}});
    assert_eq!(client.merge(&default, &held).await.0, 200);
    assert_eq!(client.json(Method::DELETE, &default, &json!({})).await.0, 200);
    until("a terminating default range is used last", async || {
        let service = json!({"metadata": {"name": "t"}, "spec": {"ports": [{"port": 80}]}});
        let (_, tried) = client.post(&format!("{services}?dryRun=All"), service).await;
        tried["spec"]["clusterIP"]
            .as_str()
            .is_some_and(|ip| ip.starts_with("10.97.0."))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_service_releases_only_its_own_reservations() {
    let cluster = Cluster::start_on_etcd().await;
    let client = cluster.client();
    let services = "/api/v1/namespaces/default/services";
    let read = |key: &str| {
        cluster
            .etcd()
            .try_etcdctl(&["get", "--print-value-only", key])
            .expect("read")
    };
    for owner in ["first", "second"] {
        let service =
            json!({"metadata": {"name": "first"}, "spec": {"type": "NodePort", "ports": [{"port": 80}]}});
        let spec = client.create(services, service).await["spec"].take();
        let ip = spec["clusterIP"].as_str().expect("an address");
        let keys = [
            format!("/registry/networking.k8s.io/ipaddresses/{ip}"),
            format!(
                "/registry/ranges/servicenodeports/{}",
                spec["ports"][0]["nodePort"]
            ),
        ];
        for key in &keys {
            let value = read(key).replace("first", owner);
            cluster
                .etcd()
                .try_etcdctl(&["put", key, value.trim()])
                .expect("written");
        }
        let endpoints = "/api/v1/namespaces/default/endpoints";
        let finalizers: Vec<_> = (owner == "second")
            .then_some("example.com/held")
            .into_iter()
            .collect();
        let metadata = json!({"name": "first", "finalizers": finalizers});
        client.create(endpoints, json!({"metadata": metadata})).await;
        let path = format!("{services}/first");
        assert_eq!(client.json(Method::DELETE, &path, &json!({})).await.0, 200);
        let (code, _) = client.get(&format!("{endpoints}/first")).await;
        assert_eq!(
            code == 200,
            owner == "second",
            "Endpoints go unless a finalizer holds them"
        );
        for key in &keys {
            assert_eq!(read(key).contains(owner), owner == "second", "{key}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_with_a_second_ip_family_adds_it_to_the_default_service_cidr() {
    let mut cluster = Cluster::start().await;
    cluster.second_service_cidr = Some("fd00:96::/112");
    cluster.add_server().await;
    let client = cluster.client();
    until("the ServiceCIDR has both ranges", async || {
        let (_, cidr) = client
            .get("/apis/networking.k8s.io/v1/servicecidrs/kubernetes")
            .await;
        cidr["spec"]["cidrs"] == json!(["10.96.0.0/24", "fd00:96::/112"])
    })
    .await;
}
