//! The node's settings, and what the agent does when its machine runs short or changes.

use super::{World, eventually};
use nodeagent_server::{
    DiskUsage, GroupUsage, NodeHost as _, NodeResources, Runtime as _, Thresholds, node_labels, node_taints,
};
use serde_json::{Value, json};
use std::time::Duration;

impl World {
    /// Waits until the node has the condition, and returns its message.
    pub(super) async fn node_condition(&self, kind: &str, status: &str) -> String {
        let find = || {
            let node = self.api.get("nodes", "", "n1")?;
            let mut conditions = node["status"]["conditions"].as_array()?.iter();
            let found = conditions.find(|c| c["type"] == kind && c["status"] == status)?;
            found["message"].as_str().map(str::to_owned)
        };
        eventually(&format!("{kind}={status}"), || find().is_some()).await;
        find().unwrap_or_default()
    }

    pub(super) fn status_of(&self, name: &str) -> Value {
        let pod = self.api.get("pods", "default", name);
        pod.unwrap_or_default()["status"].clone()
    }

    /// Starts a pod with an `emptyDir`, and returns its UID once its container has run.
    async fn tenant(&self, name: &str, image: &str) -> String {
        let spec = json!({"nodeName": "n1", "volumes": [{"name": "work", "emptyDir": {}}],
            "containers": [{"name": "c", "image": image, "volumeMounts": [{"name": "work", "mountPath": "/w"}]}]});
        let metadata = json!({"name": name, "namespace": "default"});
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec});
        self.api.put("pods", "default", name, pod);
        eventually(name, || self.status_of(name)["phase"] == "Running").await;
        let pod = self.api.get("pods", "default", name).expect("a pod");
        pod["metadata"]["uid"].as_str().expect("a uid").to_owned()
    }

    pub(super) fn hold(&self, uid: &str, files: DiskUsage, processes: GroupUsage) {
        let volume = format!("pods/{uid}/volumes/kubernetes.io~empty-dir/work");
        self.host.fill(&self.config.kubelet_dir.join(volume), files);
        self.host
            .occupy(&format!("/trireme-n1/kubepods/besteffort/pod{uid}"), processes);
    }
}

#[tokio::test]
async fn a_node_registers_with_its_settings_and_is_ready_only_with_its_address() {
    let mut world = World::new().await;
    let config = &mut world.config;
    config.labels = node_labels(&["disk=ssd"]).expect("labels");
    config.taints = node_taints(&["a=b:NoExecute"]).expect("taints");
    config.max_pods = 7;
    config.reserved = NodeResources::parse(&["cpu=500m", "memory=1Gi"]).expect("amounts");
    config.eviction = Thresholds::parse(&["memory.available<1Gi", "nodefs.available<50%"]).expect("valid");
    let _agent = world.start();
    world.node_condition("Ready", "True").await;
    let node = world.api.get("nodes", "", "n1").expect("a node");
    assert_eq!(node["metadata"]["labels"]["disk"], "ssd");
    assert_eq!(
        node["spec"]["taints"][0],
        json!({"key": "a", "value": "b", "effect": "NoExecute"})
    );
    let left =
        ["cpu", "memory", "ephemeral-storage", "pods"].map(|name| &node["status"]["allocatable"][name]);
    assert_eq!(left, ["3500m", "6Gi", "50Gi", "7"]);
    world.host.lose_address(true);
    let message = world.node_condition("Ready", "False").await;
    assert!(message.contains("127.0.0.1 isn't on this machine"), "{message}");
    world.host.lose_address(false);
    world.node_condition("Ready", "True").await;
}

/// `initialNode` and `NodeAddress` in the kubelet.
#[tokio::test]
async fn a_cloud_controller_initialises_the_node_and_owns_its_addresses() {
    let mut world = World::new().await;
    world.config.has_cloud_provider = true;
    world.config.provider_id = Some("fake://1".to_owned());
    world.host.lose_address(true);
    let agent = world.start();
    world.node_condition("Ready", "True").await;
    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");
    let mut node = Value::clone(&world.api.get("nodes", "", "n1").expect("a node"));
    let taint = json!({"key": "node.cloudprovider.kubernetes.io/uninitialized", "value": "true", "effect": "NoSchedule"});
    assert!(
        node["spec"]["taints"]
            .as_array()
            .expect("taints")
            .contains(&taint)
    );
    assert_eq!(node["spec"]["providerID"], "fake://1");
    assert_eq!(
        node["metadata"]["annotations"]["alpha.kubernetes.io/provided-node-ip"],
        "127.0.0.1"
    );
    assert_eq!(node["status"]["addresses"][0]["address"], "127.0.0.1");
    let addresses = json!([{"type": "ExternalIP", "address": "192.0.2.7"}]);
    node["spec"]["taints"] = json!([]);
    node["status"] = json!({"addresses": addresses});
    world.api.put("nodes", "", "n1", node);
    let _agent = world.start();
    world.node_condition("Ready", "True").await;
    let node = world.api.get("nodes", "", "n1").expect("a node");
    assert_eq!(
        (&node["status"]["addresses"], &node["spec"]["taints"]),
        (&addresses, &json!([]))
    );
}

#[tokio::test]
async fn the_pod_that_holds_a_scarce_resource_is_evicted_although_it_has_crashed() {
    let files = |bytes, inodes| (DiskUsage { bytes, inodes }, GroupUsage::default());
    let group = |working_set_bytes, processes| {
        let usage = GroupUsage {
            working_set_bytes,
            processes,
        };
        (DiskUsage::default(), usage)
    };
    for (resource, condition, (files, group)) in [
        ("ephemeral-storage", "DiskPressure", files(98 << 30, 1)),
        ("inodes", "DiskPressure", files(1, 990_000)),
        // The machine itself has 2 GiB left, but they are reserved.
        ("memory", "MemoryPressure", group(6 << 30, 1)),
        ("pids", "PIDPressure", group(1, 32_000)),
    ] {
        let mut world = World::new().await;
        world.config.eviction_interval = Duration::from_millis(300);
        // The eviction ends each shortage. A disk's condition must end with it, and the others
        // must outlast it.
        let is_of_disk = group == GroupUsage::default();
        if is_of_disk {
            world.config.eviction_pressure_transition = Duration::ZERO;
        }
        world.config.reserved.memory_bytes = 2 << 30;
        let agent = world.start();
        let modest = world.tenant("modest", "busybox:1").await;
        let hog = world.tenant("hog", "fake/exit-1-after-0:1").await;
        let waiting = || world.status_of("hog")["containerStatuses"][0]["state"]["waiting"].clone();
        eventually("a crash loop", || waiting()["reason"] == "CrashLoopBackOff").await;
        let little = GroupUsage {
            working_set_bytes: 4096,
            processes: 2,
        };
        world.hold(
            &modest,
            DiskUsage {
                bytes: 4096,
                inodes: 2,
            },
            little,
        );
        world.hold(&hog, files, group);
        let is_evicted = |name| world.status_of(name)["reason"] == "Evicted";
        eventually("an eviction", || is_evicted("hog") || is_evicted("modest")).await;
        let message = world.status_of("hog")["message"].to_string();
        assert!(
            message.contains(&format!("low on resource: {resource}.")),
            "{resource}: {message}"
        );
        let expected = if is_of_disk { "False" } else { "True" };
        world.node_condition(condition, expected).await;
        world.cancel.cancel();
        agent.await.expect("a task").expect("a clean end");
    }
}

#[tokio::test]
async fn containers_of_ended_pods_make_room_on_a_full_disk_and_their_status_stays() {
    let mut world = World::new().await;
    world.config.eviction_interval = Duration::from_millis(50);
    let _agent = world.start();
    world.pod(
        json!({"restartPolicy": "Never", "containers": [{"name": "c", "image": "fake/exit-3-after-0:1"}]}),
    );
    world.phase("Failed").await;
    let uid = world.api.get("pods", "default", "p").expect("a pod")["metadata"]["uid"].clone();
    let full = DiskUsage {
        bytes: 99 << 30,
        inodes: 1,
    };
    world.host.fill("/elsewhere".as_ref(), full);
    eventually("the container to be removed", || {
        let observing = world.runtime.observe(uid.as_str().expect("a uid"));
        let observed = futures::FutureExt::now_or_never(observing).expect("in memory");
        observed.expect("a runtime").containers.is_empty()
    })
    .await;
    world.node_condition("DiskPressure", "True").await;
    assert_eq!(
        world.status_of("p")["containerStatuses"][0]["state"]["terminated"]["exitCode"],
        3
    );
}

#[tokio::test]
async fn directories_logs_and_cgroups_without_a_pod_are_removed() {
    let mut world = World::new().await;
    let logs = world.config.logs_dir.join("pods");
    let left = [
        world
            .config
            .pods_dir()
            .join("0a000000-0000-0000-0000-000000000001/etc-hosts"),
        logs.join("default_old_0a000000-0000-0000-0000-000000000001/c/0.log"),
    ];
    let foreign = [
        world.config.pods_dir().join("lost+found/x"),
        logs.join("default_other_0c-3/c/0.log"),
    ];
    for file in left.iter().chain(&foreign) {
        world.host.write_file(file, b"", 0o600).await.expect("a file");
    }
    world.host.occupy(
        "/trireme-n1/kubepods/pod0a000000-0000-0000-0000-000000000002",
        GroupUsage::default(),
    );
    let _agent = world.start();
    eventually("only what belongs to others to be left", || {
        let cgroups = futures::FutureExt::now_or_never(world.host.pod_cgroups("/trireme-n1"));
        cgroups.expect("in memory").is_empty() && left.iter().all(|file| !world.host.paths().contains(file))
    })
    .await;
    assert!(foreign.iter().all(|file| world.host.paths().contains(file)));
}

/// `killPods` in the kubelet's `nodeshutdown`.
#[tokio::test]
async fn a_jobs_pod_is_reported_as_disrupted_before_the_machine_is_off() {
    let mut world = World::new().await;
    let agent = world.start();
    world.pod(json!({"restartPolicy": "Never", "containers": [{"name": "c", "image": "busybox:1"}]}));
    world.ready("True").await;
    world.host.shut_down(true);
    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");
    let status = world.status_of("p");
    assert_eq!([&status["phase"], &status["reason"]], ["Failed", "Terminated"]);
    let mut conditions = status["conditions"].as_array().expect("conditions").iter();
    let disrupted = conditions
        .find(|c| c["type"] == "DisruptionTarget")
        .expect("the condition");
    assert_eq!(
        [&disrupted["status"], &disrupted["reason"]],
        ["True", "TerminationByKubelet"]
    );
}
