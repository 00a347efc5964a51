//! Real packets through the rules of NetworkPolicies.

use super::{Ports, World};
use nodeagent_core::{Family, LocalPod, PodPort, PolicyInput, exemption_rules, plan_policies};
use nodeagent_server::{Nft, RulesetSink as _};
use serde_json::{Value, json};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Duration;

/// A namespace of the [`World`] and an address in it.
type End = (usize, &'static str);

const P1: End = (2, "10.244.1.2");
const P2: End = (3, "10.244.1.3");
const NODE: End = (0, "10.244.1.1");
const FAMILIES: [[End; 3]; 2] = [
    [P1, P2, NODE],
    [(2, "fd00:244::2"), (3, "fd00:244::3"), (0, "fd00:244::1")],
];

/// The pods `p1` and `p2`, and a policy for `p2`.
pub fn input(mut spec: Value) -> PolicyInput {
    spec["podSelector"] = json!({"matchLabels": {"app": "p2"}});
    let policy = json!({"metadata": {"name": "np", "namespace": "ns"}, "spec": spec});
    let local = [0, 1].map(|index| {
        let ports = [80, 80, 0, 65_535, 65_536].map(|port| json!({"name": "web", "containerPort": port}));
        let pod = json!({"metadata": {"namespace": "ns", "labels": {"app": format!("p{}", index + 1)}},
            "spec": {"containers": [{"name": "c", "ports": ports}]}});
        let subnets = [
            format!("10.244.1.{}/24", index + 2),
            format!("fd00:244::{}/64", index + 2),
        ];
        LocalPod {
            namespace: "ns".to_owned(),
            pod: Some(serde_json::from_value(pod).expect("a pod")),
            addresses: FAMILIES.map(|ends| address(ends[index])).to_vec(),
            port: PodPort::routed(
                &format!("veth{index}"),
                subnets.map(|subnet| subnet.parse().expect("a subnet")).to_vec(),
            ),
        }
    });
    PolicyInput {
        node_name: "n1".to_owned(),
        families: Family::ALL.to_vec(),
        has_built_in_network: true,
        dns: vec![address(NODE)],
        local: local.to_vec(),
        policies: vec![serde_json::from_value(policy).expect("a policy")],
        ..PolicyInput::default()
    }
}

fn deny_all() -> PolicyInput {
    input(json!({"policyTypes": ["Ingress", "Egress"]}))
}

fn address(end: End) -> IpAddr {
    end.1.parse().expect("an address")
}

/// Sends the header of the overlay's packets, which means nothing at other ports.
#[track_caller]
pub(crate) fn send(from: &UdpSocket, to: &UdpSocket, arrives: bool) {
    let mut target = to.local_addr().expect("an address");
    if let SocketAddr::V6(target) = &mut target {
        target.set_scope_id(0);
    }
    from.send_to(&[8, 0, 0, 0, 0, 0, 177, 0], target).expect("sent");
    let patience = Duration::from_millis(if arrives { 20_000 } else { 150 });
    to.set_read_timeout(Some(patience)).expect("a timeout");
    assert_eq!(to.recv(&mut [0; 8]).is_ok(), arrives, "{from:?} to {target}");
}

impl World {
    pub(crate) fn enforce(&self, input: &PolicyInput) {
        let mut input = input.clone();
        if self.ports == Ports::Bridged {
            input.has_built_in_network = false;
            for (index, pod) in input.local.iter_mut().enumerate() {
                pod.port = PodPort::bridged(&format!("veth{index}"), &format!("02:00:00:00:00:1{index}"));
            }
        }
        self.apply(&plan_policies(&input).text);
    }

    pub(crate) fn socket(&self, end: End, port: u16) -> UdpSocket {
        let socket = self
            .inside(end.0, || UdpSocket::bind((end.1, port)))
            .expect("a socket");
        socket.set_broadcast(true).expect("broadcasts");
        socket
    }

    /// Sends the first packet of a new connection.
    #[track_caller]
    pub(crate) fn check(&self, from: End, to: End, arrives: bool) {
        send(&self.socket(from, 0), &self.socket(to, 0), arrives);
    }
}

#[test]
fn a_policy_allows_only_its_peers_and_ports_with_any_network_plugin() {
    for (ports, has_built_in_network) in [
        (Ports::Routed, true),
        (Ports::Routed, false),
        (Ports::Bridged, false),
    ] {
        let world = World::with(ports);
        let rule =
            json!({"from": [{"podSelector": {}}], "ports": [{"protocol": "UDP", "port": 80, "endPort": 81}]});
        world.enforce(&PolicyInput {
            has_built_in_network,
            ..input(json!({"policyTypes": ["Ingress", "Egress"], "ingress": [rule]}))
        });
        for [p1, p2, _] in FAMILIES {
            let client = world.socket(p1, 0);
            let server = world.socket(p2, 81);
            send(&client, &server, true);
            send(&server, &client, true);
            world.check(p1, p2, false);
            world.check(p2, p1, false);
        }
    }
}

#[test]
fn link_local_and_broadcast_addresses_do_not_reach_an_isolated_pod_on_a_bridge() {
    let world = World::with(Ports::Bridged);
    world.ip(P1.0, "addr add fe80::2/64 dev eth0 nodad");
    world.ip(P2.0, "addr add fe80::3/64 dev eth0 nodad");
    let one = (P1.0, "fe80::2%eth0");
    let two = (P2.0, "fe80::3%eth0");
    let paths = [(one, two), (two, one), (P1, (P2.0, "10.244.1.255"))];
    let check = |arrives| paths.map(|(from, to)| world.check(from, to, arrives));
    check(true);
    for families in [vec![Family::V4], Family::ALL.to_vec()] {
        world.enforce(&PolicyInput {
            families,
            ..deny_all()
        });
        check(false);
    }
    world.enforce(&input(json!({"policyTypes": ["Egress"]})));
    world.check(P1, (P2.0, "10.244.1.255"), true);
}

#[test]
fn a_routed_pod_sends_neither_from_a_foreign_nor_from_a_link_local_address() {
    let world = World::new();
    world.ip(P2.0, "addr add 10.244.2.9 dev eth0");
    world.ip(NODE.0, "route add 10.244.2.9 dev veth1");
    world.ip(P2.0, "addr add fe80::3/64 dev eth0 nodad");
    world.ip(NODE.0, "addr add fe80::1/64 dev veth1 nodad");
    let paths = [
        ((P2.0, "10.244.2.9"), P1),
        ((P2.0, "fe80::3%eth0"), (NODE.0, "fe80::1%veth1")),
    ];
    let check = |arrives| paths.map(|(from, to)| world.check(from, to, arrives));
    check(true);
    for families in [vec![Family::V4], Family::ALL.to_vec()] {
        world.enforce(&PolicyInput {
            families,
            ..input(json!({"ingress": [{}]}))
        });
        check(false);
        world.check(P2, P1, true);
    }
}

#[test]
fn an_isolated_pod_answers_probes_and_reaches_dns_only_with_a_rule() {
    let world = World::new();
    world.check(P2, NODE, true);
    world.enforce(&deny_all());
    for [p1, p2, node] in FAMILIES {
        let prober = world.socket(node, 0);
        let server = world.socket(p2, 0);
        send(&prober, &server, true);
        send(&server, &prober, true);
        world.check(p2, node, false);
        world.check(p1, node, true);
    }
    let dns = world.socket(NODE, 53);
    send(&world.socket(P2, 0), &dns, false);
    let to_dns = json!([{"namespaceSelector": {}, "podSelector": {"matchLabels": {"k8s-app": "kube-dns"}}}]);
    let mut allowing = input(json!({"egress": [{"to": to_dns}]}));
    let system = json!({"metadata": {"name": "kube-system", "labels": {}}});
    allowing.namespaces = vec![serde_json::from_value(system).expect("a namespace")];
    world.enforce(&allowing);
    send(&world.socket(P2, 0), &dns, true);
    world.check(P2, NODE, false);
    world.enforce(&input(
        json!({"egress": [{"to": [{"ipBlock": {"cidr": "10.244.1.1/32"}}]}]}),
    ));
    world.check(P2, NODE, true);
}

#[test]
fn a_pod_on_a_bridge_can_neither_send_from_nor_answer_for_the_address_of_another() {
    for [p1, p2, node] in FAMILIES {
        let world = World::with(Ports::Bridged);
        let forged = (p2.0, p1.1);
        world.ip(p1.0, "addr flush dev eth0");
        world.ip(p2.0, &format!("addr add {} dev eth0 nodad", p1.1));
        world.check(forged, node, true);
        world.check(node, forged, true);
        world.enforce(&deny_all());
        world.check(forged, node, false);
        world.ip(node.0, "neigh flush dev br0");
        world.check(node, forged, false);
    }
}

#[test]
fn only_a_bridge_needs_a_pod_to_keep_its_mac_address() {
    for ports in [Ports::Routed, Ports::Bridged] {
        let world = World::with(ports);
        world.ip(P2.0, "link set eth0 address 02:00:00:00:00:77");
        world.check(P2, NODE, true);
        world.enforce(&input(json!({"ingress": [{}]})));
        world.check(P2, NODE, ports == Ports::Routed);
    }
}

#[test]
fn forged_sources_enter_neither_by_the_overlay_nor_by_another_link() {
    let world = World::with(Ports::Routed);
    let outside = (1, P1.1);
    world.ip(outside.0, "addr add 10.244.1.2 dev eth0");
    world.ip(outside.0, "route add 10.244.1.3 via 10.200.77.11");
    for link in ["all", "lan"] {
        let path = format!("/proc/sys/net/ipv4/conf/{link}/rp_filter");
        world.inside(NODE.0, || std::fs::write(path, "0")).expect("set");
    }
    for arrives in [true, false] {
        world.check(outside, P2, arrives);
        for node in [NODE, (1, "10.200.77.99")] {
            world.ip(outside.0, "addr del 10.244.1.2/32 dev eth0");
            send(&world.socket(P1, 0), &world.socket(node, 8472), arrives);
            world.ip(outside.0, "addr add 10.244.1.2 dev eth0");
        }
        world.enforce(&input(json!({"ingress": [{}]})));
    }
}

#[test]
fn an_unknown_address_has_no_network_unless_it_is_exempted() {
    let world = World::with(Ports::Routed);
    let mut input = deny_all();
    let unknown = input.local.pop().expect("a pod");
    world.enforce(&input);
    for arrives in [false, true] {
        for [p1, p2, node] in FAMILIES {
            for (from, to) in [(p1, p2), (p2, p1), (p2, node)] {
                world.check(from, to, arrives);
            }
        }
        world.apply(&exemption_rules(&unknown.addresses));
    }
}

#[test]
fn a_reused_address_inherits_no_connections() {
    for [p1, p2, _] in FAMILIES {
        let world = World::new();
        world.enforce(&input(json!({"ingress": [{}]})));
        let flows = [(p1, p2), (p2, p1)].map(|(from, to)| (world.socket(from, 0), world.socket(to, 0)));
        let check = |arrives| {
            for (client, server) in &flows {
                send(client, server, arrives);
                send(server, client, arrives);
            }
        };
        check(true);
        world.enforce(&deny_all());
        check(true);
        // The second call finds nothing, which is no error.
        for _ in 0..2 {
            let ended = world.on_node(async || Nft::default().end_flows_of(address(p2)).await);
            ended.expect("the flows are deleted");
        }
        check(false);
    }
}

#[test]
fn a_policy_does_not_isolate_a_machine_whose_address_a_pods_status_claims() {
    let world = World::new();
    let mut input = deny_all();
    let server = (1, "10.200.77.99");
    let node = (0, "10.200.77.11");
    let mut pod = json!(input.local[1].pod);
    pod["spec"]["nodeName"] = json!("n1");
    pod["status"] = json!({"podIP": server.1, "podIPs": [{"ip": server.1}]});
    input.local[1].pod = serde_json::from_value(pod).expect("a pod");
    input.pods.extend(input.local[1].pod.clone());
    world.enforce(&input);
    world.check(server, node, true);
    world.check(node, server, true);
    world.check(P2, NODE, false);
}
