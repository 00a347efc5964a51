//! A device plugin, on an agent whose machine, runtime and API server are in memory.

use crate::node::agent::Node;
use crate::node::wait::eventually;
use hyper_util::rt::TokioIo;
use nodeagent_server_host::host::{FakeDisk, FakeHost, NodeHost as _};
use nodeagent_server_runtime::runtime::FakeRuntime;
use proto::pod_resources::ListPodResourcesRequest;
use proto::pod_resources::pod_resources_lister_client::PodResourcesListerClient;
use serde_json::{Value, json};
use std::path::Path;
use std::sync::Arc;
use support::{Env, SystemClock};
use test_api::{Api, Faults, Server};
use test_devices::DevicePlugin;
use tonic::transport::{Endpoint, Uri};

const GPU: &str = "example.com/gpu";

/// Creates a pod whose only container has the pod's name and requests `gpus` devices.
fn start_pod(api: &Api, name: &str, gpus: usize) {
    let resources = json!({"limits": {GPU: gpus.to_string()}, "requests": {GPU: gpus.to_string()}});
    let spec = json!({"nodeName": "n1", "containers": [{"name": name, "image": "busybox:1", "resources": resources}]});
    let metadata = json!({"name": name, "namespace": "default", "uid": name, "generation": 1});
    api.put(
        "pods",
        "default",
        name,
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}),
    );
}

fn status(api: &Api, pod: &str) -> Value {
    api.get("pods", "default", pod).unwrap_or_default()["status"].clone()
}

/// Returns the node's capacity and allocatable amount of the resource.
fn amounts(api: &Api) -> (Value, Value) {
    let status = &api.get("nodes", "", "n1").unwrap_or_default()["status"];
    (
        status["capacity"][GPU].clone(),
        status["allocatable"][GPU].clone(),
    )
}

/// `pod/container: ids` of all containers.
async fn listed(dir: &Path) -> Vec<String> {
    let socket = dir.join("pod-resources/kubelet.sock");
    let connector = tower::service_fn(move |_: Uri| {
        let socket = socket.clone();
        async move { tokio::net::UnixStream::connect(socket).await.map(TokioIo::new) }
    });
    let channel = Endpoint::from_static("http://localhost").connect_with_connector_lazy(connector);
    let response = PodResourcesListerClient::new(channel)
        .list(ListPodResourcesRequest {})
        .await;
    let pods = response.expect("a list").into_inner().pod_resources.into_iter();
    let containers = pods.flat_map(|pod| {
        pod.containers.into_iter().map(move |container| {
            let ids = container
                .devices
                .into_iter()
                .flat_map(|devices| devices.device_ids);
            format!(
                "{}/{}: {}",
                pod.name,
                container.name,
                ids.collect::<Vec<_>>().join(" ")
            )
        })
    });
    containers.collect()
}

#[tokio::test]
async fn containers_get_devices_of_a_plugin_and_keep_them_over_restarts() {
    let api = Api::with_events(&Env::production());
    let server = Server::start(&api, &Env::production(), Faults::NONE).await;
    let dir = tempfile::tempdir().expect("a directory");
    let host = Arc::new(FakeHost::new(4, 8 << 30).with_sockets());
    let runtime = Arc::new(FakeRuntime::new(Arc::new(SystemClock), "10.244.1"));
    let node = Node::start(&server.address, dir.path(), host, runtime);
    let sockets = dir.path().join("device-plugins");
    let is_served = || sockets.join("kubelet.sock").exists();
    let runs = |name: &str| status(&api, name)["phase"] == "Running";

    let plugin = DevicePlugin::new(GPU, &["g0", "g1", "g2"]);
    plugin.set_healthy("g2", false);
    eventually("the socket for plugins", is_served).await;
    let bad = DevicePlugin::new("gpu", &[]).start(&sockets).await;
    let bad = bad.err().expect("no name of a resource");
    assert_eq!(bad.message(), "the ResourceName \"gpu\" is invalid");
    let running = plugin.start(&sockets).await.expect("registered");
    eventually("the node to have three, of which two work", || {
        amounts(&api) == (json!("3"), json!("2"))
    })
    .await;

    start_pod(&api, "a", 1);
    eventually("the first pod", || runs("a")).await;
    let configuration = node.runtime.configuration("a").expect("a container");
    let devices = ("TEST_DEVICES".to_owned(), "g1".to_owned());
    assert!(configuration.environment.contains(&devices));
    assert_eq!(configuration.devices[0].container_path, "/dev/g1");
    assert_eq!(configuration.devices[0].permissions, "rw");
    start_pod(&api, "greedy", 2);
    eventually("a pod to be rejected", || {
        status(&api, "greedy")["phase"] == "Failed"
    })
    .await;
    let rejected = status(&api, "greedy");
    assert_eq!(rejected["reason"], "UnexpectedAdmissionError");
    assert_eq!(
        rejected["message"],
        "Pod was rejected: Allocate failed due to requested number of devices unavailable for example.com/gpu. \
         Requested: 2, Available: 1, which is unexpected"
    );
    plugin.set_healthy("g1", false);
    eventually("the pod to say that its device is broken", || {
        let health = json!([{"name": GPU, "resources": [{"resourceID": "g1", "health": "Unhealthy"}]}]);
        status(&api, "a")["containerStatuses"][0]["allocatedResourcesStatus"] == health
    })
    .await;
    plugin.set_healthy("g1", true);

    // A restarted agent restores the allocations, but has no devices until the plugin registers again.
    let (host, runtime) = node.stop().await;
    assert!(!is_served());
    let node = Node::start(&server.address, dir.path(), host, runtime);
    eventually("the new agent's socket", is_served).await;
    eventually("the devices to be gone", || {
        amounts(&api) == (json!("0"), json!("0"))
    })
    .await;
    start_pod(&api, "b", 1);
    eventually("a pod to wait for the plugin", || {
        let events = api.list("events");
        events
            .iter()
            .any(|event| event["reason"] == "FailedAllocateDevices")
    })
    .await;
    drop(running);
    let running = plugin.start(&sockets).await.expect("registered again");
    eventually("the second pod", || runs("b")).await;
    let mut containers = listed(dir.path()).await;
    containers.sort();
    assert_eq!(containers, ["a/a: g1", "b/b: g0"]);

    api.delete_pod("default", "a", 1);
    eventually("the first pod to go", || {
        api.get("pods", "default", "a").is_none()
    })
    .await;
    start_pod(&api, "c", 1);
    eventually("a third pod to have its device", || runs("c")).await;
    let calls = [
        "allocate g1",
        "start g1",
        "allocate g0",
        "start g0",
        "allocate g1",
        "start g1",
    ];
    assert_eq!(plugin.calls(), calls);
    drop(running);
    eventually("no device to be on offer", || {
        amounts(&api) == (json!("3"), json!("0"))
    })
    .await;
    node.stop().await;
}

#[tokio::test]
async fn an_allocation_whose_checkpoint_failed_is_written_before_the_pod_starts() {
    let api = Api::with_events(&Env::production());
    let server = Server::start(&api, &Env::production(), Faults::NONE).await;
    let dir = tempfile::tempdir().expect("a directory");
    let host = Arc::new(FakeHost::new(4, 8 << 30).with_sockets());
    let runtime = Arc::new(FakeRuntime::new(Arc::new(SystemClock), "10.244.1"));
    let node = Node::start(&server.address, dir.path(), host, runtime);
    let sockets = dir.path().join("device-plugins");
    eventually("the socket for plugins", || sockets.join("kubelet.sock").exists()).await;
    let plugin = DevicePlugin::new(GPU, &["g0", "g1"]);
    let _running = plugin.start(&sockets).await.expect("registered");
    eventually("the devices", || amounts(&api) == (json!("2"), json!("2"))).await;
    let runs = |name: &str| status(&api, name)["phase"] == "Running";
    start_pod(&api, "first", 1);
    eventually("the first pod", || runs("first")).await;

    node.host.set_disk(FakeDisk::Failing);
    start_pod(&api, "second", 1);
    eventually("the checkpoint to fail", || {
        let events = api.list("events");
        events
            .iter()
            .any(|event| event["reason"] == "FailedAllocateDevices")
    })
    .await;
    node.host.set_disk(FakeDisk::Working);
    eventually("the second pod", || runs("second")).await;

    let file = dir.path().join("data/device-plugins.json");
    let saved = node.host.read_file(&file).await.expect("a checkpoint");
    let saved: Value = serde_json::from_slice(&saved).expect("JSON");
    assert!(saved["pods"]["second"].is_object(), "{saved}");
    node.stop().await;
}
