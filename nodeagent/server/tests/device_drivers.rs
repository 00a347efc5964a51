//! Claims on devices, on an agent whose machine, runtime and API server are in memory.

#[path = "node/agent.rs"]
mod agent;
#[path = "node/device_driver.rs"]
mod device_driver;
#[path = "node/fake_api.rs"]
mod fake_api;
#[path = "node/wait.rs"]
mod wait;

use agent::Node;
use device_driver::DeviceDriver;
use fake_api::FakeApi;
use nodeagent_server::{FakeHost, FakeRuntime, NodeHost as _};
use serde_json::{Value, json};
use std::sync::Arc;
use support::SystemClock;
use wait::eventually;

const CLAIM: &str = "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims/shared";

fn path(pod: &str) -> String {
    format!("/api/v1/namespaces/default/pods/{pod}")
}

fn start_pod(api: &FakeApi, name: &str) {
    let uses = json!({"claims": [{"name": "gpu", "request": "r"}]});
    let spec = json!({"nodeName": "n1", "resourceClaims": [{"name": "gpu", "resourceClaimName": "shared"}],
        "containers": [{"name": name, "image": "busybox:1", "resources": uses}, {"name": "other", "image": "busybox:1"}]});
    let metadata = json!({"name": name, "namespace": "default", "uid": name, "generation": 1});
    api.put(
        &path(name),
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}),
    );
}

fn reserve(api: &FakeApi, users: &[&str]) {
    let users: Vec<Value> = users
        .iter()
        .map(|user| json!({"resource": "pods", "name": user, "uid": user}))
        .collect();
    let result = json!({"request": "r", "driver": "gpu.example.com", "pool": "n1", "device": "d0"});
    api.put(
        CLAIM,
        json!({"metadata": {"name": "shared", "namespace": "default", "uid": "uid-shared"}, "spec": {},
            "status": {"allocation": {"devices": {"results": [result]}}, "reservedFor": users}}),
    );
}

#[tokio::test]
async fn a_claim_is_prepared_for_its_pods_and_given_back_after_the_last() {
    let (api, address) = FakeApi::start().await;
    let dir = tempfile::tempdir().expect("a folder");
    let host = Arc::new(FakeHost::new(4, 8 << 30));
    let runtime = Arc::new(FakeRuntime::new(Arc::new(SystemClock), "10.244.1"));
    let node = Node::start(&address, dir.path(), host, runtime);
    let runs = |name: &str| api.get(&path(name)).unwrap_or_default()["status"]["phase"] == "Running";
    let told = |text: &str| {
        let events = api.list("/api/v1/namespaces/default/events/");
        events.iter().any(|event| {
            event["reason"] == "FailedPrepareDynamicResources"
                && event["message"]
                    .as_str()
                    .is_some_and(|message| message.contains(text))
        })
    };

    reserve(&api, &["a"]);
    start_pod(&api, "a");
    eventually("it to be told that there is no driver", || {
        told("DRA driver gpu.example.com is not registered")
    })
    .await;
    let registry = dir.path().join("plugins_registry");
    std::fs::create_dir(&registry).expect("a folder");
    let socket = registry.join("gpu-reg.sock");
    let driver = DeviceDriver::new("gpu.example.com");
    driver.fail(true);
    driver.serve(&socket);
    node.host.write_file(&socket, b"", 0o600).await.expect("seen");
    eventually("it to be told what the driver says", || told("out of order")).await;
    driver.fail(false);
    eventually("the first pod", || runs("a")).await;
    let devices = |node: &Node, container: &str| {
        let configuration = node.runtime.configuration(container).expect("a container");
        configuration.cdi_devices
    };
    let wanted = vec!["gpu.example.com/device=d0".to_owned()];
    assert_eq!(devices(&node, "a"), wanted);
    assert_eq!(devices(&node, "other"), [""; 0], "it doesn't name the claim");

    // A new agent knows what is prepared.
    let (host, runtime) = node.stop().await;
    let node = Node::start(&address, dir.path(), host, runtime);
    // The claim isn't reserved for this pod yet.
    start_pod(&api, "b");
    eventually("it to be told that it may not use the claim", || {
        told("pod b (b) is not allowed to use ResourceClaim shared")
    })
    .await;
    reserve(&api, &["a", "b"]);
    eventually("the second pod", || runs("b")).await;
    assert_eq!(devices(&node, "b"), wanted);
    for pod in ["a", "b"] {
        api.delete_pod(&path(pod), 1);
        eventually("it to go", || api.list(&path(pod)).is_empty()).await;
    }
    assert_eq!(
        driver.calls(),
        [
            "registered true",
            "prepare shared",
            "registered true",
            "unprepare shared"
        ]
    );
    node.stop().await;
}
