//! Routes to pods with the real kernel: machines in two subnets with a router between them that
//! knows no pods.
//!
//! Needs root, iproute2, nftables, curl and busybox-static, and wireguard-tools with wireguard-go or the
//! kernel's module; says so when something is missing.

// These tests use real processes and packets, and so the real clock.
#![allow(clippy::disallowed_methods)]

use crate::node::wait::eventually;
use kubeclient::{ClientConfig, Credentials};
use nodeagent_core::KEY_ANNOTATION;
use nodeagent_server::{PodRoutesConfig, keep_pod_routes};
use rustix::net::{self, AddressFamily, RecvFlags, SocketType};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use serde_json::{Value, json};
use std::os::fd::AsFd as _;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use support::Env;
use test_api::{Api, Faults, Server};
use tokio_util::sync::CancellationToken;

/// Set for the process that keeps the routes of one machine.
const INSIDE: &str = "TRIREME_TEST_MACHINE_ADDRESS";
const DIR: &str = "TRIREME_TEST_DIR";
/// The name of the ConfigMap with the keys of API servers, and of its Role and RoleBinding.
const KEYS: &str = "trireme-wireguard";
/// What each pod serves.
const PAGE: &str = "a-page-in-plain-text";
/// Name, address, and the range of its pods where it is a node. `c` is behind the router.
const MACHINES: [(&str, &str, Option<&str>); 4] = [
    ("a", "10.1.0.1", Some("10.244.1")),
    ("b", "10.1.0.2", Some("10.244.2")),
    ("c", "10.2.0.3", Some("10.244.3")),
    ("server", "10.1.0.9", None),
];

struct World {
    tag: String,
    processes: Vec<Child>,
    dir: tempfile::TempDir,
}

impl World {
    fn new(tag: &str) -> Self {
        let world = Self {
            tag: format!("{}{tag}", std::process::id()),
            processes: Vec::new(),
            dir: tempfile::tempdir().expect("a directory"),
        };
        let router = world.namespace("router");
        run(&format!("ip netns add {router}"));
        run(&format!("ip -n {router} link set lo up"));
        for subnet in 1..=2 {
            run(&format!("ip -n {router} link add br{subnet} type bridge"));
            run(&format!(
                "ip -n {router} addr add 10.{subnet}.0.254/24 dev br{subnet}"
            ));
            run(&format!("ip -n {router} link set br{subnet} up"));
        }
        set(&router, "net.ipv4.ip_forward=1");
        for (name, address, pods) in MACHINES {
            let machine = world.namespace(name);
            let subnet = &address[..4];
            run(&format!("ip netns add {machine}"));
            run(&format!("ip -n {machine} link set lo up"));
            run(&format!(
                "ip -n {router} link add name {name} type veth peer name eth0 netns {machine}"
            ));
            run(&format!(
                "ip -n {router} link set dev {name} master br{} up",
                &subnet[3..]
            ));
            run(&format!("ip -n {machine} addr add {address}/24 dev eth0"));
            run(&format!("ip -n {machine} link set eth0 up"));
            run(&format!("ip -n {machine} route add default via {subnet}.0.254"));
            // Use strict reverse path filtering, as hardened machines do.
            set(&machine, "net.ipv4.conf.all.rp_filter=1");
            if let Some(pods) = pods {
                // An address on the loopback device stands in for a pod.
                run(&format!("ip -n {machine} addr add {pods}.5/32 dev lo"));
            }
        }
        world
    }

    fn namespace(&self, name: &str) -> String {
        format!("pr{}-{name}", self.tag)
    }

    fn start(&mut self, machine: &str, program: &str, arguments: &[&str], address: &str) {
        let child = Command::new("nsenter")
            .arg(format!("--net=/run/netns/{}", self.namespace(machine)))
            // wireguard-go names its socket after the device alone.
            .args([
                "unshare",
                "--mount",
                "sh",
                "-c",
                r#"mount -t tmpfs none /run && exec "$@""#,
                "sh",
            ])
            .arg(program)
            .args(arguments)
            .env(INSIDE, address)
            .env(DIR, self.dir.path())
            .stdin(Stdio::null())
            .spawn()
            .expect("nsenter is installed");
        self.processes.push(child);
    }

    /// The output of a command on a machine; `None` if it fails.
    fn ask(&self, machine: &str, command: &str) -> Option<String> {
        let mut nsenter = Command::new("nsenter");
        let nsenter = nsenter.arg(format!("--net=/run/netns/{}", self.namespace(machine)));
        let output = nsenter
            .args(command.split(' '))
            .output()
            .expect("nsenter is installed");
        output
            .status
            .success()
            .then(|| String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Starts the routes and a web server on each machine.
    fn start_all(&mut self) {
        let program = std::env::current_exe().expect("this test");
        let program = program.to_str().expect("a path in UTF-8");
        let test = std::thread::current().name().expect("the test's name").to_owned();
        let dir = self.dir.path().to_str().expect("a path in UTF-8").to_owned();
        // Several packets long, so that a wrong MTU shows.
        std::fs::write(format!("{dir}/index.html"), PAGE.repeat(500)).expect("a page");
        for (name, address, _) in MACHINES {
            self.start(name, program, &["--exact", &test, "--nocapture"], address);
            self.start(
                name,
                "busybox",
                &["httpd", "-f", "-p", "8080", "-h", &dir],
                address,
            );
        }
    }

    /// Waits until a command succeeds on a machine, and prints `expected`.
    fn until(&self, machine: &str, command: &str, expected: &str) {
        let deadline = Instant::now() + Duration::from_secs(25);
        while !self
            .ask(machine, command)
            .is_some_and(|output| output.contains(expected))
        {
            assert!(Instant::now() < deadline, "{machine}: {command}: no {expected}");
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    fn all_reach_all_pods(&self) {
        for (from, _, _) in MACHINES {
            for pods in MACHINES.iter().filter_map(|(_, _, pods)| *pods) {
                self.until(from, &format!("curl -s --max-time 2 http://{pods}.5:8080/"), PAGE);
            }
        }
    }

    /// Whether the router sees the page while `work` runs.
    fn is_page_captured(&self, work: impl FnOnce()) -> bool {
        let router =
            std::fs::File::open(format!("/run/netns/{}", self.namespace("router"))).expect("a namespace");
        let open = || {
            move_into_link_name_space(router.as_fd(), Some(LinkNameSpaceType::Network)).expect("entered");
            let socket =
                net::socket(AddressFamily::PACKET, SocketType::RAW, Some(net::eth::ALL)).expect("a socket");
            net::sockopt::set_socket_recv_buffer_size_force(&socket, 64 << 20).expect("room");
            socket
        };
        let socket = std::thread::scope(|scope| scope.spawn(open).join().expect("no panic"));
        work();
        let mut frame = vec![0; 1 << 16];
        std::iter::from_fn(|| {
            let (length, _) = net::recv(&socket, &mut frame[..], RecvFlags::DONTWAIT).ok()?;
            Some(String::from_utf8_lossy(&frame[..length]).contains(PAGE))
        })
        .any(|is_plain| is_plain)
    }
}

impl Drop for World {
    fn drop(&mut self) {
        for process in &mut self.processes {
            let _ = process.kill();
            let _ = process.wait();
        }
        for name in MACHINES.map(|(name, _, _)| name).into_iter().chain(["router"]) {
            // This also ends wireguard-go.
            let _ = Command::new("ip")
                .args(["-n", &self.namespace(name), "link", "del", "trireme-wg"])
                .output();
            let _ = Command::new("ip")
                .args(["netns", "del", &self.namespace(name)])
                .status();
        }
    }
}

fn run(command: &str) {
    let mut words = command.split(' ');
    let program = words.next().expect("a command");
    let output = Command::new(program).args(words).output();
    let output = output.unwrap_or_else(|error| panic!("{command}: {error}"));
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command}: {said}");
}

fn set(namespace: &str, setting: &str) {
    run(&format!(
        "nsenter --net=/run/netns/{namespace} sysctl -qw {setting}"
    ));
}

/// Keeps the routes of one machine until it is killed.
/// Each machine has an API of its own, so they exchange their keys through files.
async fn keep(address: &str, encrypts_pods: bool) {
    let env = Env::production();
    let api = Api::with_events(&env);
    let server = Server::start(&api, &env, Faults::NONE).await;
    let node = |name: &str, address: &str, range: &str, key: &str| {
        let node = json!({"apiVersion": "v1", "kind": "Node", "spec": {"podCIDR": range},
            "metadata": {"name": name, "creationTimestamp": "2026-01-01T00:00:00Z", "annotations": {KEY_ANNOTATION: key}},
            "status": {"addresses": [{"type": "InternalIP", "address": address}]}});
        api.put("nodes", "", name, node);
    };
    // Sorted before the others, which must get their routes all the same.
    node("0-bad", "10.1.0.77", "nonsense", "");
    for (name, address, pods) in MACHINES {
        if let Some(pods) = pods {
            node(name, address, &format!("{pods}.0/24"), "");
        }
    }
    // These ranges cover the machines of each subnet, and the pod of `b`.
    node("x", "10.1.0.200", "10.1.0.0/25", "");
    node("y", "10.1.0.201", "10.2.0.0/24", "");
    node("z", "10.1.0.202", "10.244.2.0/25", "");
    // This API applies patches only to objects that exist.
    for kind in ["roles", "rolebindings"] {
        api.put(kind, "kube-system", KEYS, json!({}));
    }
    api.put("configmaps", "kube-system", KEYS, json!({}));
    tokio::spawn(keep_with(
        server.address.clone(),
        address.to_owned(),
        encrypts_pods,
    ));
    if encrypts_pods {
        let dir = std::path::PathBuf::from(std::env::var(DIR).expect("a directory"));
        let own = || {
            api.get("configmaps", "kube-system", KEYS)?["data"][address]
                .as_str()
                .map(str::to_owned)
        };
        eventually("the key to be published", || own().is_some()).await;
        std::os::unix::fs::symlink(own().expect("a key"), dir.join(address)).expect("a new link");
        for (name, address, pods) in MACHINES {
            eventually(name, || dir.join(address).is_symlink()).await;
            let key = std::fs::read_link(dir.join(address)).expect("a key");
            let key = key.to_str().expect("base64");
            if let Some(pods) = pods {
                node(name, address, &format!("{pods}.0/24"), key);
                continue;
            }
            let mut keys = Value::clone(&api.get("configmaps", "kube-system", KEYS).expect("a ConfigMap"));
            keys["data"][address] = key.into();
            api.put("configmaps", "kube-system", KEYS, keys);
            let slice = json!({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
                "metadata": {"name": "kubernetes", "namespace": "default"}, "endpoints": [{"addresses": [address]}]});
            api.put("endpointslices", "default", "kubernetes", slice);
        }
    }
    std::future::pending().await
}

async fn keep_with(server: String, address: String, encrypts_pods: bool) {
    let env = Env::production();
    let client = ClientConfig {
        servers: vec![server],
        ca_pem: None,
        credentials: Credentials::Anonymous,
        user_agent: "test".to_owned(),
    };
    let client = kubeclient::client(&env, &client).expect("a client");
    let config = PodRoutesConfig {
        address: address.parse().expect("an address"),
        pod_ranges: vec!["10.244.0.0/16".parse().expect("a range")],
        service_cidr: "10.96.0.0/16".parse().expect("a range"),
        stores: vec!["10.2.0.3:2379".to_owned()],
        encrypts_pods,
        peers_file: None,
    };
    keep_pod_routes(client, env, config, CancellationToken::new()).await;
}

#[tokio::test]
async fn routes_that_cut_off_the_cluster_are_removed_without_an_api_server() {
    if let Ok(address) = std::env::var(INSIDE) {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        return keep_with(
            silent.local_addr().expect("an address").to_string(),
            address,
            false,
        )
        .await;
    }
    let mut world = World::new("l");
    for (machine, range) in [
        ("a", "10.244.2.0/24"),
        ("a", "10.1.0.0/25"),
        ("b", "10.1.0.0/24"),
        ("server", "10.2.0.0/24"),
    ] {
        let command = format!("ip route replace {range} via 10.1.0.200 proto 177");
        world.ask(machine, &command).expect("a route");
    }
    world.start_all();
    for (from, to) in [("a", "10.1.0.2"), ("server", "10.2.0.3")] {
        world.until(from, &format!("curl -s --max-time 1 http://{to}:8080/"), PAGE);
    }
    world.until("b", "ip route show proto kernel", "10.1.0.0/24");
    world.until("a", "ip route show proto 177", "10.244.2.0/24");
}

#[tokio::test]
async fn pods_are_reached_from_every_machine_and_unknown_ones_from_none() {
    if let Ok(address) = std::env::var(INSIDE) {
        return keep(&address, false).await;
    }
    let mut world = World::new("p");
    let foreign = "10.244.2.0/24 via 10.1.0.254";
    world
        .ask("a", &format!("ip route add {foreign}"))
        .expect("a route");
    world.start_all();
    assert!(world.is_page_captured(|| world.all_reach_all_pods()));
    for (from, _, _) in MACHINES {
        assert_eq!(
            world.ask(from, "ip route get 10.244.77.7"),
            None,
            "{from} sends it on"
        );
    }

    world.until("a", "ip route show", foreign);

    // Each repair comes sooner than the periodic check, which `until` wouldn't wait for.
    for (machine, damage) in [
        ("a", "ip route flush proto 177"),
        ("b", "ip link del trireme-pods"),
        ("c", "ip link set trireme-pods down"),
        ("server", "ip link set eth0 mtu 1400"),
        ("server", "nft flush ruleset"),
    ] {
        world.ask(machine, damage).expect(damage);
    }
    world.until("server", "ip link show trireme-pods", "mtu 1350");
    world.until("server", "nft list ruleset", "10.96.0.0/16");
    world.ask("server", "ip link set eth0 mtu 1500").expect("an MTU");
    world.all_reach_all_pods();
}

#[tokio::test]
async fn with_wireguard_no_text_of_a_pod_is_on_the_wire() {
    if let Ok(address) = std::env::var(INSIDE) {
        return keep(&address, true).await;
    }
    let mut world = World::new("w");
    world.start_all();
    assert!(!world.is_page_captured(|| {
        world.all_reach_all_pods();
        // From a pod to the ports of other machines.
        for machine in ["10.1.0.2", "10.2.0.3", "10.1.0.9"] {
            let curl = format!("curl -s --max-time 2 --interface 10.244.1.5 http://{machine}:8080/");
            world.until("a", &curl, PAGE);
        }
    }));
    world.until("a", "ip link show trireme-wg", "mtu 1440");
    assert!(world.is_page_captured(|| world.until("a", "curl -s http://10.1.0.2:8080/", PAGE)));
}
