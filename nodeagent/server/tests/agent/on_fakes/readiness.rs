//! A node is Ready only while pods can start on it.

use super::{World, eventually};
use futures::FutureExt as _;
use nodeagent_core::SandboxConfig;
use nodeagent_server::Runtime as _;
use nodeagent_server_host::host::FakeDisk;
use nodeagent_server_runtime::runtime::FakeBehaviour;
use serde_json::json;
use std::time::Duration;

impl World {
    async fn node_says(&self, words: &str) {
        eventually(words, || {
            let node = self.api.get("nodes", "", "n1").unwrap_or_default();
            node["status"]["conditions"].to_string().contains(words)
        })
        .await;
    }

    fn fail_starts(&self, starts_fail: bool) {
        self.runtime.set_behaviour(FakeBehaviour {
            starts_fail,
            ..FakeBehaviour::default()
        });
    }

    async fn sandbox(&self, uid: &str) -> bool {
        let config = SandboxConfig {
            uid: uid.to_owned(),
            ..SandboxConfig::default()
        };
        self.runtime.run_sandbox(&config).await.is_ok()
    }

    async fn has_no_sandbox(&self) {
        let pods = || self.runtime.list_pods().now_or_never().expect("in memory");
        eventually("no sandbox", || pods().expect("a runtime").is_empty()).await;
    }
}

#[tokio::test]
async fn a_sandbox_is_tried_at_first_and_after_a_pods_failure_but_not_after_a_restart() {
    let cause = "no pod can start: a trial sandbox failed: failed to create shim task";
    let mut world = World::new().await;
    world.fail_starts(true);
    let agent = world.start();
    world.node_says(cause).await;
    assert!(
        world
            .api
            .list("events")
            .iter()
            .all(|event| event["reason"] != "NodeReady")
    );
    world.fail_starts(false);
    world.node_condition("Ready", "True").await;
    world.has_no_sandbox().await;
    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");

    // This is what a crash during a trial leaves.
    assert!(world.sandbox("00000000000000000000000000747279").await);
    world.fail_starts(true);
    world.config.max_pods = 7;
    let _agent = world.start();
    eventually("the new agent's report", || {
        world.api.get("nodes", "", "n1").expect("a node")["status"]["capacity"]["pods"] == "7"
    })
    .await;
    world.node_condition("Ready", "True").await;
    world.has_no_sandbox().await;

    world.pod(json!({"containers": [{"name": "c", "image": "busybox:1"}]}));
    world.node_says(cause).await;
    world.fail_starts(false);
    world.node_condition("Ready", "True").await;
}

#[tokio::test]
async fn a_pod_that_gets_no_address_leaves_the_node_ready() {
    let mut world = World::new().await;
    // The agent doesn't look for orphans again, so the sandboxes below stay.
    world.config.observe_interval = Duration::from_secs(3600);
    let node = json!({"metadata": {"name": "n1"}, "spec": {"podCIDR": "10.244.1.0/24"}});
    world.api.put("nodes", "", "n1", node);
    let _agent = world.start();
    world.node_condition("Ready", "True").await;
    world.has_no_sandbox().await;
    while world.sandbox("other").await {}
    world.fail_starts(true);
    world.pod(json!({"containers": [{"name": "c", "image": "busybox:1"}]}));
    world.node_says("no pod can start").await;
    world.fail_starts(false);
    world.warning("FailedCreatePodSandBox", "no IP addresses").await;
    world.node_condition("Ready", "True").await;
}

#[tokio::test]
async fn after_a_power_cut_sandboxes_wait_for_the_network_unless_they_use_the_hosts() {
    let world = World::new().await;
    let runtime = world.start_rigged();
    let create = |name: &str, host_network: bool| {
        let containers = json!([{"name": "c", "image": "busybox:1"}]);
        let pod = json!({"metadata": {"name": name, "namespace": "default"},
            "spec": {"nodeName": "n1", "hostNetwork": host_network, "containers": containers}});
        world.api.put("pods", "default", name, pod);
    };
    let running = || {
        world
            .runtime
            .running()
            .into_iter()
            .map(|(_, pod, _)| pod)
            .collect::<Vec<_>>()
    };
    let has_waited = |name: &str| {
        let mut events = world.api.list("events").into_iter();
        events.any(|event| event["reason"] == "NetworkNotReady" && event["involvedObject"]["name"] == name)
    };
    create("deleted", false);
    eventually("a pod", || running() == ["deleted"]).await;
    runtime.set_network_ready(false);
    world.runtime.crash();
    world.api.delete_pod("default", "deleted", 30);
    create("new", false);
    create("host", true);
    eventually("the waits", || has_waited("new") && has_waited("deleted")).await;
    eventually("the deletion", || {
        world.api.get("pods", "default", "deleted").is_none()
    })
    .await;
    eventually("only the host's pod", || running() == ["host"]).await;
    runtime.set_network_ready(true);
    eventually("both pods", || running().len() == 2).await;
}

#[tokio::test]
async fn a_broken_disk_and_a_hung_runtime_are_named() {
    let mut world = World::new().await;
    world.config.stall_limit = Duration::from_millis(600);
    let _agent = world.start();
    for (disk, words, pressure) in [
        (FakeDisk::ReadOnly, "fails: Read-only file system", "False"),
        (FakeDisk::Failing, "fails: Input/output error", "False"),
        (FakeDisk::Hung, "hasn't completed a write", "True"),
    ] {
        world.node_condition("Ready", "True").await;
        world.host.set_disk(disk);
        world.node_says(words).await;
        let message = world.node_condition("Ready", "False").await;
        assert!(
            message.contains(&*world.config.data_dir.to_string_lossy()),
            "{message}"
        );
        world.node_condition("DiskPressure", pressure).await;
        world.host.set_disk(FakeDisk::Working);
    }
    world.node_condition("DiskPressure", "False").await;
    world.runtime.set_behaviour(FakeBehaviour {
        hung: true,
        ..FakeBehaviour::default()
    });
    world
        .node_says("container runtime is down: it hasn't responded")
        .await;
    world.runtime.set_behaviour(FakeBehaviour::default());
    world.node_condition("Ready", "True").await;
}
