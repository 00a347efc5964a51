//! What an agent requests from the API server, and what it is sent.

use super::{World, eventually};
use nodeagent_server::{NodeHost as _, RulesetSink};
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use test_api::Faults;
use tokio::time::Instant;

/// The last rules that isolate a pod.
#[derive(Default)]
struct Kernel(Mutex<String>);

#[async_trait::async_trait]
impl RulesetSink for Kernel {
    async fn apply(&self, transaction: &str) -> std::io::Result<()> {
        if transaction.contains(": goto rules") {
            *self.0.lock().expect("the rules") = transaction.to_owned();
        }
        Ok(())
    }
}

impl Kernel {
    fn allows(&self, address: &str) -> bool {
        self.0.lock().expect("the rules").contains(address)
    }
}

impl World {
    fn start_with_kernel(&self) -> Arc<Kernel> {
        let kernel = Arc::new(Kernel::default());
        let agent = self.agent().with_service_rules(Arc::clone(&kernel) as _);
        tokio::spawn(agent.run(self.cancel.clone()));
        kernel
    }

    fn remote_pod(&self, namespace: &str, name: &str, app: &str, address: &str) {
        let pod = json!({"metadata": {"labels": {"app": app}}, "status": {"podIP": address},
            "spec": {"nodeName": "n2", "containers": [{"name": "c"}]}});
        self.api.put("pods", namespace, name, pod);
    }

    fn allow_from(&self, peer: Value) {
        let policy = json!({"spec": {"ingress": [{"from": [peer]}]}});
        self.api.put("networkpolicies", "default", "np", policy);
    }

    async fn run_pod(&self, volumes: Value) {
        let mounts = volumes
            .get(0)
            .map(|volume| json!([{"name": volume["name"], "mountPath": "/v"}]));
        let container = json!({"name": "c", "image": "busybox:1", "volumeMounts": mounts});
        self.pod(json!({"containers": [container], "volumes": volumes}));
        self.phase("Running").await;
    }

    fn requests(&self, kind: &str) -> usize {
        self.server.requests().get(kind).copied().unwrap_or(0)
    }

    /// Waits until the file `key` in the volume `v` of the pod has `text`.
    async fn file_has(&self, volume_kind: &str, key: &str, text: &str) {
        let pod = self.api.get("pods", "default", "p").expect("a pod");
        let uid = pod["metadata"]["uid"].as_str().expect("a uid");
        let file = format!("{uid}/volumes/kubernetes.io~{volume_kind}/v/{key}");
        let file = self.config.kubelet_dir.join("pods").join(file);
        eventually(text, || {
            let read = futures::FutureExt::now_or_never(self.host.read_file(&file));
            read.expect("in memory").is_ok_and(|data| data == text.as_bytes())
        })
        .await;
    }
}

fn app(name: &str) -> Value {
    json!({"podSelector": {"matchLabels": {"app": name}}})
}

#[tokio::test]
async fn a_change_of_an_unrelated_pod_sends_nothing_at_any_size() {
    for size in [10, 1000] {
        let world = World::new().await;
        let unrelated = |address: &str| {
            for number in 0..size {
                let (namespace, app) = [("default", "other"), ("elsewhere", "friend")][number % 2];
                world.remote_pod(namespace, &format!("u{number}"), app, address);
            }
        };
        unrelated("10.244.9.1");
        world.remote_pod("default", "friend", "friend", "10.244.2.7");
        world.allow_from(app("friend"));
        let kernel = world.start_with_kernel();
        world.run_pod(json!([])).await;
        assert!(kernel.allows("10.244.2.7"), "a pod starts with its peers");

        // The agent writes too, so collect exactly the revisions of the unrelated pods.
        unrelated("10.244.9.2");
        let pods = world.api.list("pods");
        let changed = pods.iter().filter(|pod| pod["status"]["podIP"] == "10.244.9.2");
        let revision = |pod: &Arc<Value>| pod["metadata"]["resourceVersion"].as_str()?.parse().ok();
        let revisions: Vec<u64> = changed.filter_map(revision).collect();
        assert_eq!(revisions.len(), size);
        // A watch is ordered, so the rule for this later change shows that the earlier ones have been passed.
        world.remote_pod("default", "friend", "friend", "10.244.2.8");
        eventually("the new address", || kernel.allows("10.244.2.8")).await;
        let sent: usize = revisions
            .into_iter()
            .map(|revision| world.api.sent_bytes(revision))
            .sum();
        assert_eq!(sent, 0, "with {size} pods");
        let friend = world.api.get("pods", "default", "friend").expect("a pod");
        assert_ne!(world.api.sent_bytes(revision(&friend).expect("a revision")), 0);
        world.cancel.cancel();
    }
}

#[tokio::test]
async fn a_peer_is_removed_when_it_ends_and_sends_nothing_afterwards() {
    let world = World::new().await;
    world.allow_from(app("friend"));
    world.remote_pod("default", "old", "friend", "10.244.2.7");
    let kernel = world.start_with_kernel();
    world.run_pod(json!([])).await;
    eventually("the peer", || kernel.allows("10.244.2.7")).await;
    world
        .api
        .change("pods", "default", "old", json!({"status": {"phase": "Failed"}}));
    eventually("no peer", || !kernel.allows("10.244.2.7")).await;

    world.api.change(
        "pods",
        "default",
        "old",
        json!({"metadata": {"labels": {"x": "y"}}}),
    );
    let old = world.api.get("pods", "default", "old").expect("a pod");
    let revision = old["metadata"]["resourceVersion"].as_str().expect("a revision");
    world.remote_pod("default", "new", "friend", "10.244.2.8");
    eventually("a later peer", || kernel.allows("10.244.2.8")).await;
    assert_eq!(world.api.sent_bytes(revision.parse().expect("a number")), 0);
}

#[tokio::test]
async fn peers_follow_the_policies_and_the_labels_of_a_running_pod() {
    let world = World::new().await;
    let peers = [("a", "10.244.2.7"), ("b", "10.244.2.8"), ("c", "10.244.2.9")];
    for (name, address) in peers {
        world.remote_pod("default", name, name, address);
    }
    world.allow_from(app("a"));
    let mut spec = app("later");
    spec["ingress"] = json!([{"from": [app("c")]}]);
    world
        .api
        .put("networkpolicies", "default", "later", json!({"spec": spec}));
    let kernel = world.start_with_kernel();
    world.run_pod(json!([])).await;
    let allowed = || peers.map(|(_, address)| kernel.allows(address));
    world.allow_from(app("b"));
    eventually("the new policy", || allowed() == [false, true, false]).await;
    world.api.change(
        "pods",
        "default",
        "p",
        json!({"metadata": {"labels": {"app": "later"}}}),
    );
    eventually("both policies", || allowed() == [false, true, true]).await;
}

#[tokio::test]
async fn peers_follow_the_labels_of_pods_and_namespaces() {
    let world = World::new().await;
    let namespace = |name: &str, team: &str| {
        let labelled = json!({"metadata": {"labels": {"team": team}}});
        world.api.put("namespaces", "", name, labelled);
    };
    for (name, team) in [("default", "y"), ("kube-node-lease", "y"), ("a", "x"), ("b", "y")] {
        namespace(name, team);
    }
    world.remote_pod("a", "p", "friend", "10.244.2.7");
    world.remote_pod("b", "p", "friend", "10.244.3.7");
    let mut peer = app("friend");
    peer["namespaceSelector"] = json!({"matchLabels": {"team": "x"}});
    world.allow_from(peer);
    let kernel = world.start_with_kernel();
    world.run_pod(json!([])).await;
    let allowed = || ["10.244.2.7", "10.244.3.7"].map(|address| kernel.allows(address));
    eventually("the first peer", || allowed() == [true, false]).await;
    namespace("b", "x");
    eventually("both peers", || allowed() == [true, true]).await;
    world.remote_pod("a", "p", "stranger", "10.244.2.7");
    eventually("the second peer", || allowed() == [false, true]).await;
    namespace("b", "y");
    eventually("no peer", || allowed() == [false, false]).await;
}

#[tokio::test]
async fn the_sources_of_volumes_are_watched_unless_they_are_immutable() {
    let world = World::new().await;
    let settings = |mode: &str| {
        world
            .api
            .put("configmaps", "default", "m", json!({"data": {"mode": mode}}))
    };
    settings("first");
    let secret = json!({"immutable": true, "data": {"key": "a2V5"}});
    world.api.put("secrets", "default", "s", secret);
    world.start_with_kernel();
    let sources = json!([{"configMap": {"name": "m"}}, {"secret": {"name": "s"}}]);
    world
        .run_pod(json!([{"name": "v", "projected": {"sources": sources}}]))
        .await;
    for mode in ["second", "third"] {
        settings(mode);
        world.file_has("projected", "mode", mode).await;
    }
    world.file_has("projected", "key", "key").await;
    let counts = ["WATCH configmaps", "GET secrets", "WATCH secrets"].map(|kind| world.requests(kind));
    assert_eq!(counts, [1, 1, 0]);
    let reads = world.requests("GET configmaps");
    settings("fourth");
    world.file_has("projected", "mode", "fourth").await;
    assert_eq!(world.requests("GET configmaps"), reads);
}

#[tokio::test]
async fn a_pod_that_starts_within_a_second_has_no_status_written_before_its_container() {
    let world = World::new().await;
    world.api.add_invariant(|write| {
        let pod = write.new.filter(|_| write.key.plural == "pods");
        let mut conditions = pod
            .into_iter()
            .filter_map(|pod| pod["status"]["conditions"].as_array())
            .flatten();
        if conditions.any(|c| c["type"] == "PodReadyToStartContainers" && c["status"] == "False") {
            Err("a status without a sandbox".into())
        } else {
            Ok(())
        }
    });
    world.start_with_kernel();
    eventually("a lease", || {
        world.api.get("leases", "kube-node-lease", "n1").is_some()
    })
    .await;
    let began = Instant::now();
    world.run_pod(json!([])).await;
    if began.elapsed() < Duration::from_secs(1) {
        assert_eq!(world.api.violation(), None);
        assert!(world.requests("PATCH pods/status") <= 2);
    }
    assert_eq!(world.requests("LIST pods"), 1, "only the node's own");
}

#[tokio::test]
async fn a_pod_that_stops_within_a_second_has_only_its_end_written() {
    let mut world = World::new().await;
    let _agent = world.start();
    stops_with_one_write(&world, Duration::from_secs(1)).await;
}

#[tokio::test]
async fn in_a_large_cluster_a_slower_stop_has_only_its_end_written() {
    let mut world = World::new().await;
    // At this interval, one node exceeds the rate of renewals for a whole cluster.
    world.config.lease_renewal = Duration::from_millis(9);
    world.runtime.set_behaviour(super::FakeBehaviour {
        stop: Duration::from_millis(1500),
        ..Default::default()
    });
    let _agent = world.start();
    eventually("a longer lease", || {
        let lease = world.api.get("leases", "kube-node-lease", "n1");
        lease.is_some_and(|lease| lease["spec"]["leaseDurationSeconds"] == 4)
    })
    .await;
    stops_with_one_write(&world, Duration::from_secs(5)).await;
}

async fn stops_with_one_write(world: &World, delay: Duration) {
    world.run_pod(json!([])).await;
    world.ready("True").await;
    let before = world.requests("PATCH pods/status");
    let began = Instant::now();
    let deleted = json!({"metadata": {"generation": 2,
        "deletionTimestamp": "2100-01-01T00:00:00Z", "deletionGracePeriodSeconds": 30}});
    world.api.change("pods", "default", "p", deleted);
    eventually("the pod's removal", || {
        world.api.get("pods", "default", "p").is_none()
    })
    .await;
    if began.elapsed() < delay {
        assert_eq!(world.requests("PATCH pods/status") - before, 1);
    }
}

#[tokio::test]
async fn routes_follow_the_nodes_and_leave_out_simulated_ones() {
    let world = World::new().await;
    let node = |name: &str, number: u8, labels: Value| {
        let address = json!({"type": "InternalIP", "address": format!("192.0.2.{number}")});
        let node = json!({"metadata": {"labels": labels}, "status": {"addresses": [address]},
            "spec": {"podCIDR": format!("10.244.{number}.0/24")}});
        world.api.put("nodes", "", name, node);
    };
    let routed = || world.host.routes().into_values().collect::<Vec<_>>();
    node("real", 2, json!({}));
    node("simulated", 3, json!({"trireme.io/simulated": "true"}));
    world.start_with_kernel();
    eventually("a route", || routed() == ["192.0.2.2"]).await;
    node("real", 4, json!({}));
    eventually("the new route", || routed() == ["192.0.2.4"]).await;
}

#[tokio::test]
async fn a_node_that_rarely_polls_corrects_its_status_from_its_cache() {
    const ROUNDS: usize = 3;
    let mut world = World::new().await;
    world.config.recheck_slowdown = 1000;
    let _agent = world.start();
    let is_ready = || {
        let node = world.api.get("nodes", "", "n1").unwrap_or_default();
        node["status"]["conditions"][3]["status"] == "True"
    };
    eventually("a ready node", is_ready).await;
    let mut rounds_with_reads = 0;
    for _ in 0..ROUNDS {
        // Let the agent come to rest.
        tokio::time::sleep(world.config.status_interval * 3).await;
        let reads = world.requests("GET nodes");
        let unknown = json!({"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}});
        world.api.change("nodes", "", "n1", unknown);
        eventually("the correction", is_ready).await;
        rounds_with_reads += usize::from(world.requests("GET nodes") > reads);
    }
    assert!(rounds_with_reads < ROUNDS, "only a conflict causes a read");
}

/// Sets the pod's readiness gate, and waits until the message of its condition `Ready` quotes the value.
async fn set_gate(world: &World, value: &str) {
    let pod = || world.api.get("pods", "default", "p").expect("a pod");
    let mut conditions = pod()["status"]["conditions"].as_array().expect("a list").clone();
    conditions.retain(|condition| condition["type"] != "gate");
    conditions.insert(0, json!({"type": "gate", "status": value}));
    let patch = json!({"status": {"conditions": conditions}});
    world.api.change("pods", "default", "p", patch);
    let words = format!("but {value}");
    eventually(&words, || pod()["status"].to_string().contains(&words)).await;
}

#[tokio::test]
async fn a_status_is_written_again_after_another_one_lost_its_response() {
    let mut world = World::new().await;
    let _agent = world.start();
    world.pod(json!({"containers": [{"name": "c", "image": "busybox:1"}],
        "readinessGates": [{"conditionType": "gate"}]}));
    world.phase("Running").await;
    // The pod stays unready, so no transition time makes the third status differ from the first.
    set_gate(&world, "False").await;
    world.server.set_faults(Faults {
        lost_responses: 1,
        ..Faults::NONE
    });
    set_gate(&world, "Unknown").await;
    world.server.set_faults(Faults::NONE);
    set_gate(&world, "False").await;
}
