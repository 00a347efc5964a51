//! The order of rules and containers, with a kernel in memory.

use super::{World, eventually};
use crate::node::faults::{Damage, sample};
use nodeagent_core::{POLICY_TABLE, PROXY_TABLE};
use nodeagent_server::{NodeHost as _, RulesetSink};
use nodeagent_server_runtime::runtime::FakeRuntime;
use serde_json::{Value, json};
use std::net::IpAddr;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use test_api::Faults;

const ISOLATES: &str = ": goto rules";

pub(super) struct Kernel {
    runtime: Arc<FakeRuntime>,
    rejects: AtomicBool,
    panics: AtomicBool,
    /// Each transaction, with the number of containers that were running.
    log: Mutex<Vec<(String, usize)>>,
}

#[async_trait::async_trait]
impl RulesetSink for Kernel {
    async fn apply(&self, transaction: &str) -> std::io::Result<()> {
        assert!(!(transaction.contains(ISOLATES) && self.panics.swap(false, Ordering::SeqCst)));
        if self.rejects.load(Ordering::SeqCst) {
            return Err(std::io::Error::other("No buffer space"));
        }
        let entry = (transaction.to_owned(), self.runtime.running().len());
        self.log.lock().expect("the log").push(entry);
        Ok(())
    }

    async fn end_flows_of(&self, _address: IpAddr) -> std::io::Result<()> {
        self.apply("end flows").await
    }
}

impl Kernel {
    pub(super) fn new(world: &World) -> Arc<Self> {
        Arc::new(Self {
            runtime: Arc::clone(&world.runtime),
            rejects: AtomicBool::new(false),
            panics: AtomicBool::new(false),
            log: Mutex::default(),
        })
    }

    /// Starts an agent, and returns when its node is ready.
    async fn with_agent(world: &World) -> Arc<Self> {
        let kernel = Self::new(world);
        kernel.start_agent(world);
        node_is(world, "True").await;
        kernel
    }

    pub(super) fn start_agent(self: &Arc<Self>, world: &World) {
        let agent = world.agent().with_service_rules(Arc::clone(self) as _);
        tokio::spawn(agent.run(world.cancel.clone()));
    }

    /// Waits until the last transaction that has recreated or deleted the IPv4 `table` passes the test.
    async fn table(&self, table: &str, what: &str, test: impl Fn(&str) -> bool) {
        let whole = format!("add table ip {table}");
        eventually(what, || {
            let log = self.log.lock().expect("the log");
            log.iter()
                .rfind(|(rules, _)| rules.contains(&whole))
                .is_some_and(|(rules, _)| test(rules))
        })
        .await;
    }

    fn containers_at_first(&self, text: &str) -> Option<usize> {
        let log = self.log.lock().expect("the log");
        log.iter()
            .find(|(rules, _)| rules.contains(text))
            .map(|(_, running)| *running)
    }
}

fn policy(spec: Value) -> Value {
    json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
        "metadata": {"name": "np", "namespace": "default"}, "spec": spec})
}

fn one_container() -> Value {
    json!({"containers": [{"name": "c", "image": "busybox:1"}]})
}

async fn node_is(world: &World, ready: &str) {
    eventually(&format!("a node with Ready={ready}"), || {
        let node = world.api.get("nodes", "", "n1").unwrap_or_default();
        let mut conditions = node["status"]["conditions"].as_array().into_iter().flatten();
        conditions.any(|c| c["type"] == "Ready" && c["status"] == ready)
    })
    .await;
}

async fn event(world: &World, kind: &str, reason: &str) {
    eventually(&format!("{reason} of a {kind}"), || {
        let events = world.api.list("events");
        events
            .iter()
            .any(|event| event["involvedObject"]["kind"] == kind && event["reason"] == reason)
    })
    .await;
}

#[tokio::test]
async fn a_pod_that_overtakes_its_policy_is_isolated_before_its_first_container() {
    let world = World::new().await;
    let kernel = Kernel::with_agent(&world).await;
    world.api.stall_watches("networkpolicies");
    world.api.put(
        "networkpolicies",
        "default",
        "np",
        policy(json!({"policyTypes": ["Egress"]})),
    );
    world.pod(one_container());
    world.phase("Running").await;
    assert_eq!(kernel.containers_at_first(ISOLATES), Some(0));
    assert_eq!(kernel.containers_at_first("end flows"), Some(0));
}

/// Starts an agent, and returns when it watches the policies of only `namespace`.
async fn narrowed_agent(world: &World, namespace: &str) -> Arc<Kernel> {
    world
        .api
        .put("networkpolicies", namespace, "np", policy(json!({})));
    // The agent narrows its watch before it writes its first rules.
    Kernel::with_agent(world).await
}

#[tokio::test]
async fn the_first_pod_of_a_namespace_starts_with_its_policies() {
    let world = World::new().await;
    let kernel = narrowed_agent(&world, "elsewhere").await;
    let spec = json!({"ingress": [{"ports": [{"port": 4321}]}]});
    world.api.put("networkpolicies", "default", "np", policy(spec));
    world.pod(one_container());
    world.phase("Running").await;
    assert_eq!(kernel.containers_at_first("4321"), Some(0));
}

#[tokio::test]
async fn a_container_is_not_judged_by_an_earlier_list_of_sandboxes() {
    let world = World::new().await;
    let kernel = narrowed_agent(&world, "default").await;
    world.pod(one_container());
    event(&world, "Pod", "Started").await;
    assert_eq!(kernel.containers_at_first(ISOLATES), Some(0));
    let events = world.api.list("events");
    assert!(events.iter().all(|event| event["reason"] != "NetworkNotReady"));
}

#[tokio::test]
async fn a_sandbox_is_closed_until_its_namespace_is_known_to_have_no_policy() {
    let world = World::new().await;
    let kernel = narrowed_agent(&world, "elsewhere").await;
    // The pod has to arrive through a watch that is already open.
    eventually("a watch of pods", || {
        world.server.requests().contains_key("WATCH pods")
    })
    .await;
    world.server.set_faults(Faults {
        without_store: true,
        ..Faults::NONE
    });
    world.pod(one_container());
    eventually("a closed sandbox", || {
        // New labels make the agent look at its sandboxes.
        let labels = json!({"metadata": {"labels": {"at": world.api.revision().to_string()}}});
        world.api.change("pods", "default", "p", labels);
        kernel.containers_at_first(ISOLATES).is_some()
    })
    .await;
    assert!(world.runtime.running().is_empty());
    world.server.set_faults(Faults::NONE);
    world.phase("Running").await;
    kernel
        .table(POLICY_TABLE, "an open pod", |rules| {
            rules.contains(": accept") && !rules.contains(ISOLATES)
        })
        .await;
}

#[tokio::test]
async fn addresses_are_checked_while_any_namespace_has_a_policy() {
    let world = World::new().await;
    let kernel = narrowed_agent(&world, "first").await;
    let removal = format!("delete table ip {POLICY_TABLE}");
    let lists = || world.server.requests()["LIST networkpolicies"];
    let before = lists();
    world
        .api
        .put("networkpolicies", "second", "np", policy(json!({})));
    world.api.delete("networkpolicies", "first", "np", None);
    eventually("a search for other policies", || lists() > before).await;
    world.pod(one_container());
    world.phase("Running").await;
    assert_eq!(kernel.containers_at_first(&removal), None);

    world.api.delete("networkpolicies", "second", "np", None);
    kernel
        .table(POLICY_TABLE, "no rules", |rules| rules.contains(&removal))
        .await;
    world.api.put("networkpolicies", "third", "np", policy(json!({})));
    kernel
        .table(POLICY_TABLE, "rules", |rules| !rules.contains(&removal))
        .await;
}

#[tokio::test]
async fn a_node_that_cannot_write_rules_is_not_ready_and_holds_pods_back_until_it_can() {
    let world = World::new().await;
    let kernel = Kernel::with_agent(&world).await;
    kernel.rejects.store(true, Ordering::SeqCst);
    world
        .api
        .put("networkpolicies", "default", "np", policy(json!({})));
    world.pod(one_container());
    node_is(&world, "False").await;
    event(&world, "Pod", "NetworkNotReady").await;
    assert!(world.runtime.running().is_empty());
    kernel.rejects.store(false, Ordering::SeqCst);
    node_is(&world, "True").await;
    world.phase("Running").await;
}

#[tokio::test]
async fn pods_in_the_nodes_network_need_no_rules() {
    let world = World::new().await;
    let kernel = Kernel::with_agent(&world).await;
    kernel.rejects.store(true, Ordering::SeqCst);
    world
        .api
        .put("networkpolicies", "default", "np", policy(json!({})));
    node_is(&world, "False").await;
    let mut spec = one_container();
    spec["hostNetwork"] = json!(true);
    world.pod(spec);
    world.phase("Running").await;
}

#[tokio::test]
async fn a_panic_of_the_writer_only_delays_a_pod() {
    let world = World::new().await;
    let kernel = Kernel::with_agent(&world).await;
    kernel.panics.store(true, Ordering::SeqCst);
    world
        .api
        .put("networkpolicies", "default", "np", policy(json!({})));
    world.pod(one_container());
    world.phase("Running").await;
    assert_eq!(kernel.containers_at_first(ISOLATES), Some(0));
}

#[tokio::test]
async fn oversized_objects_get_an_event_and_leave_the_node_ready() {
    let world = World::new().await;
    Kernel::with_agent(&world).await;
    let rule = json!({"ports": [{"port": 1}, {"port": 3}]});
    world.api.put(
        "networkpolicies",
        "default",
        "np",
        policy(json!({"ingress": vec![rule; 500]})),
    );
    let ports: Value = (1..=1000).map(|port| json!({"port": port})).collect();
    let addresses: Value = (1..=250).map(|last| format!("192.0.2.{last}")).collect();
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "s", "namespace": "default"},
        "spec": {"ports": ports, "externalIPs": addresses}});
    world.api.put("services", "default", "s", service);
    world.pod(one_container());
    world.phase("Running").await;
    event(&world, "NetworkPolicy", "NetworkRulesRefused").await;
    event(&world, "Service", "NetworkRulesRefused").await;
    node_is(&world, "True").await;
}

#[tokio::test]
async fn without_an_api_server_only_static_pods_that_no_policy_selected_start() {
    let mut world = World::new().await;
    world.config.static_pods = Some("/manifests".into());
    world.api.put(
        "networkpolicies",
        "default",
        "np",
        policy(json!({"podSelector": {"matchLabels": {"app": "guarded"}}})),
    );
    let kernel = Kernel::with_agent(&world).await;
    std::mem::take(&mut world.cancel).cancel();
    kernel.log.lock().expect("the log").clear();
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    world.config.api_servers = vec![silent.local_addr().expect("an address").to_string()];
    kernel.start_agent(&world);
    // The second round ends long after the guarded pod has asked.
    for (names, running) in [(&["guarded", "first"][..], 1), (&["second"], 2)] {
        for name in names {
            let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"app": name}},
                "spec": one_container()});
            let path = Path::new("/manifests").join(name);
            let text = pod.to_string();
            world
                .host
                .write_file(&path, text.as_bytes(), 0o600)
                .await
                .expect("a file");
        }
        eventually("a static pod", || world.runtime.running().len() >= running).await;
    }
    let pods = nodeagent_server::Runtime::list_pods(world.runtime.as_ref())
        .await
        .expect("pods");
    let held = pods.values().filter(|pod| pod.containers.is_empty());
    assert_eq!(
        held.map(|pod| pod.name.as_str()).collect::<Vec<_>>(),
        ["guarded-n1"]
    );
    assert_eq!(kernel.containers_at_first("insert rule"), Some(0));
    assert_eq!(kernel.containers_at_first("flush table"), None);
    assert_eq!(kernel.containers_at_first("delete table"), None);
}

#[tokio::test]
async fn damaged_policy_scopes_and_servers_are_rebuilt() {
    let mut world = World::new().await;
    world.config.static_pods = Some("/manifests".into());
    world.api.put(
        "networkpolicies",
        "default",
        "np",
        policy(json!({"podSelector": {}})),
    );
    let api: std::net::SocketAddr = world.server.address.parse().expect("an address");
    let slice = json!({"addressType": "IPv4", "endpoints": [{"addresses": [api.ip()]}], "ports": [{"port": api.port()}]});
    world.api.put("endpointslices", "default", "kubernetes", slice);
    disable(&world, "dns");
    let kernel = Kernel::with_agent(&world).await;
    let host = Arc::clone(&world.host);
    for name in ["disabled-parts.json", "policy-scopes.json", "api-servers.json"] {
        let path = world.config.data_dir.join(name);
        let read = || futures::FutureExt::now_or_never(host.read_file(&path))?.ok();
        eventually(name, || read().is_some()).await;
        let whole = read().expect("a file");
        for damage in sample(&Damage::ALL, 2) {
            std::mem::take(&mut world.cancel).cancel();
            match damage.apply(&whole, Some(&b"[]".to_vec())) {
                Some(bytes) => host.write_file(&path, &bytes, 0o600).await.expect("written"),
                None => host.remove_tree(&path).await.expect("removed"),
            }
            kernel.start_agent(&world);
            eventually(&format!("{name} after {damage:?}"), || {
                read().as_ref() == Some(&whole)
            })
            .await;
        }
    }
}

#[tokio::test]
async fn a_policy_with_unreadable_peers_allows_nothing() {
    let world = World::new().await;
    let rule = json!({"from": "no list", "ports": [{"port": 4321}]});
    world.api.put(
        "networkpolicies",
        "default",
        "np",
        policy(json!({"ingress": [rule]})),
    );
    let kernel = Kernel::with_agent(&world).await;
    world.pod(one_container());
    world.phase("Running").await;
    assert_eq!(kernel.containers_at_first(ISOLATES), Some(0));
    assert_eq!(kernel.containers_at_first("4321"), None);
}

#[tokio::test]
async fn a_rewritten_list_of_servers_neither_removes_nor_exposes_the_configured_ones() {
    let world = World::new().await;
    Kernel::with_agent(&world).await;
    let stranger = tokio::net::TcpListener::bind("127.0.0.1:0")
        .await
        .expect("a port");
    let slice = json!({"addressType": "IPv4", "endpoints": [{"addresses": ["127.0.0.1"]}],
        "ports": [{"port": stranger.local_addr().expect("an address").port()}]});
    tokio::spawn(async move { while stranger.accept().await.is_ok() {} });
    world.api.put("endpointslices", "default", "kubernetes", slice);
    let saved = world.config.data_dir.join("api-servers.json");
    eventually("the new list", || {
        let read = futures::FutureExt::now_or_never(world.host.read_file(&saved));
        read.expect("in memory").is_ok()
    })
    .await;

    let api: std::net::SocketAddr = world.server.address.parse().expect("an address");
    let service = json!({"spec": {"ports": [{"port": 80, "nodePort": api.port()}]}});
    world.api.put("services", "default", "s", service);
    let mut spec = one_container();
    spec["containers"][0]["ports"] = json!([{"containerPort": 80, "hostPort": api.port()}]);
    world.pod(spec);
    world.phase("Running").await;
    event(&world, "Service", "NetworkRulesRefused").await;
    event(&world, "Pod", "NetworkRulesRefused").await;
    node_is(&world, "True").await;
}

#[tokio::test]
async fn a_node_is_not_ready_with_a_harmful_pod_cidr_but_is_with_an_unexpected_one() {
    let world = World::new().await;
    Kernel::with_agent(&world).await;
    for (range, ready) in [("10.96.0.0/24", "False"), ("10.160.1.0/24", "True")] {
        let mut node = Value::clone(&world.api.get("nodes", "", "n1").expect("a node"));
        node["spec"]["podCIDR"] = json!(range);
        world.api.put("nodes", "", "n1", node);
        node_is(&world, ready).await;
    }
    event(&world, "Node", "PodRouteFailed").await;
}

fn disable(world: &World, list: &str) {
    for name in ["default", "kube-node-lease"] {
        world.api.put("namespaces", "", name, json!({}));
    }
    let namespace = json!({"metadata": {"annotations": {"trireme.io/disabled": list}}});
    world.api.put("namespaces", "", "kube-system", namespace);
}

#[tokio::test]
async fn the_rules_of_each_part_go_and_return_with_the_list() {
    let world = World::new().await;
    world
        .api
        .put("networkpolicies", "default", "np", policy(json!({})));
    let service = json!({"spec": {"clusterIP": "10.96.0.77", "ports": [{"port": 80}]}});
    world.api.put("services", "default", "s", service);
    let kernel = Kernel::with_agent(&world).await;
    world.pod(one_container());
    world.phase("Running").await;
    for off in ["network-policy", "service-proxy", "dns", ""] {
        disable(&world, off);
        kernel
            .table(POLICY_TABLE, off, |rules| {
                rules.contains(ISOLATES) == (off != "network-policy")
            })
            .await;
        let proxies = off != "service-proxy";
        let answers = off != "dns";
        let parts = [
            "10.96.0.77",
            &world.config.service_cidr,
            "dnat to 10.96.0.10",
            &world.config.cluster_cidr,
        ];
        kernel
            .table(PROXY_TABLE, off, |rules| {
                parts.map(|text| rules.contains(text)) == [proxies, proxies, answers, true]
            })
            .await;
    }
}

#[tokio::test]
async fn an_unreadable_list_changes_no_rule_and_a_restart_uses_the_saved_one() {
    let mut world = World::new().await;
    world
        .api
        .put("networkpolicies", "default", "np", policy(json!({})));
    disable(&world, "network-policy");
    let kernel = Kernel::with_agent(&world).await;
    disable(&world, "?");
    event(&world, "Node", "InvalidConfiguration").await;
    std::mem::take(&mut world.cancel).cancel();
    kernel.start_agent(&world);
    world.pod(one_container());
    world.phase("Running").await;
    assert_eq!(kernel.containers_at_first(ISOLATES), None);
}
