//! Neither Services nor pods get at what belongs to the node itself.

use super::packets::send;
use super::{World, slice};
use nodeagent_core::{
    DNS_LISTEN_PORT, DnsRedirect, Family, ProxySettings, Reservations, Ruleset, control_plane_bypass,
    dns_rules,
};
use serde_json::json;

const NODE: usize = 0;
const CLIENT: usize = 1;
const POD: usize = 2;
const API: &str = "10.200.77.11:8080";

/// CVE-2020-8554.
#[test]
fn a_service_neither_redirects_nor_blocks_the_port_of_an_api_server() {
    let mut world = World::new();
    world.serve(NODE, "api");
    world.serve(POD, "tenant");
    world.wait_for(CLIENT, API);
    world.wait_for(NODE, "10.244.1.2:8080");
    let reserved = Reservations {
        address: "10.200.77.11".parse().ok(),
        servers: [API.parse().expect("a server")].into(),
        ..Reservations::default()
    };
    let service = json!({"metadata": {}, "spec": {"externalIPs": ["10.200.77.11"],
        "ports": [{"port": 8080}, {"port": 80, "nodePort": 8080}]}});
    let expect = |target: &str, page: Option<&str>| {
        for from in [NODE, CLIENT] {
            assert_eq!(world.get(from, target).as_deref(), page, "{target} from {from}");
        }
    };
    for (endpoints, for_service) in [(&["10.244.1.2"][..], Some("tenant")), (&[], None)] {
        // Without reservations, these are the rules of an agent that didn't know the servers.
        let mut rules = Ruleset::new(ProxySettings::default());
        rules.set_service("ns/web", serde_json::from_value(service.clone()).ok());
        rules.set_slice("ns/web-1", None, Some(slice(endpoints)));
        world.apply(&rules.full());
        expect(API, for_service);
        world.apply(&control_plane_bypass(&reserved, Family::V4).expect("rules"));
        expect(API, Some("api"));

        rules.set_reservations(&reserved);
        world.apply(&rules.full());
        expect(API, Some("api"));
        expect("10.200.77.11:80", for_service);
    }
}

/// CVE-2020-8558.
#[test]
fn a_pod_does_not_reach_the_loopback_addresses_of_its_node() {
    let world = World::new();
    for index in [NODE, POD] {
        let set = || std::fs::write("/proc/sys/net/ipv4/conf/all/route_localnet", "1");
        world.inside(index, set).expect("a setting");
    }
    world.ip(POD, "address flush dev lo");
    let pod = (POD, "10.244.1.2");
    let loopback = (NODE, "127.0.0.1");
    // The sockets stay open, so that no later check gets their ports, and with them their connection.
    let client = world.socket(pod, 0);
    let server = world.socket(loopback, 0);
    send(&client, &server, true);
    world.apply(&Ruleset::new(ProxySettings::default()).full());
    world.check(pod, loopback, false);
    world.check((NODE, "10.244.1.1"), loopback, true);
    // A host port at 127.0.0.1 needs the pod's replies.
    let client = world.socket(loopback, 0);
    let server = world.socket(pod, 0);
    send(&client, &server, true);
    send(&server, &client, true);
}

#[test]
fn neither_a_host_port_nor_the_machines_name_server_takes_cluster_dns() {
    check_cluster_dns(DnsRedirect::Stateless, 53);
    check_cluster_dns(DnsRedirect::Nat, DNS_LISTEN_PORT);
}

/// `filtered` is the port that the machine's firewall sees.
fn check_cluster_dns(dns_redirect: DnsRedirect, filtered: u16) {
    let world = World::new();
    world.ip(NODE, "address add 10.96.0.10/32 dev lo");
    let dns = world.socket((NODE, "10.96.0.10"), DNS_LISTEN_PORT);
    let _name_server = world.socket((NODE, "0.0.0.0"), 53);
    world.apply(&format!(
        "table ip firewall {{\nchain input {{\ntype filter hook input priority 0; policy drop;\n\
         ct state established accept\nudp dport {filtered} accept\n}}\n}}\n"
    ));
    for family in [Family::V4, Family::V6] {
        let served_locally = ["10.96.0.10", "fd00:96::a"]
            .map(|text| text.parse().expect("an address"))
            .into();
        let settings = ProxySettings {
            family,
            served_locally,
            dns_redirect,
            ..ProxySettings::default()
        };
        let early = dns_rules(&settings);
        for rules in [&early, &Ruleset::new(settings).full(), &early] {
            world.apply(rules);
        }
    }
    // These rules do what those of the plugin portmap do.
    for hook in ["prerouting", "output"] {
        world.apply(&format!(
            "table ip host_ports {{\nchain {hook} {{\ntype nat hook {hook} priority -100;\n\
             fib daddr type local udp dport 53 dnat to 10.244.1.2\n}}\n}}\n"
        ));
    }
    for from in [(POD, "10.244.1.2"), (NODE, "10.244.1.1")] {
        let client = world.socket(from, 0);
        client.connect("10.96.0.10:53").expect("a route");
        client.send(b"query").expect("sent");
        dns.set_read_timeout(Some(std::time::Duration::from_secs(20)))
            .expect("a timeout");
        dns.recv(&mut [0; 8]).expect("the query");
        send(&dns, &client, true);
    }
}
