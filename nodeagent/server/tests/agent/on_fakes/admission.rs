//! Which pods and resizes the node takes, and which pods it ends for others. The node has four CPUs.

use super::{World, eventually};
use nodeagent_server::{DiskUsage, GroupUsage, NodeHost as _, Signal, Thresholds};
use serde_json::{Value, json};
use std::time::Duration;

const CRITICAL: i32 = 2_000_001_000;

fn containers(cpu: &str) -> Value {
    json!([{"name": "c", "image": "busybox:1", "resources": {"requests": {"cpu": cpu}},
        "volumeMounts": [{"name": "work", "mountPath": "/w"}]}])
}

impl World {
    /// Binds a pod whose UID is its name. Returns `Running`, or the reason for its rejection.
    async fn bind(&self, name: &str, cpu: &str, mut spec: Value) -> Value {
        spec["nodeName"] = json!("n1");
        spec["containers"] = containers(cpu);
        spec["volumes"] = json!([{"name": "work", "emptyDir": {}}]);
        let metadata = json!({"name": name, "namespace": "default", "uid": name, "generation": 1});
        self.api.put(
            "pods",
            "default",
            name,
            json!({"metadata": metadata, "spec": spec}),
        );
        let is = |phase| self.status_of(name)["phase"] == phase;
        eventually(name, || is("Running") || is("Failed")).await;
        self.status_of(name)[if is("Failed") { "reason" } else { "phase" }].clone()
    }

    fn request_cpu(&self, name: &str, cpu: &str) {
        let patch = json!({"spec": {"containers": containers(cpu)}});
        self.api.change("pods", "default", name, patch);
    }

    async fn has_cpu(&self, name: &str, cpu: &str, is_deferred: bool) {
        eventually(&format!("{cpu} CPUs for {name}"), || {
            let status = self.status_of(name);
            status["containerStatuses"][0]["resources"]["requests"]["cpu"] == cpu
                && status["allocatedResources"]["cpu"] == cpu
                && status["conditions"].to_string().contains("Deferred") == is_deferred
        })
        .await;
    }

    fn write_gibibytes(&self, name: &str, amount: i64) {
        self.hold(
            name,
            DiskUsage {
                bytes: amount << 30,
                inodes: 1,
            },
            GroupUsage::default(),
        );
    }
}

#[tokio::test]
async fn a_node_checks_new_pods_but_keeps_those_that_run() {
    let mut world = World::new().await;
    world.config.allowed_unsafe_sysctls = vec!["net.core.*".to_owned()];
    let agent = world.start();
    let picky = json!({"nodeSelector": {"disk": "ssd"},
        "securityContext": {"sysctls": [{"name": "net.core.somaxconn", "value": "600"}]}});
    assert_eq!(world.bind("early", "1", picky.clone()).await, "NodeAffinity");
    world.api.change(
        "nodes",
        "",
        "n1",
        json!({"metadata": {"labels": {"disk": "ssd"}}}),
    );
    for name in ["reported", "unreported"] {
        assert_eq!(world.bind(name, "2", picky.clone()).await, "Running");
    }
    let running = world.runtime.running();
    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");

    world
        .api
        .change("nodes", "", "n1", json!({"metadata": {"labels": {"disk": null}}}));
    world
        .api
        .change("pods", "default", "unreported", json!({"status": null}));
    world.config.allowed_unsafe_sysctls.clear();
    world.config.reserved.cpu_milli = 2000;
    let _agent = world.start();
    // Its name comes first in the list of pods.
    assert_eq!(world.bind("another", "1", json!({})).await, "OutOfcpu");
    world.has_cpu("unreported", "2", false).await;
    assert_eq!(
        world.status_of("unreported")["containerStatuses"][0]["restartCount"],
        0
    );
    assert_eq!(world.runtime.running(), running);
}

#[tokio::test]
async fn a_critical_pod_takes_the_room_of_another() {
    let mut world = World::new().await;
    let _agent = world.start();
    for (name, cpu, priority) in [("large", "3", 0), ("small", "1", 0), ("critical", "1", CRITICAL)] {
        assert_eq!(
            world.bind(name, cpu, json!({"priority": priority})).await,
            "Running"
        );
    }
    assert_eq!(world.runtime.running().len(), 2);
    eventually("the victim's status", || {
        world.status_of("small")["reason"] == "Preempting"
    })
    .await;
    assert!(
        world.status_of("small")["conditions"]
            .to_string()
            .contains("to accommodate a critical pod")
    );
}

#[tokio::test]
async fn deferred_resizes_outlast_the_agent_and_are_granted_by_priority() {
    let mut world = World::new().await;
    let agent = world.start();
    for (name, cpu, priority) in [("a-low", "1", 0), ("b-high", "1", 9), ("filler", "2", 0)] {
        assert_eq!(
            world.bind(name, cpu, json!({"priority": priority})).await,
            "Running"
        );
    }
    world.request_cpu("a-low", "2");
    world.has_cpu("a-low", "1", true).await;
    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");
    world.request_cpu("b-high", "2");
    let _agent = world.start();
    world.has_cpu("b-high", "1", true).await;
    world.request_cpu("filler", "1");
    world.has_cpu("b-high", "2", false).await;
    world.has_cpu("a-low", "1", true).await;
}

#[tokio::test]
async fn evictions_go_on_until_enough_is_free_and_new_pods_are_rejected_afterwards() {
    for is_soft in [false, true] {
        let mut world = World::new().await;
        let config = &mut world.config;
        config.eviction_interval = Duration::from_millis(50);
        *(if is_soft {
            &mut config.eviction_soft
        } else {
            &mut config.eviction
        }) = Thresholds::parse(&["nodefs.available<50Gi"]).expect("valid");
        config.eviction_soft_grace = [(Signal::NodeFsSpace, Duration::from_millis(100))].into();
        config.eviction_minimum_reclaim =
            Thresholds::parse_reclaims(&["nodefs.available=10Gi"]).expect("valid");
        let _agent = world.start();
        for (name, priority, amount) in [("daemon", 0, 2), ("important", 2000, 1), ("writer", 1000, 48)] {
            assert_eq!(
                world.bind(name, "1", json!({"priority": priority})).await,
                "Running"
            );
            world.write_gibibytes(name, amount);
        }
        eventually("the writer's end", || {
            world.status_of("writer")["reason"] == "Evicted"
        })
        .await;
        world
            .warning("EvictionThresholdMet", "Attempting to reclaim ephemeral-storage")
            .await;
        assert_eq!(world.status_of("daemon")["reason"], "Evicted");
        let tolerant = json!({"tolerations": [{"operator": "Exists"}]});
        assert_eq!(world.bind("replacement", "1", tolerant).await, "Evicted");
        assert_eq!(
            world.bind("critical", "1", json!({"priority": CRITICAL})).await,
            "Running"
        );
        world.node_condition("DiskPressure", "True").await;
        assert_eq!(world.status_of("important")["phase"], "Running");
        world.cancel.cancel();
    }
}

#[tokio::test]
async fn huge_pages_are_offered_in_place_of_memory() {
    let mut world = World::new().await;
    let pool = "/sys/kernel/mm/hugepages/hugepages-2048kB/nr_hugepages";
    world
        .host
        .write_file(pool.as_ref(), b"512\n", 0o644)
        .await
        .expect("a file");
    world.config.eviction = Thresholds::NONE;
    let _agent = world.start();
    let pages = json!({"hugepages-2Mi": "600Mi"});
    let spec = json!({"resources": {"requests": pages, "limits": pages}});
    assert_eq!(world.bind("first", "1", spec.clone()).await, "Running");
    assert_eq!(world.bind("second", "1", spec).await, "OutOfhugepages-2Mi");
    let container = world.runtime.configuration("c").expect("a container");
    assert_eq!(container.resources.huge_pages, [("2MB".to_owned(), 600 << 20)]);
    let node = world.api.get("nodes", "", "n1").expect("a node");
    for (list, memory) in [("capacity", "8388608Ki"), ("allocatable", "7Gi")] {
        let list = &node["status"][list];
        assert_eq!([&list["memory"], &list["hugepages-2Mi"]], [memory, "1Gi"]);
    }
}
