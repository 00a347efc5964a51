//! Volumes of a storage driver, on an agent whose machine, runtime and API server are in memory.

use crate::node::storage_driver::StorageDriver;
use crate::node::wait::eventually;
use nodeagent_server::{NodeAgent, NodeAgentConfig, NodeHost as _};
use nodeagent_server_host::host::FakeHost;
use nodeagent_server_runtime::runtime::FakeRuntime;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use support::{Env, SystemClock};
use test_api::{Api, Faults, Server};
use tokio_util::sync::CancellationToken;

const ATTACHMENT: &str = "csi-7eff68abebae30be33a79c8349459899c282dee6aee704df13d6b3b520641c4b";

#[tokio::test]
async fn a_volume_is_staged_once_and_mounted_for_each_pod() {
    let api = Api::with_events(&Env::production());
    let server = Server::start(&api, &Env::production(), Faults::NONE).await;
    let dir = tempfile::tempdir().expect("a directory");
    let node_ip = "127.0.0.1".parse().expect("an address");
    let data = dir.path().join("data");
    let run = dir.path().join("run");
    let mut config = NodeAgentConfig::new("n1", node_ip, data, run);
    config.api_servers = vec![server.address.clone()];
    config.listen = "127.0.0.1:0".to_owned();
    config.kubelet_dir = dir.path().to_owned();
    config.observe_interval = Duration::from_millis(50);
    config.status_interval = Duration::from_millis(100);
    config.volume_refresh = Duration::from_millis(200);
    let host = Arc::new(FakeHost::new(4, 8 << 30));
    let runtime = Arc::new(FakeRuntime::new(Arc::new(SystemClock), "10.244.1"));
    let cancel = CancellationToken::new();
    let agent = NodeAgent::new(config, Env::production(), runtime, Arc::clone(&host) as _);
    let agent = tokio::spawn(agent.run(cancel.clone()));

    let registry = dir.path().join("plugins_registry");
    std::fs::create_dir(&registry).expect("a directory");
    let socket = registry.join("example-reg.sock");
    let driver = StorageDriver::default();
    driver.serve(&socket);
    host.write_file(&socket, b"", 0o600).await.expect("seen");
    eventually("the driver to be listed", || {
        let listed = api.get("csinodes", "", "n1").unwrap_or_default();
        listed["spec"]["drivers"]
            == json!([{"name": "example.com", "nodeID": "disk-host-1", "topologyKeys": ["example.com/rack"],
                "allocatable": {"count": 8}}])
    })
    .await;
    let node = || api.get("nodes", "", "n1").unwrap_or_default();
    assert_eq!(node()["metadata"]["labels"]["example.com/rack"], "r1");
    assert_eq!(
        node()["metadata"]["annotations"]["csi.volume.kubernetes.io/nodeid"],
        r#"{"example.com":"disk-host-1"}"#
    );

    let rules = json!({"metadata": {"name": "example.com"}, "spec": {"podInfoOnMount": true,
        "tokenRequests": [{"audience": "vault"}]}});
    api.put("csidrivers", "", "example.com", rules);
    let source = json!({"driver": "example.com", "volumeHandle": "v1"});
    let volume = |size: &str| {
        let spec = json!({"accessModes": ["ReadWriteOnce"], "capacity": {"storage": size}, "csi": source,
            "claimRef": {"uid": "claim"}});
        api.put(
            "persistentvolumes",
            "",
            "pv",
            json!({"metadata": {"name": "pv"}, "spec": spec}),
        );
    };
    volume("1Gi");
    let metadata = json!({"name": "data", "namespace": "default", "uid": "claim"});
    let status = json!({"phase": "Bound", "capacity": {"storage": "1Gi"}});
    let bound = json!({"metadata": metadata, "spec": {"volumeName": "pv"}, "status": status});
    api.put("persistentvolumeclaims", "default", "data", bound);
    let start = |name: &str| {
        let spec = json!({"nodeName": "n1", "containers": [{"name": "c", "image": "busybox:1",
            "volumeMounts": [{"name": "data", "mountPath": "/data"}]}],
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]});
        let metadata = json!({"name": name, "namespace": "default", "generation": 1});
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec});
        api.put("pods", "default", name, pod);
    };
    let runs =
        |name: &str| api.get("pods", "default", name).unwrap_or_default()["status"]["phase"] == "Running";
    start("a");
    // Attaching a disk takes a while. What a node has reported stays attached.
    eventually("the volume to be in use before it's mounted", || {
        node()["status"]["volumesInUse"] == json!(["kubernetes.io/csi/example.com^v1"])
    })
    .await;
    let attached = json!({"attached": true, "attachmentMetadata": {"device": "sdb"}});
    let spec = json!({"attacher": "example.com", "nodeName": "n1", "source": {"persistentVolumeName": "pv"}});
    api.put(
        "volumeattachments",
        "",
        ATTACHMENT,
        json!({"metadata": {}, "spec": spec, "status": attached}),
    );
    eventually("the first pod", || runs("a")).await;
    volume("2Gi");
    eventually("the claim to say what it has", || {
        api.get("persistentvolumeclaims", "default", "data")
            .unwrap_or_default()["status"]["capacity"]["storage"]
            == "2Gi"
    })
    .await;
    start("b");
    eventually("the second pod", || runs("b")).await;

    for pod in ["a", "b"] {
        api.delete_pod("default", pod, 1);
        eventually("it to go", || api.get("pods", "default", pod).is_none()).await;
    }
    assert_eq!(
        driver.calls(),
        [
            "registered true",
            "stage v1 sdb",
            "publish v1 a with a-token",
            "expand v1 2147483648",
            "publish v1 b with a-token",
            "unpublish v1",
            "unpublish v1",
            "unstage v1",
        ]
    );
    // An inline ephemeral volume, which the driver has already deleted when it is asked to unpublish it.
    let rules = json!({"metadata": {"name": "example.com"}, "spec": {"volumeLifecycleModes": ["Ephemeral"]}});
    api.put("csidrivers", "", "example.com", rules);
    driver.fail(Some(("unpublish", tonic::Code::NotFound)));
    let before = driver.calls().len();
    let spec = json!({"nodeName": "n1", "containers": [{"name": "c", "image": "busybox:1",
        "volumeMounts": [{"name": "own", "mountPath": "/own"}]}],
        "volumes": [{"name": "own", "csi": {"driver": "example.com"}}]});
    let metadata = json!({"name": "c", "namespace": "default", "generation": 1});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec});
    api.put("pods", "default", "c", pod);
    eventually("the third pod", || runs("c")).await;
    api.delete_pod("default", "c", 1);
    eventually("it to go", || api.get("pods", "default", "c").is_none()).await;
    let calls: Vec<String> = driver.calls()[before..]
        .iter()
        .map(|call| call.split(' ').next().unwrap_or_default().to_owned())
        .collect();
    assert_eq!(calls, ["publish", "unpublish"]);

    eventually("nothing to be in use", || {
        node()["status"]["volumesInUse"].is_null()
    })
    .await;
    host.remove_tree(&socket).await.expect("removed");
    eventually("no driver to be listed", || {
        let listed = api.get("csinodes", "", "n1").unwrap_or_default();
        listed["spec"]["drivers"] == json!([])
    })
    .await;
    cancel.cancel();
    agent.await.expect("a task").expect("a clean end");
}
