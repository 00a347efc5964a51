//! Nodes: taints, evictions and pod address ranges.

use super::scene::{Scene, require, text};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use support::Random;
use test_api::{Api, Faults, Violation, World, Write, ready, seeds};
use tokio::time::sleep;

const CONTROLLERS: &[&str] = &[
    "node-lifecycle-controller",
    "taint-eviction-controller",
    "pod-garbage-collector-controller",
    "node-ipam-controller",
];

/// Names of the nodes whose agents are alive and well.
type Alive = Arc<Mutex<BTreeSet<String>>>;

fn is_alive(alive: &Alive, node: &str) -> bool {
    alive.lock().contains(node)
}

fn check(write: &Write<'_>, alive: &Alive) -> Result<(), Violation> {
    let leaves = |object: &Value| !object["metadata"]["deletionTimestamp"].is_null();
    let name = &write.key.name;
    if write.key.plural == "pods" && write.by != "users" {
        let node = write
            .old
            .map(|old| text(&old["spec"]["nodeName"]))
            .unwrap_or_default();
        let deleted = write.old.is_some_and(|old| !leaves(old)) && write.new.is_none_or(leaves);
        require(!deleted || !is_alive(alive, node), || {
            format!("{name} is deleted from {node}, which lives")
        })?;
    }
    let Some(new) = write.new.filter(|_| write.key.plural == "nodes") else {
        return Ok(());
    };
    let evicts = |taint: &Value| taint["effect"] == "NoExecute";
    let evicting = new["spec"]["taints"].as_array().into_iter().flatten().any(evicts);
    require(!evicting || !is_alive(alive, name), || {
        format!("{name} lives and is given up")
    })?;
    let range = &new["spec"]["podCIDR"];
    let mut others = write
        .objects
        .iter()
        .filter(|(key, _)| key.plural == "nodes" && key.name != *name);
    let twin = others.find(|(_, other)| !range.is_null() && other["spec"]["podCIDR"] == *range);
    require(twin.is_none(), || {
        format!("{range} is given to {name} and {:?}", twin.map(|(key, _)| key))
    })
}

/// Registers a node with a pod, then renews its lease and reports it as ready, as long as it is alive.
async fn agent(world: World, alive: Alive, name: &'static str) {
    let now = || world.env().clock.now().to_string();
    let status = || {
        json!({"conditions": [{"type": "Ready", "status": "True", "reason": "KubeletReady", "message": "",
            "lastHeartbeatTime": now(), "lastTransitionTime": now()}]})
    };
    let renewed = || json!({"holderIdentity": name, "leaseDurationSeconds": 10, "renewTime": now()});
    alive.lock().insert(name.to_owned());
    world.api.create(
        "nodes",
        json!({"metadata": {"name": name}, "spec": {}, "status": status()}),
    );
    let metadata = json!({"name": name, "namespace": "kube-node-lease"});
    world
        .api
        .create("leases", json!({"metadata": metadata, "spec": renewed()}));
    world.api.create(
        "pods",
        json!({"metadata": {"name": format!("pod-{name}"), "namespace": "default"},
            "spec": {"nodeName": name, "containers": [{"name": "c"}], "tolerations": [{
                "key": "node.kubernetes.io/unreachable", "operator": "Exists", "effect": "NoExecute",
                "tolerationSeconds": 4}]}}),
    );
    loop {
        sleep(Duration::from_millis(world.random.below(2900..3100))).await;
        world
            .api
            .change("leases", "kube-node-lease", name, json!({"spec": renewed()}));
        let unwell = world.api.get("nodes", "", name).is_some_and(|node| !ready(&node));
        if unwell {
            world.api.change("nodes", "", name, json!({"status": status()}));
        }
    }
}

fn story(seed: u64) {
    World::run(seed, &[], None, |world| async move {
        let alive = Alive::default();
        let checked = Arc::clone(&alive);
        world.api.add_invariant(move |write| check(write, &checked));
        // A silent watch must not be mistaken for silent nodes.
        let faults = |random: &Random| match random.below(0..2) {
            0 => Faults::lagging(random),
            _ => Faults::drawn(random),
        };
        let mut scene = Scene::start_with(&world, CONTROLLERS, faults);
        scene.also(agents_but_of(world.clone(), Arc::clone(&alive)));
        let lost = tokio::spawn(agent(world.clone(), Arc::clone(&alive), "n4"));
        // New nodes come before the owners of their addresses in alphabetical order.
        for name in ["n3", "n2", "n1"] {
            scene.run_with_faults(0..4000).await;
            scene.also(agent(world.clone(), Arc::clone(&alive), name));
        }
        scene.run_with_faults(2000..10_000).await;
        lost.abort();
        alive.lock().remove("n4");
        scene.run_with_faults(0..20_000).await;
        scene.also(agent(world.clone(), Arc::clone(&alive), "a0"));
        scene.run_with_faults(0..20_000).await;
        if world.chance(2) {
            world.api.delete("nodes", "", "n4", None);
        }
        scene.run_with_faults(0..30_000).await;
        scene.heals(is_settled).await;
    });
}

/// Pods start and end where agents are alive.
async fn agents_but_of(world: World, alive: Alive) {
    loop {
        sleep(Duration::from_millis(world.random.below(100..800))).await;
        for pod in world.api.list("pods") {
            let node = text(&pod["spec"]["nodeName"]);
            if is_alive(&alive, node) && pod["status"]["phase"] == "Pending" {
                let running = super::scene::running(&world);
                world
                    .api
                    .change("pods", "default", text(&pod["metadata"]["name"]), running);
            }
        }
    }
}

fn is_settled(api: &Api) -> Result<(), Violation> {
    for node in api.list("nodes") {
        let name = text(&node["metadata"]["name"]);
        require(!text(&node["spec"]["podCIDR"]).is_empty(), || {
            format!("{name} has addresses")
        })?;
        let taints = node["spec"]["taints"].as_array().map_or(0, Vec::len);
        require(name == "n4" || (taints == 0 && ready(&node)), || {
            format!("{name} is well")
        })?;
    }
    for name in ["n1", "n2", "n3", "a0"] {
        require(
            api.get("pods", "default", &format!("pod-{name}")).is_some(),
            || format!("a pod on {name}"),
        )?;
    }
    // While a node is only silent, the end of its pods isn't confirmed.
    let lost = api.get("pods", "default", "pod-n4");
    let waits = api.get("nodes", "", "n4").is_some();
    let given_up = lost.is_none_or(|pod| waits && !pod["metadata"]["deletionTimestamp"].is_null());
    require(given_up, || "the pod of the lost node is given up".to_owned())
}

#[test]
fn no_living_node_is_given_up_no_addresses_are_given_twice_and_lost_pods_go() {
    // Run a third of the seeds, because waiting for a node to time out makes each run slow.
    seeds().step_by(3).for_each(story);
}

/// Pods are seen at once, their nodes minutes later.
fn late(seed: u64) {
    World::run(seed, &[], None, |world| async move {
        let alive = Alive::default();
        let checked = Arc::clone(&alive);
        world.api.add_invariant(move |write| check(write, &checked));
        let mut scene = Scene::start_with(&world, &["pod-garbage-collector-controller"], Faults::lagging);
        for name in ["n1", "n2", "n3"] {
            scene.run_with_faults(0..20_000).await;
            scene.also(agent(world.clone(), Arc::clone(&alive), name));
        }
        scene.run_with_faults(60_000..150_000).await;
        let pods = |api: &Api| api.list("pods").len();
        scene
            .heals(|api| require(pods(api) == 3, || "three pods".to_owned()))
            .await;
    });
}

#[test]
fn a_node_that_the_watch_does_not_show_yet_keeps_its_pods() {
    seeds().step_by(6).for_each(late);
}

/// Guards against pod garbage collection removing a pod from a live node that its cache doesn't show yet.
#[test]
fn a_node_that_joined_a_minute_ago_unseen_keeps_its_pod() {
    late(8);
}

#[test]
fn time_without_controllers_uses_up_no_toleration() {
    World::run(1, &[], None, |world| async move {
        let key = "node.kubernetes.io/unreachable";
        let taint =
            json!({"key": key, "effect": "NoExecute", "timeAdded": world.env().clock.now().to_string()});
        world.api.create(
            "nodes",
            json!({"metadata": {"name": "n"}, "spec": {"taints": [taint]}}),
        );
        world.api.create(
            "pods",
            json!({"metadata": {"name": "p", "namespace": "default"},
                "spec": {"nodeName": "n", "containers": [{"name": "c"}], "tolerations": [
                    {"key": key, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 30}]}}),
        );
        let stays = |api: &Api| {
            let pod = api.get("pods", "default", "p");
            pod.is_some_and(|pod| pod["metadata"]["deletionTimestamp"].is_null())
        };
        sleep(Duration::from_secs(60)).await;
        let scene = Scene::start_with(&world, &["taint-eviction-controller"], |_| Faults::NONE);
        sleep(Duration::from_secs(29)).await;
        assert!(stays(&world.api));
        scene
            .heals(|api| require(!stays(api), || "the pod is evicted".to_owned()))
            .await;
    });
}

#[test]
fn without_workers_only_the_pods_that_a_server_admits_are_evicted() {
    World::run(1, &[], None, |world| async move {
        let api = &world.api;
        let start = |name| agent(world.clone(), Alive::default(), name);
        let mut scene = Scene::start_with(&world, CONTROLLERS, |_| Faults::NONE);
        scene.also(start("server"));
        let worker = tokio::spawn(start("lost"));
        sleep(Duration::from_secs(10)).await;
        let taint = json!({"key": "node-role.kubernetes.io/control-plane", "effect": "NoSchedule"});
        api.change("nodes", "", "server", json!({"spec": {"taints": [taint]}}));
        api.create(
            "pods",
            json!({"metadata": {"name": "tolerant", "namespace": "default"},
                "spec": {"nodeName": "lost", "containers": [{"name": "c"}], "tolerations": [
                    {"key": taint["key"], "operator": "Exists"},
                    {"key": "node.kubernetes.io/unreachable", "operator": "Exists", "effect": "NoExecute",
                        "tolerationSeconds": 4}]}}),
        );
        let staying_after = async |seconds: u64| {
            sleep(Duration::from_secs(seconds)).await;
            ["tolerant", "pod-lost"].map(|name| {
                let pod = api.get("pods", "default", name);
                pod.is_some_and(|pod| pod["metadata"]["deletionTimestamp"].is_null())
            })
        };
        assert_eq!(staying_after(10).await, [true, true]);
        worker.abort();
        assert_eq!(staying_after(100).await, [false, true]);
        scene.also(start("new"));
        assert_eq!(staying_after(35).await, [false, true], "more workers may follow");
        assert_eq!(staying_after(30).await, [false, false]);
    });
}

#[test]
fn late_heartbeats_leave_pods_ready_only_while_peers_reach_their_node() {
    World::run(1, &[], None, |world| async move {
        let api = &world.api;
        let start = |name| agent(world.clone(), Alive::default(), name);
        let mut scene = Scene::start_with(&world, &["node-lifecycle-controller"], |_| Faults::NONE);
        scene.also(start("peer"));
        let agents = ["late", "unprobed"].map(|name| tokio::spawn(start(name)));
        sleep(Duration::from_secs(10)).await;
        let report = |node: &str, fails: &str, message: &str| {
            let now = world.env().clock.now().to_string();
            let conditions = json!([{"type": "Ready", "status": "True", "lastHeartbeatTime": now},
                {"type": "PodNetworkFails", "status": fails, "message": message, "lastHeartbeatTime": now}]);
            api.change("nodes", "", node, json!({"status": {"conditions": conditions}}));
        };
        for node in ["peer", "late"] {
            report(node, "False", "the probed nodes answer");
        }
        let pods = ["pod-late", "pod-unprobed"];
        for pod in pods {
            api.change("pods", "default", pod, super::scene::running(&world));
        }
        let ready_after = async |seconds: u64| {
            sleep(Duration::from_secs(seconds)).await;
            pods.map(|name| api.get("pods", "default", name).is_some_and(|pod| ready(&pod)))
        };
        assert_eq!(ready_after(5).await, [true, true]);
        for agent in agents {
            agent.abort();
        }
        assert_eq!(ready_after(30).await, [true, false]);
        report("peer", "True", "no answer from late");
        assert_eq!(ready_after(2).await, [false, false]);
    });
}

/// Gives the node of a ReplicaSet's pending pod this `failure`, after which a replacement is due in `seconds`.
fn replacement(failure: fn(String) -> Value, seconds: u64) {
    World::run(1, &[], None, |world| async move {
        let api = &world.api;
        api.create("nodes", json!({"metadata": {"name": "n"}, "spec": {}}));
        let labels = json!({"app": "web"});
        api.create(
            "replicasets",
            json!({"metadata": {"name": "web", "namespace": "default"},
                "spec": {"replicas": 1, "selector": {"matchLabels": labels},
                    "template": {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "c"}]}}}}),
        );
        let timed = |key: &str, seconds: i64| {
            json!({"key": format!("node.kubernetes.io/{key}"), "operator": "Exists", "effect": "NoExecute",
                "tolerationSeconds": seconds})
        };
        api.create(
            "pods",
            json!({"metadata": {"name": "old", "namespace": "default", "labels": labels},
                "spec": {"nodeName": "n", "containers": [{"name": "c"}],
                    "tolerations": [timed("not-ready", 30), timed("unreachable", 4)]},
                "status": {"phase": "Pending"}}),
        );
        let active_after = async |seconds: u64| {
            sleep(Duration::from_secs(seconds)).await;
            let mut pods = api.list("pods");
            pods.retain(|pod| pod["metadata"]["deletionTimestamp"].is_null());
            pods.iter()
                .map(|pod| text(&pod["metadata"]["name"]).to_owned())
                .collect::<BTreeSet<_>>()
        };
        let _scene = Scene::start_with(
            &world,
            &["replicaset-controller", "taint-eviction-controller"],
            |_| Faults::NONE,
        );
        assert_eq!(active_after(30).await.len(), 1);
        api.change("nodes", "", "n", failure(world.env().clock.now().to_string()));
        let mut pods = active_after(seconds + 1).await;
        assert_eq!(active_after(60).await, pods);
        assert!(pods.remove("old") && pods.len() == 1, "{pods:?}");
        api.change(
            "pods",
            "default",
            pods.first().expect("a replacement"),
            super::scene::running(&world),
        );
        assert_eq!(active_after(1).await, pods);
    });
}

#[test]
fn a_replica_leaves_an_unreachable_node_when_its_replacement_is_ready() {
    let lost = |now: String| {
        json!({"spec": {"taints": [
            {"key": "node.kubernetes.io/unreachable", "effect": "NoExecute", "timeAdded": now}]}})
    };
    replacement(lost, 4);
}

#[test]
fn new_replicas_leave_a_node_whose_disk_is_stalled() {
    let stall = |_: String| {
        json!({"spec": {"taints": [{"key": "node.kubernetes.io/disk-pressure", "effect": "NoSchedule"}]},
            "status": {"conditions": [{"type": "DiskPressure", "status": "True", "reason": "KubeletHasStalledDisk"}]}})
    };
    replacement(stall, 0);
}

#[test]
fn a_node_that_cannot_be_read_keeps_its_pods_and_stops_no_other_collection() {
    World::run(1, &[], None, |world| async move {
        let api = &world.api;
        let spec = json!({"taints": [{"key": "node.kubernetes.io/out-of-service", "effect": "NoExecute"}]});
        api.create("nodes", json!({"metadata": {"name": "off"}, "spec": spec}));
        for node in ["missing", "off"] {
            api.create(
                "pods",
                json!({"metadata": {"name": node, "namespace": "default"},
                    "spec": {"nodeName": node, "containers": [{"name": "c"}]}}),
            );
        }
        let _scene = Scene::start_with(&world, &["pod-garbage-collector-controller"], |_| Faults {
            forbidden: &["GET nodes"],
            ..Faults::NONE
        });
        sleep(Duration::from_secs(90)).await;
        api.delete_pod("default", "off", 300);
        let is_collected = |api: &Api| {
            require(api.get("pods", "default", "off").is_none(), || {
                "no pod".to_owned()
            })
        };
        world.settles(is_collected).await;
        assert!(api.get("pods", "default", "missing").is_some());
    });
}

#[test]
fn a_device_taint_evicts_once_its_slice_has_caught_up_with_its_pool() {
    World::run(1, &[], None, |world| async move {
        let api = &world.api;
        let taints = json!([{"key": "example.com/broken", "effect": "NoExecute"}]);
        for (name, generation) in [("old", 1), ("new", 2)] {
            let pool = json!({"name": "p", "generation": generation, "resourceSliceCount": 2});
            let spec = json!({"driver": "d", "pool": pool, "devices": [{"name": name, "taints": taints}]});
            api.create(
                "resourceslices",
                json!({"metadata": {"name": name}, "spec": spec}),
            );
        }
        let metadata = json!({"name": "a", "namespace": "default"});
        let spec = json!({"nodeName": "n", "containers": [{"name": "c"}]});
        let pod = api.create("pods", json!({"metadata": metadata, "spec": spec}));
        let result = json!({"request": "r", "driver": "d", "pool": "p", "device": "old"});
        let status = json!({"allocation": {"devices": {"results": [result]}},
            "reservedFor": [{"resource": "pods", "name": "a", "uid": pod["metadata"]["uid"]}]});
        api.put(
            "resourceclaims",
            "default",
            "a",
            json!({"spec": {}, "status": status}),
        );
        let _scene = Scene::start_with(&world, &["device-taint-eviction-controller"], |_| Faults::NONE);
        let stays = |api: &Api| {
            let pod = api.get("pods", "default", "a");
            pod.is_some_and(|pod| pod["metadata"]["deletionTimestamp"].is_null())
        };
        sleep(Duration::from_secs(30)).await;
        assert!(stays(api));
        api.change(
            "resourceslices",
            "",
            "old",
            json!({"spec": {"pool": {"generation": 2}}}),
        );
        world
            .settles(|api| require(!stays(api), || "the pod is evicted".to_owned()))
            .await;
    });
}
