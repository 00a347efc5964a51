//! What is reserved, as seen from a server's machine.

use super::{Basis, Claims, Frontend, FrontendOwners, Owner, Reservations};
use ipnet::IpNet;
use nodeagent_pod_core::PortMapping;

fn net(text: &str) -> IpNet {
    text.parse().expect("a range")
}

/// 10.0.0.2 is another server, 10.0.0.3 a worker, 10.0.0.100 the virtual IP and 10.7.0.1 an external store.
fn reserved() -> Reservations {
    let server = |text: &str| text.parse().expect("a server");
    Reservations {
        address: "10.0.0.1".parse().ok(),
        pods: vec![net("10.244.0.0/16")],
        services: vec![net("10.96.0.0/16")],
        servers: ["10.0.0.1:6443", "10.0.0.100:6443", "10.7.0.1:4001"]
            .map(server)
            .into(),
        published_servers: ["10.0.0.2:6443", "10.96.0.1:443", "10.244.2.7:6443"]
            .map(server)
            .into(),
        nodes: Some([[10, 0, 0, 3].into(), [10, 96, 0, 5].into()].into()),
        listeners: [22].into(),
        unreserved: Vec::new(),
    }
}

fn frontend(address: &str, protocol: &str, port: i32) -> Frontend {
    Frontend::new(address.parse().ok(), Some(protocol), port).expect("a port")
}

#[test]
fn no_service_gets_a_port_of_the_cluster_itself() {
    for (address, protocol, port, owner) in [
        ("10.0.0.1", "TCP", 6443, Some(Owner::ControlPlane)),
        ("10.0.0.2", "TCP", 2380, Some(Owner::ControlPlane)),
        ("10.0.0.100", "TCP", 6443, Some(Owner::ControlPlane)),
        ("10.7.0.1", "TCP", 4001, Some(Owner::ControlPlane)),
        ("", "TCP", 2379, Some(Owner::ControlPlane)),
        ("10.0.0.3", "TCP", 10250, Some(Owner::Agent)),
        ("10.0.0.3", "TCP", 22, Some(Owner::Ssh)),
        ("10.0.0.2", "UDP", 8472, Some(Owner::Tunnel)),
        ("", "UDP", 51871, Some(Owner::Tunnel)),
        ("127.0.0.53", "UDP", 53, Some(Owner::Special(net("127.0.0.0/8")))),
        ("10.0.0.1", "TCP", 443, None),
        ("10.0.0.1", "UDP", 6443, None),
        ("10.0.0.3", "TCP", 6443, None),
        ("192.0.2.1", "TCP", 22, None),
        ("192.0.2.1", "TCP", 10250, None),
        ("", "TCP", 4001, None),
    ] {
        let frontend = frontend(address, protocol, port);
        for basis in [Basis::Allocated, Basis::Assigned, Basis::External] {
            assert_eq!(reserved().frontend_owner(frontend, basis), owner, "{frontend}");
        }
    }
}

#[test]
fn only_cluster_ips_lie_in_the_clusters_ranges_and_no_node_or_published_server_cuts_them_off() {
    for (address, port, owner) in [
        ("10.96.0.10", 53, Owner::Services),
        ("10.96.0.1", 443, Owner::Services),
        ("10.96.0.5", 10250, Owner::Services),
        ("10.244.1.2", 80, Owner::Pods),
    ] {
        let claim = |basis| reserved().frontend_owner(frontend(address, "TCP", port), basis);
        assert_eq!(
            (claim(Basis::Allocated), claim(Basis::External)),
            (None, Some(owner))
        );
    }
}

#[test]
fn any_external_address_may_be_a_node_while_the_nodes_are_unknown() {
    let owner = Reservations::default().frontend_owner(frontend("192.0.2.1", "TCP", 10250), Basis::External);
    assert_eq!(owner, Some(Owner::Agent));
}

#[test]
fn a_host_port_is_refused_only_where_the_machine_needs_it() {
    let is_refused = |reserved: &Reservations, address: &str, host_port| {
        let protocol = "TCP".to_owned();
        let host_ip = address.to_owned();
        reserved
            .host_port_owner(&PortMapping {
                protocol,
                container_port: 80,
                host_port,
                host_ip,
            })
            .is_some()
    };
    for address in [
        "",
        "0.0.0.0",
        "127.0.0.1",
        "10.0.0.1",
        "::ffff:10.0.0.1",
        "10.0.0.100",
    ] {
        assert!(is_refused(&reserved(), address, 6443), "{address}");
        assert!(!is_refused(&reserved(), address, 5000), "{address}");
    }
    let mut worker = Reservations::default();
    for (port, is_needed) in [(22, true), (2379, true), (6443, true), (80, false)] {
        assert!(!is_refused(&worker, "", port.into()));
        worker.note_listener(port);
        assert_eq!(is_refused(&worker, "", port.into()), is_needed);
    }
}

#[test]
fn within_the_clusters_range_a_pod_cidr_yields_only_to_a_network_of_the_clusters_machines() {
    let is_refused = |range, subnet| reserved().range_owner(net(range), &[net(subnet)]).is_some();
    assert!(!is_refused("10.244.2.0/24", "10.0.0.1/8"));
    assert!(!is_refused("10.244.2.0/24", "10.244.2.0/32"));
    assert!(is_refused("10.244.3.0/24", "10.244.2.1/23"));
    assert!(is_refused("fd00:1::/80", "fd00:1::1/64"));
}

#[test]
fn only_the_operators_load_balancer_serves_the_shared_address_of_the_api() {
    for (service, basis, address, port, is_granted) in [
        ("kube-system/api", Basis::Assigned, "10.0.0.100", 6443, true),
        ("default/api", Basis::Assigned, "10.0.0.100", 6443, true),
        ("tenant/api", Basis::Assigned, "10.0.0.100", 6443, false),
        ("default/api", Basis::External, "10.0.0.100", 6443, false),
        ("default/api", Basis::Requested, "10.0.0.100", 6443, false),
        ("default/api", Basis::Assigned, "10.0.0.100", 2379, false),
        ("default/api", Basis::Assigned, "10.0.0.1", 6443, false),
        ("default/api", Basis::Assigned, "10.0.0.2", 6443, false),
        ("default/api", Basis::Assigned, "10.0.0.3", 6443, false),
    ] {
        let mut reserved = reserved();
        reserved
            .servers
            .insert(format!("{address}:{port}").parse().expect("a server"));
        let mut owners = FrontendOwners::default();
        owners.reserve(reserved);
        let claims = Claims {
            created_at: None,
            frontends: vec![(frontend(address, "TCP", port), basis)],
        };
        owners.claim(&service.into(), claims);
        assert_eq!(
            owners.refusals(service).is_empty(),
            is_granted,
            "{service} {basis:?} {address}:{port}"
        );
    }
}

#[test]
fn the_operator_gives_a_port_away_at_one_address_or_at_all() {
    let reserved = Reservations {
        unreserved: ["10.0.0.100:6443", "0.0.0.0:22"]
            .map(|text| text.parse().expect("an address"))
            .into(),
        ..reserved()
    };
    for (address, port, is_free) in [
        ("10.0.0.100", 6443, true),
        ("10.0.0.3", 22, true),
        ("", 22, true),
        ("10.0.0.100", 2379, false),
        ("10.0.0.2", 6443, false),
        ("", 6443, false),
    ] {
        let owner = reserved.frontend_owner(frontend(address, "TCP", port), Basis::External);
        assert_eq!(owner.is_none(), is_free, "{address}:{port}");
    }
}
