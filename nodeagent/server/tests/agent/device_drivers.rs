//! Claims on devices, on an agent whose machine, runtime and API server are in memory.

use crate::node::agent::Node;
use crate::node::wait::eventually;
use nodeagent_server::NodeHost as _;
use nodeagent_server_host::host::FakeHost;
use nodeagent_server_runtime::runtime::FakeRuntime;
use serde_json::{Value, json};
use std::sync::Arc;
use support::{Env, SystemClock};
use test_api::{Api, Faults, Server};
use test_devices::DeviceDriver;

fn start_pod(api: &Api, name: &str) {
    let uses = json!({"claims": [{"name": "gpu", "request": "r"}]});
    let spec = json!({"nodeName": "n1", "resourceClaims": [{"name": "gpu", "resourceClaimName": "shared"}],
        "containers": [{"name": name, "image": "busybox:1", "resources": uses}, {"name": "other", "image": "busybox:1"}]});
    let metadata = json!({"name": name, "namespace": "default", "uid": name, "generation": 1});
    api.put(
        "pods",
        "default",
        name,
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}),
    );
}

fn reserve(api: &Api, users: &[&str]) {
    let users: Vec<Value> = users
        .iter()
        .map(|user| json!({"resource": "pods", "name": user, "uid": user}))
        .collect();
    let result = json!({"request": "r", "driver": "gpu.example.com", "pool": "n1", "device": "d0"});
    api.put(
        "resourceclaims",
        "default",
        "shared",
        json!({"metadata": {"name": "shared", "namespace": "default", "uid": "uid-shared"}, "spec": {},
            "status": {"allocation": {"devices": {"results": [result]}}, "reservedFor": users}}),
    );
}

#[tokio::test]
async fn a_claim_is_prepared_for_its_pods_and_given_back_after_the_last() {
    let api = Api::with_events(&Env::production());
    let server = Server::start(&api, &Env::production(), Faults::NONE).await;
    let dir = tempfile::tempdir().expect("a directory");
    let host = Arc::new(FakeHost::new(4, 8 << 30));
    let runtime = Arc::new(FakeRuntime::new(Arc::new(SystemClock), "10.244.1"));
    let node = Node::start(&server.address, dir.path(), host, runtime);
    let runs =
        |name: &str| api.get("pods", "default", name).unwrap_or_default()["status"]["phase"] == "Running";
    let has_event = |text: &str| {
        let events = api.list("events");
        events.iter().any(|event| {
            event["reason"] == "FailedPrepareDynamicResources"
                && event["message"]
                    .as_str()
                    .is_some_and(|message| message.contains(text))
        })
    };

    reserve(&api, &["early", "a"]);
    start_pod(&api, "early");
    eventually("an event about the missing driver", || {
        has_event("DRA driver gpu.example.com is not registered")
    })
    .await;
    api.delete_pod("default", "early", 1);
    eventually("a pod without a driver to go", || {
        api.get("pods", "default", "early").is_none()
    })
    .await;
    start_pod(&api, "a");
    let registry = dir.path().join("plugins_registry");
    std::fs::create_dir(&registry).expect("a directory");
    // These plugins never respond, and must not hold up the driver.
    let mut silent = Vec::new();
    for number in 0..30 {
        let path = registry.join(format!("{number}.sock"));
        silent.push(tokio::net::UnixListener::bind(&path).expect("a socket"));
        node.host.write_file(&path, b"", 0o600).await.expect("seen");
    }
    let socket = registry.join("gpu-reg.sock");
    let driver = DeviceDriver::new("gpu.example.com");
    driver.fail(true);
    driver.serve(&socket);
    node.host.write_file(&socket, b"", 0o600).await.expect("seen");
    eventually("an event with the driver's error", || has_event("out of order")).await;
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
    let node = Node::start(&server.address, dir.path(), host, runtime);
    // The claim isn't reserved for this pod yet.
    start_pod(&api, "b");
    eventually("an event about the unreserved claim", || {
        has_event("pod b (b) is not allowed to use ResourceClaim shared")
    })
    .await;
    reserve(&api, &["a", "b"]);
    eventually("the second pod", || runs("b")).await;
    assert_eq!(devices(&node, "b"), wanted);

    // A rolling update: the old instance goes after the new one has come.
    // A third driver shows that this was seen.
    let successor = DeviceDriver::new("gpu.example.com");
    let third = DeviceDriver::new("nic.example.com");
    for (instance, name) in [(&successor, "gpu-next.sock"), (&third, "nic.sock")] {
        let path = registry.join(name);
        instance.serve(&path);
        node.host.write_file(&path, b"", 0o600).await.expect("seen");
        eventually(name, || !instance.calls().is_empty()).await;
        node.host.remove_tree(&socket).await.expect("removed");
    }
    for pod in ["a", "b"] {
        api.delete_pod("default", pod, 1);
        eventually("it to go", || api.get("pods", "default", pod).is_none()).await;
    }
    assert_eq!(
        driver.calls(),
        ["registered true", "prepare shared", "registered true"]
    );
    assert_eq!(successor.calls(), ["registered true", "unprepare shared"]);
    node.stop().await;
}
