//! The service proxy with the real kernel: a "node" namespace with two "pods",
//! real TCP through it.
//!
//! Needs root, iproute2, nftables and busybox-static; says so when something is missing.

// These tests use real processes and packets, and so the real clock.
#![allow(clippy::disallowed_methods)]

mod churn;
mod odd_objects;
mod packets;
mod reserved;

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use nodeagent_core::{Family, PROXY_TABLE, ProxySettings, Ruleset, RulesetChange};
use nodeagent_server::{Nft, RulesetSink as _};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use serde_json::{Value, json};
use std::io::Write as _;
use std::os::fd::AsFd as _;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// Namespaces of this test, removed when it ends.
struct World {
    ports: Ports,
    names: Vec<String>,
    servers: Vec<(Child, tempfile::TempDir)>,
}

/// How the pods are connected to their node.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ports {
    /// As by the CNI plugin `ptp`, on a kernel that doesn't filter bridged packets.
    Routed,
    /// As by the CNI plugin `bridge`.
    Bridged,
}

impl World {
    fn new() -> Self {
        Self::with(Ports::Routed)
    }

    /// `node` routes between a LAN side (`client`) and the pods `p1` and `p2`.
    fn with(ports: Ports) -> Self {
        static WORLDS: AtomicUsize = AtomicUsize::new(0);
        let tag = format!(
            "{}-{}",
            std::process::id(),
            WORLDS.fetch_add(1, Ordering::Relaxed)
        );
        let name = |part: &str| format!("sp{tag}-{part}");
        let world = Self {
            ports,
            names: ["node", "client", "p1", "p2"].map(name).to_vec(),
            servers: Vec::new(),
        };
        for namespace in &world.names {
            run(&format!("ip netns add {namespace}"));
            // A link can't ask for IPv6 neighbours until its own address is known to be unique, a second or
            // two after it is up.
            run(&format!(
                "nsenter --net=/run/netns/{namespace} sysctl -qw net.ipv6.conf.default.accept_dad=0"
            ));
            run(&format!("ip -n {namespace} link set lo up"));
        }
        let [node, client, p1, p2] = [0, 1, 2, 3].map(|i| world.names[i].clone());
        run(&format!(
            "ip -n {node} link add br0 address 02:00:00:00:00:01 type bridge"
        ));
        run(&format!("ip -n {node} addr add 10.244.1.1/24 dev br0"));
        run(&format!("ip -n {node} addr add fd00:244::1/64 dev br0 nodad"));
        run(&format!("ip -n {node} link set br0 up"));
        for (index, pod) in [&p1, &p2].into_iter().enumerate() {
            run(&format!(
                "ip -n {node} link add veth{index} up type veth peer name eth0 address 02:00:00:00:00:1{index} netns {pod}"
            ));
            run(&format!("ip -n {pod} link set eth0 up"));
            if ports == Ports::Bridged {
                run(&format!("ip -n {node} link set veth{index} master br0"));
                // A pod that is a client of its own Service comes back through its own port.
                run(&format!(
                    "ip -n {node} link set veth{index} type bridge_slave hairpin on"
                ));
            }
            for (prefix, length) in [("10.244.1.", 24), ("fd00:244::", 64)] {
                let (own, gateway) = (format!("{prefix}{}", index + 2), format!("{prefix}1"));
                if ports == Ports::Bridged {
                    run(&format!("ip -n {pod} addr add {own}/{length} dev eth0 nodad"));
                } else {
                    run(&format!("ip -n {pod} addr add {own} dev eth0 nodad"));
                    run(&format!("ip -n {pod} route add {gateway} dev eth0"));
                    run(&format!("ip -n {node} addr add {gateway} dev veth{index} nodad"));
                    run(&format!("ip -n {node} route add {own} dev veth{index}"));
                }
                run(&format!("ip -n {pod} route add default via {gateway}"));
            }
        }
        run(&format!(
            "ip -n {node} link add lan type veth peer name eth0 netns {client}"
        ));
        run(&format!("ip -n {node} addr add 10.200.77.11/24 dev lan"));
        run(&format!("ip -n {node} link set lan up"));
        run(&format!("ip -n {client} addr add 10.200.77.99/24 dev eth0"));
        run(&format!("ip -n {client} link set eth0 up"));
        // A node has a default route; without one, a service address is unreachable before any rule sees it.
        run(&format!("ip -n {node} route add default via 10.200.77.99"));
        let filters = u8::from(ports == Ports::Bridged);
        run(&format!(
            "nsenter --net=/run/netns/{node} sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1 \
             net.bridge.bridge-nf-call-iptables={filters} net.bridge.bridge-nf-call-ip6tables={filters}"
        ));
        for index in 0..world.names.len() {
            world.wait_for_addresses(index);
        }
        world
    }

    /// Runs `ip` in one of the namespaces.
    pub(crate) fn ip(&self, index: usize, words: &str) {
        run(&format!("ip -n {} {words}", self.names[index]));
        self.wait_for_addresses(index);
    }

    /// Waits until each IPv6 address of a namespace has its local route. The kernel adds that in the background,
    /// also with `nodad`. Until then, the address can be bound, but packets to it are lost.
    fn wait_for_addresses(&self, index: usize) {
        let list = |words: &str| run(&format!("ip -n {} -6 -oneline {words}", self.names[index]));
        // No test sends to the link-local addresses that the kernel has chosen.
        let addresses = list("address show nodad");
        let wanted: Vec<_> = addresses
            .lines()
            .map(|line| {
                let words: Vec<_> = line.split([' ', '/']).filter(|word| !word.is_empty()).collect();
                format!("local {} dev {} ", words[3], words[1])
            })
            .collect();
        let deadline = Instant::now() + Duration::from_secs(20);
        loop {
            let routes = list("route show table local");
            if wanted.iter().all(|route| routes.contains(route)) {
                return;
            }
            assert!(
                Instant::now() < deadline,
                "not all of {wanted:?} are in\n{routes}"
            );
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    fn serve(&mut self, pod: usize, response: &str) {
        let dir = tempfile::tempdir().expect("a directory");
        std::fs::write(dir.path().join("index.html"), response).expect("a page");
        let child = Command::new("nsenter")
            .arg(format!("--net=/run/netns/{}", self.names[pod]))
            .args(["busybox", "httpd", "-f", "-p", "8080", "-h"])
            .arg(dir.path())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .spawn()
            .expect("busybox-static and nsenter are installed");
        self.servers.push((child, dir));
    }

    fn apply(&self, transaction: &str) {
        let mut child = Command::new("nsenter")
            .arg(format!("--net=/run/netns/{}", self.names[0]))
            .args(["nft", "-f", "-"])
            .stdin(Stdio::piped())
            .spawn()
            .expect("nftables is installed");
        child
            .stdin
            .take()
            .expect("piped")
            .write_all(transaction.as_bytes())
            .expect("nft reads");
        assert!(
            child.wait().expect("nft ends").success(),
            "nft rejected:\n{transaction}"
        );
    }

    /// Runs `work` in one of the namespaces.
    fn inside<T: Send>(&self, index: usize, work: impl FnOnce() -> T + Send) -> T {
        let namespace =
            std::fs::File::open(format!("/run/netns/{}", self.names[index])).expect("a namespace");
        let entered = || {
            move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network)).expect("entered");
            work()
        };
        std::thread::scope(|scope| scope.spawn(entered).join().expect("no panic"))
    }

    /// Makes a change as the agent does.
    fn change(&self, change: RulesetChange) {
        let changed = self.on_node(async || Nft::default().change(change).await);
        changed.expect("the kernel takes the change");
    }

    /// Runs `work` in the node's namespace.
    fn on_node<T: Send>(&self, work: impl AsyncFnOnce() -> T + Send) -> T {
        self.inside(0, || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.expect("a runtime").block_on(work())
        })
    }

    /// All that the kernel has of one family, in the order of the words.
    fn rules(&self, family: &str) -> Vec<String> {
        let output = Command::new("nsenter")
            .arg(format!("--net=/run/netns/{}", self.names[0]))
            .args(["nft", "list", "table", family, PROXY_TABLE])
            .output()
            .expect("nftables is installed");
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let words = text.split([',', '{', '}', '\n']).map(str::trim);
        let mut words: Vec<String> = words.filter(|word| !word.is_empty()).map(str::to_owned).collect();
        words.sort();
        words
    }

    /// One connection from a namespace; the body, or `None` when it is refused or times out.
    fn get(&self, from: usize, target: &str) -> Option<String> {
        let output = self.curl(from, target);
        output
            .status
            .success()
            .then(|| String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Whether a connection is refused. For one that times out, curl has another exit code.
    fn is_refused(&self, from: usize, target: &str) -> bool {
        const COULD_NOT_CONNECT: i32 = 7;
        self.curl(from, target).status.code() == Some(COULD_NOT_CONNECT)
    }

    fn curl(&self, from: usize, target: &str) -> std::process::Output {
        Command::new("nsenter")
            .arg(format!("--net=/run/netns/{}", self.names[from]))
            .args(["curl", "-s", "--http0.9", "--max-time", "2"])
            .arg(format!("http://{target}/"))
            .output()
            .expect("curl is installed")
    }

    /// Waits until the servers respond at their own addresses.
    fn wait_for(&self, from: usize, target: &str) {
        let deadline = Instant::now() + Duration::from_secs(20);
        while self.get(from, target).is_none() {
            assert!(Instant::now() < deadline, "no response from {target}");
        }
    }
}

impl Drop for World {
    fn drop(&mut self) {
        for (server, _) in &mut self.servers {
            let _ = server.kill();
            let _ = server.wait();
        }
        for namespace in &self.names {
            let _ = Command::new("ip").args(["netns", "del", namespace]).status();
        }
    }
}

/// Returns the command's output.
fn run(command: &str) -> String {
    let mut words = command.split(' ');
    let program = words.next().expect("a command");
    let output = Command::new(program)
        .args(words)
        .output()
        .unwrap_or_else(|e| panic!("{command}: {e}"));
    assert!(
        output.status.success(),
        "{command}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn service(affinity: &str) -> Arc<Service> {
    let service = json!({"metadata": {"name": "web", "namespace": "ns"}, "spec": {"type": "NodePort",
        "clusterIP": "10.96.0.5", "sessionAffinity": affinity, "ports": [{"port": 80, "nodePort": 30080}]}});
    Arc::new(serde_json::from_value(service).expect("a service"))
}

fn slice(endpoints: &[&str]) -> Arc<EndpointSlice> {
    let endpoints: Vec<Value> = endpoints
        .iter()
        .map(|a| json!({"addresses": [a], "nodeName": "n1", "conditions": {"ready": true}}))
        .collect();
    let slice = json!({"metadata": {"name": "web-1", "namespace": "ns", "labels": {"kubernetes.io/service-name": "web"}},
        "addressType": "IPv4", "ports": [{"name": "", "port": 8080}], "endpoints": endpoints});
    Arc::new(serde_json::from_value(slice).expect("a slice"))
}

#[test]
fn services_carry_real_traffic() {
    check_services(World::new());
}

#[test]
fn services_carry_the_traffic_of_pods_on_a_bridge() {
    check_services(World::with(Ports::Bridged));
}

fn check_services(mut world: World) {
    const NODE: usize = 0;
    const CLIENT: usize = 1;
    const P1: usize = 2;
    world.serve(2, "one");
    world.serve(3, "two");
    world.wait_for(NODE, "10.244.1.2:8080");
    world.wait_for(NODE, "10.244.1.3:8080");
    let both = ["10.244.1.2", "10.244.1.3"];
    let mut rules = Ruleset::new(ProxySettings {
        family: Family::V4,
        node_name: "n1".to_owned(),
        cluster_cidr: "10.244.0.0/16".parse().ok(),
        service_cidr: "10.96.0.0/16".parse().ok(),
        ..ProxySettings::default()
    });
    rules.set_service("ns/web", Some(service("None")));
    rules.set_slice("ns/web-1", None, Some(slice(&both)));
    world.apply(&rules.full());
    world.apply(&rules.full());
    let mut change = |affinity: &str, old: &[&str], new: &[&str]| {
        rules.set_service("ns/web", Some(service(affinity)));
        rules.set_slice("ns/web-1", Some(&slice(old)), Some(slice(new)));
        world.change(rules.change().expect("a change"));
    };

    // Address from a pod (itself among the endpoints: hairpin) and from the node; node port from outside.
    for (from, target) in [
        (P1, "10.96.0.5"),
        (NODE, "10.96.0.5"),
        (CLIENT, "10.200.77.11:30080"),
    ] {
        let responses: Vec<String> = (0..24)
            .map(|_| world.get(from, target).expect("a response"))
            .collect();
        for wanted in ["one", "two"] {
            assert!(
                responses.iter().any(|a| a == wanted),
                "{wanted} never answered {from} at {target}: {responses:?}"
            );
        }
    }

    // Connections to a Service that doesn't exist are refused on the node.
    // Nothing leaves by the default route.
    for from in [P1, NODE] {
        assert!(world.is_refused(from, "10.96.7.7"), "sent on for {from}");
    }

    // One endpoint leaves: nothing reaches it any more.
    change("None", &both, &["10.244.1.3"]);
    assert!((0..12).all(|_| world.get(P1, "10.96.0.5").as_deref() == Some("two")));

    // A client with affinity stays where it was first sent.
    change("ClientIP", &["10.244.1.3"], &both);
    let chosen = world.get(P1, "10.96.0.5").expect("a response");
    assert!((0..12).all(|_| world.get(P1, "10.96.0.5").as_ref() == Some(&chosen)));
    let chosen = world.get(CLIENT, "10.200.77.11:30080").expect("a response");
    assert!((0..12).all(|_| world.get(CLIENT, "10.200.77.11:30080").as_ref() == Some(&chosen)));

    // Without endpoints, connections are refused at once rather than left to time out.
    change("None", &both, &[]);
    assert!(world.is_refused(P1, "10.96.0.5"));
    assert!(world.is_refused(CLIENT, "10.200.77.11:30080"));
}

#[test]
fn an_unreachable_endpoint_is_avoided_only_while_the_lease_lasts() {
    const NODE: usize = 0;
    let mut world = World::new();
    world.serve(2, "one");
    world.serve(3, "two");
    world.wait_for(NODE, "10.244.1.2:8080");
    world.wait_for(NODE, "10.244.1.3:8080");
    let mut rules = Ruleset::new(ProxySettings::default());
    rules.set_slice("ns/web-1", None, Some(slice(&["10.244.1.2", "10.244.1.3"])));
    world.apply(&rules.full());
    let is_from = |name: &str| world.get(NODE, "10.96.0.5").as_deref() == Some(name);
    // A new client with affinity avoids the lost endpoint, and then keeps its own.
    for (affinity, second) in [("ClientIP", "one"), ("None", "two")] {
        rules.set_service("ns/web", Some(service(affinity)));
        for (lost, left) in [("10.244.1.3/32", "one"), ("10.244.1.2/32", second)] {
            rules.set_avoided(&[lost.parse().expect("a range")]);
            world.change(rules.change().expect("a change"));
            world.apply(&rules.detour_renewal().expect("a lease").replace("15s", "1h"));
            assert!((0..8).all(|_| is_from(left)), "{affinity} without {lost}");
        }
    }
    world.apply(&rules.detour_renewal().expect("a lease").replace("15s", "10ms"));
    assert!((0..200).any(|_| is_from("one")));
}

#[test]
fn a_client_with_affinity_stays_while_other_endpoints_come_and_go() {
    const P1: usize = 2;
    let mut world = World::new();
    world.serve(2, "one");
    world.serve(3, "two");
    // Other programs act on packet marks, so session affinity must leave none.
    world.apply(
        "table inet other { chain marks { type filter hook forward priority 0; meta mark != 0 drop; }; }\n",
    );
    for (family, kind, address, target, [one, two]) in [
        (
            Family::V4,
            "IPv4",
            "10.96.0.5",
            "10.96.0.5",
            ["10.244.1.2", "10.244.1.3"],
        ),
        (
            Family::V6,
            "IPv6",
            "fd00:96::5",
            "[fd00:96::5]",
            ["fd00:244::2", "fd00:244::3"],
        ),
    ] {
        for pod in [one, two] {
            let pod = pod.parse().expect("an address");
            world.wait_for(P1, &std::net::SocketAddr::new(pod, 8080).to_string());
        }
        let slice = |endpoints: &[&str]| {
            let mut slice = slice(endpoints).as_ref().clone();
            slice.address_type = kind.to_owned();
            Arc::new(slice)
        };
        let mut rules = Ruleset::new(ProxySettings {
            family,
            node_name: "n1".to_owned(),
            ..ProxySettings::default()
        });
        let mut service = service("ClientIP").as_ref().clone();
        service.spec.as_mut().expect("a spec").cluster_ip = Some(address.to_owned());
        rules.set_service("ns/web", Some(Arc::new(service.clone())));
        let mut known = slice(&[two]);
        rules.set_slice("ns/web-1", None, Some(Arc::clone(&known)));
        world.apply(&rules.full());
        let response = || world.get(P1, target);
        assert_eq!(response().as_deref(), Some("two"));
        // The client moves to another endpoint when its own is removed.
        for (endpoints, wanted) in [(&[one, two][..], "two"), (&[one], "one"), (&[two, one], "one")] {
            let new = slice(endpoints);
            rules.set_slice("ns/web-1", Some(&known), Some(Arc::clone(&new)));
            known = new;
            world.change(rules.change().expect("a change"));
            for _ in 0..12 {
                assert_eq!(response().as_deref(), Some(wanted), "{endpoints:?}");
            }
        }
        // It also stays when the timeout is raised, and when the table is rewritten, as after a
        // restart of the agent.
        let day = serde_json::from_value(json!({"clientIP": {"timeoutSeconds": 86_400}})).ok();
        service.spec.as_mut().expect("a spec").session_affinity_config = day;
        rules.set_service("ns/web", Some(Arc::new(service)));
        world.change(rules.change().expect("a change"));
        assert_eq!(response().as_deref(), Some("one"));
        for _ in 0..12 {
            let mut table = rules.full();
            for map in rules.client_maps() {
                let listing = world.on_node(async || Nft::default().clients(&map).await);
                table.extend(map.restoration(&listing.expect("a map")));
            }
            world.apply(&table);
            assert_eq!(response().as_deref(), Some("one"));
        }
    }
}

#[test]
fn only_clients_in_its_ranges_reach_a_load_balancer_and_their_marks_stay() {
    const CLIENT: usize = 1;
    const P1: usize = 2;
    let mut world = World::new();
    world.serve(3, "two");
    world.wait_for(P1, "10.244.1.3:8080");
    run(&format!(
        "ip -n {} route add 203.0.113.9 via 10.200.77.11",
        world.names[CLIENT]
    ));
    let service = |ranges: &[&str]| {
        let service = json!({"metadata": {"name": "web", "namespace": "ns"},
            "spec": {"type": "LoadBalancer", "clusterIP": "10.96.0.5", "ports": [{"port": 80}],
                "loadBalancerSourceRanges": ranges},
            "status": {"loadBalancer": {"ingress": [{"ip": "203.0.113.9"}]}}});
        serde_json::from_value(service).ok()
    };
    let mut rules = Ruleset::new(ProxySettings {
        family: Family::V4,
        node_name: "n1".to_owned(),
        ..ProxySettings::default()
    });
    rules.set_service("ns/web", service(&["10.200.77.0/24", "192.0.2.7/32"]));
    rules.set_slice("ns/web-1", None, Some(slice(&["10.244.1.3"])));
    world.apply(&rules.full());
    // Another program sets a bit of the connection mark. It needs that bit, and the masquerading must go on.
    world.apply(
        "table ip other {
            chain early { type filter hook prerouting priority mangle; ip daddr 203.0.113.9 ct state new ct mark set 0x1; }
            chain late { type filter hook forward priority 10; ip daddr 10.244.1.3 ct mark != 0x4001 drop; }
        }",
    );
    assert_eq!(world.get(CLIENT, "203.0.113.9").as_deref(), Some("two"));
    rules.set_service("ns/web", service(&["192.0.2.0/24"]));
    world.change(rules.change().expect("a change"));
    assert_eq!(world.get(CLIENT, "203.0.113.9"), None);
}

#[test]
fn a_pod_keeps_its_address_at_a_load_balancer_with_the_local_policy() {
    const NODE: usize = 0;
    const P1: usize = 2;
    const P2: usize = 3;
    let world = World::new();
    let server = world.inside(P2, || {
        std::net::TcpListener::bind("10.244.1.3:8080").expect("a port")
    });
    let service = json!({"metadata": {"name": "web", "namespace": "ns"},
        "spec": {"type": "LoadBalancer", "externalTrafficPolicy": "Local", "ports": [{"port": 80, "nodePort": 30080}]},
        "status": {"loadBalancer": {"ingress": [{"ip": "203.0.113.9"}]}}});
    let mut rules = Ruleset::new(ProxySettings {
        node_name: "n1".to_owned(),
        cluster_cidr: "10.244.0.0/16".parse().ok(),
        ..ProxySettings::default()
    });
    rules.set_service("ns/web", serde_json::from_value(service).ok());
    rules.set_slice("ns/web-1", None, Some(slice(&["10.244.1.3"])));
    world.apply(&rules.full());
    for target in ["203.0.113.9:80", "10.200.77.11:30080"] {
        for (from, source) in [(P1, "10.244.1.2"), (P2, "10.244.1.1"), (NODE, "10.244.1.1")] {
            let _client = world.inside(from, || {
                std::net::TcpStream::connect(target).expect("a connection")
            });
            let (_, seen) = server.accept().expect("a client");
            assert_eq!(seen.ip().to_string(), source, "from {from} to {target}");
        }
    }
}

/// The agent writes small changes itself; `nft` then reads the same as if it had written them.
#[test]
fn changes_without_nft_leave_what_nft_would() {
    let world = World::new();
    for (family, header, service_ip, pods, node_port) in [
        (
            Family::V4,
            "ip",
            "10.96.0.5",
            ["10.244.1.2", "10.244.1.3", "10.244.1.4"],
            30080,
        ),
        (
            Family::V6,
            "ip6",
            "fd00:96::5",
            ["fd00:244::2", "fd00:244::3", "fd00:244::4"],
            30081,
        ),
    ] {
        for (protocol, affinity) in [("TCP", "None"), ("UDP", "None"), ("TCP", "ClientIP")] {
            let mut rules = Ruleset::new(ProxySettings {
                family,
                node_name: "n1".to_owned(),
                ..ProxySettings::default()
            });
            let service = json!({"metadata": {"name": "web", "namespace": "ns"}, "spec": {"type": "NodePort",
                "clusterIP": service_ip, "sessionAffinity": affinity,
                "ports": [{"port": 80, "nodePort": node_port, "protocol": protocol}]}});
            rules.set_service("ns/web", serde_json::from_value(service).ok());
            let slice = |pods: &[&str]| {
                let mut slice = slice(pods).as_ref().clone();
                slice.address_type = if family == Family::V4 { "IPv4" } else { "IPv6" }.to_owned();
                Arc::new(slice)
            };
            let states = [
                slice(&pods[..2]),
                slice(&pods[1..]),
                slice(&[]),
                slice(&pods[..2]),
            ];
            rules.set_slice("ns/web-1", None, Some(Arc::clone(&states[0])));
            world.apply(&rules.full());
            for pair in states.windows(2) {
                rules.set_slice("ns/web-1", Some(&pair[0]), Some(Arc::clone(&pair[1])));
                let change = rules.change().expect("a change");
                assert!(change.messages.is_some(), "{}", change.text);
                world.change(change);
                let written = world.rules(header);
                world.apply(&rules.full());
                assert_eq!(written, world.rules(header), "{protocol} {affinity}");
            }
        }
    }
}
