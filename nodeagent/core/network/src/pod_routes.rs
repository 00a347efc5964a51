//! Plans a machine's routes to the pods of every node: directly over a shared link, through a VXLAN overlay,
//! or through WireGuard.
//!
//! - An unreachable node is skipped and reported with a reason. It never affects the routes to other nodes.
//! - Nothing is negotiated: a node's identity in the overlay is derived from its address alone.
//!   So a machine that isn't a node, such as an API server, can take part too.

mod devices;
mod leftovers;
mod links;
mod overlay_peers;
mod table;
mod wireguard;

pub use devices::{device_changes, neighbour_changes, port_repairs};
pub use leftovers::{harmful_routes_removal, held};
pub use links::{Links, Uplink};
pub use overlay_peers::{OVERLAY_ANNOTATION, OverlayPeers};
pub use table::{ROUTE_PROTOCOL, RouteChanges, TUNNEL_TABLE, route_changes, unreachable_ranges};
pub use wireguard::{Peer, TunnelState, encrypt};

use crate::owners::{Held, Machine, NodeOwners, PublicKey, Reservations};
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use k8s_openapi::api::core::v1::Node;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

/// The device that has the node's own address in its pod range, also while there is no pod.
/// It is a bridge without ports, because pods are routed.
pub const POD_BRIDGE: &str = "cni0";
/// The overlay's VXLAN device.
pub const OVERLAY: &str = "trireme-pods";
/// The WireGuard device.
pub const TUNNEL: &str = "trireme-wg";
/// The overlay's VXLAN network identifier.
pub const OVERLAY_ID: u32 = 177;

/// The machine that the routes are for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RouteOrigin {
    /// The name of the machine's Node. `None` if the machine isn't a node.
    pub node_name: Option<String>,
    pub address: Ipv4Addr,
    pub uplink: Uplink,
    pub reserved: Reservations,
    pub held: Held,
}

/// How packets are transported to another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Carrier {
    /// Direct routing over a link that both machines share.
    Link,
    Overlay,
    WireGuard,
}

/// The route to one node's pods.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodRoute {
    pub node: String,
    pub node_address: Ipv4Addr,
    pub carrier: Carrier,
    /// Whether both machines are in one subnet.
    pub is_on_link: bool,
    /// The node's IPv6 pod CIDR. It is always reached through a tunnel, so that nodes need no IPv6 addresses.
    pub range_v6: Option<Ipv6Net>,
}

impl PodRoute {
    pub fn uses_overlay(&self) -> bool {
        match self.carrier {
            Carrier::Link => self.range_v6.is_some(),
            Carrier::Overlay => true,
            Carrier::WireGuard => false,
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PodRoutes {
    /// This node's IPv4 pod CIDR.
    pub own: Option<Ipv4Net>,
    pub own_v6: Option<Ipv6Net>,
    /// What this machine's Node asks for.
    pub overlay_peers: OverlayPeers,
    /// The routes to other nodes, by their pod CIDR.
    pub others: BTreeMap<Ipv4Net, PodRoute>,
    /// Nodes whose pods can't be reached, with the reason.
    pub unreachable: BTreeMap<String, String>,
    /// Nodes that report the address of another Node, with that Node. Their pods are routed all the same,
    /// because the other Node may be left over from a machine that had the address before.
    pub shared_addresses: BTreeMap<String, String>,
    /// The addresses of all Nodes.
    pub machines: BTreeSet<IpAddr>,
    /// The WireGuard peers. `None` if the cluster doesn't encrypt pod traffic.
    pub peers: Option<BTreeMap<PublicKey, Peer>>,
}

impl PodRoutes {
    pub fn uses_overlay(&self) -> bool {
        self.others.values().any(PodRoute::uses_overlay)
    }

    /// Returns a message for each Node that doesn't get all that it claims.
    pub fn problems(&self) -> BTreeMap<String, String> {
        let shared = self.shared_addresses.iter().map(|(node, owner)| {
            (
                node.clone(),
                format!("Node {node} reports the address of node {owner}; delete the wrong Node"),
            )
        });
        let unreachable = self.unreachable.iter().map(|(node, reason)| {
            (
                node.clone(),
                format!("Pods of node {node} can't be reached: {reason}"),
            )
        });
        shared.chain(unreachable).collect()
    }

    /// Returns this node's pod CIDRs.
    pub fn own_ranges(&self) -> Vec<IpNet> {
        let four = self.own.map(IpNet::V4);
        let six = self.own_v6.map(IpNet::V6);
        four.into_iter().chain(six).collect()
    }

    /// Returns the MTU for pod interfaces. The VXLAN overhead isn't subtracted, so that directly routed
    /// traffic can use the link's full MTU. Pods learn the overlay's smaller MTU through path MTU discovery.
    pub fn pod_mtu(&self, origin: &RouteOrigin) -> u32 {
        let carrier = match self.peers {
            Some(_) => Carrier::WireGuard,
            None => Carrier::Link,
        };
        origin.mtu(carrier)
    }
}

impl RouteOrigin {
    /// Returns the link's MTU minus the carrier's encapsulation overhead.
    pub fn mtu(&self, carrier: Carrier) -> u32 {
        let headers = match carrier {
            Carrier::Link => 0,
            Carrier::Overlay => 50,
            Carrier::WireGuard => 60,
        };
        // With IPv6, keep the MTU at 1280 or more, even if the encapsulated packets must then be fragmented.
        // The kernel disables IPv6 on a device with a smaller MTU.
        let has_v6 = self.reserved.pods.iter().any(|range| range.addr().is_ipv6());
        let least = if has_v6 { 1280 } else { 576 };
        self.uplink.mtu.saturating_sub(headers).max(least)
    }
}

pub fn plan(nodes: &[Arc<Node>], origin: &RouteOrigin) -> PodRoutes {
    let machine = Machine {
        node_name: origin.node_name.as_deref(),
        address: origin.address,
        subnets: &origin.uplink.subnets,
        reserved: &origin.reserved,
        held: &origin.held,
    };
    let owners = NodeOwners::new(nodes, &machine);
    let refused = owners.refused.iter();
    let mut plan = PodRoutes {
        unreachable: refused
            .map(|(node, why)| ((*node).to_owned(), why.to_string()))
            .collect(),
        machines: owners.addresses.keys().copied().collect(),
        ..PodRoutes::default()
    };
    let requests = nodes
        .iter()
        .filter_map(|node| Some((node.metadata.name.as_deref()?, OverlayPeers::from_node(node)?)));
    let requests: BTreeMap<&str, OverlayPeers> = requests.collect();
    let own = owners.granted.iter().find(|claim| claim.is_here);
    plan.overlay_peers = own
        .and_then(|own| requests.get(own.name))
        .cloned()
        .unwrap_or_default();
    for claim in &owners.granted {
        let Some(node_address) = claim.address else {
            continue;
        };
        // This is the agent's own Node, or that of the agent on an API server's machine.
        if claim.is_here {
            if plan.own.is_none() {
                (plan.own, plan.own_v6) = (Some(claim.range), claim.range_v6);
            }
            continue;
        }
        let node = claim.name.to_owned();
        let address = IpAddr::V4(node_address);
        if let Some(owner) = owners.addresses.get(&address).filter(|owner| **owner != node) {
            plan.shared_addresses.insert(node.clone(), (*owner).to_owned());
        }
        let is_on_link = machine.subnets.iter().any(|link| link.contains(&address));
        // A machine without pods gains nothing by the overlay, because replies to it don't take that way.
        let is_asked = own.is_some()
            && requests
                .get(claim.name)
                .is_some_and(|peers| peers.has(origin.address));
        let route = PodRoute {
            node,
            node_address,
            carrier: if is_on_link && !is_asked && !plan.overlay_peers.has(node_address) {
                Carrier::Link
            } else {
                Carrier::Overlay
            },
            is_on_link,
            range_v6: claim.range_v6,
        };
        plan.others.insert(claim.range, route);
    }
    plan
}

#[cfg(test)]
mod tests {
    use super::{Carrier, Held, Links, Reservations, RouteOrigin, TunnelState, Uplink, held, plan};
    use k8s_openapi::api::core::v1::Node;
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use netlink::{Change, Route, RouteKind};
    use serde_json::json;
    use std::sync::Arc;

    pub(super) fn node(name: &str, range: &str, address: &str) -> Arc<Node> {
        let node = json!({"metadata": {"name": name}, "spec": {"podCIDR": range},
            "status": {"addresses": [{"type": "InternalIP", "address": address}]}});
        Arc::new(serde_json::from_value(node).expect("a node"))
    }

    /// One of our routes, as the kernel lists it. A route on `lo` is an `unreachable` one.
    pub(super) fn route(range: &str, gateway: &str, device: &str) -> Route {
        Route {
            kind: if device == "lo" {
                RouteKind::UNREACHABLE
            } else {
                RouteKind::UNICAST
            },
            gateway: gateway.parse().ok(),
            device: Some(device.to_owned()),
            ..Route::new(range.parse().expect("a range"), 177)
        }
    }

    pub(super) fn texts(changes: &[Change]) -> Vec<String> {
        changes.iter().map(Change::to_string).collect()
    }

    /// Makes each Node older than the next.
    pub(super) fn by_age<const N: usize>(mut nodes: [Arc<Node>; N]) -> [Arc<Node>; N] {
        for (second, node) in (0..).zip(&mut nodes) {
            Arc::make_mut(node).metadata.creation_timestamp =
                jiff::Timestamp::from_second(second).ok().map(Time);
        }
        nodes
    }

    pub(super) fn origin(name: Option<&str>) -> RouteOrigin {
        RouteOrigin {
            node_name: name.map(str::to_owned),
            address: "10.0.0.1".parse().expect("an address"),
            uplink: Uplink {
                subnets: vec!["10.0.0.1/24".parse().expect("a link")],
                ..Uplink::default()
            },
            reserved: Reservations {
                address: "10.0.0.1".parse().ok(),
                pods: vec!["10.244.0.0/16".parse().expect("a range")],
                services: vec!["10.96.0.0/16".parse().expect("a range")],
                servers: ["10.7.0.1:2379".parse().expect("a server")].into(),
                ..Reservations::default()
            },
            held: Held::default(),
        }
    }

    #[test]
    fn a_node_on_the_link_is_reached_directly_and_another_through_the_overlay() {
        let nodes = [
            node("a", "10.244.1.0/24", "10.0.0.1"),
            node("b", "10.244.2.0/24", "10.0.0.2"),
            node("c", "10.244.3.0/24", "10.9.0.3"),
        ];
        let plan = plan(&nodes, &origin(Some("a")));
        assert_eq!(plan.own, "10.244.1.0/24".parse().ok());
        let overlay: Vec<(&str, Carrier)> = plan
            .others
            .values()
            .map(|r| (r.node.as_str(), r.carrier))
            .collect();
        assert_eq!(overlay, [("b", Carrier::Link), ("c", Carrier::Overlay)]);
        assert!(plan.uses_overlay());
    }

    #[test]
    fn two_nodes_use_the_overlay_if_one_of_them_asks_for_it() {
        for (value, expected) in [
            ("10.0.0.2", true),
            ("10.0.0.7,10.0.0.1,10.0.0.2", true),
            ("always", true),
            ("10.0.0.7", false),
            ("?", false),
        ] {
            let mut nodes = [
                node("a", "10.244.1.0/24", "10.0.0.1"),
                node("b", "10.244.2.0/24", "10.0.0.2"),
            ];
            Arc::make_mut(&mut nodes[0]).metadata.annotations =
                Some([(super::OVERLAY_ANNOTATION.to_owned(), value.to_owned())].into());
            let node_b = RouteOrigin {
                address: [10, 0, 0, 2].into(),
                uplink: Uplink {
                    subnets: vec!["10.0.0.2/24".parse().expect("a link")],
                    ..Uplink::default()
                },
                ..origin(Some("b"))
            };
            for origin in [origin(Some("a")), origin(None), node_b] {
                assert_eq!(plan(&nodes, &origin).uses_overlay(), expected, "{value}");
            }
        }
    }

    #[test]
    fn nodes_that_cannot_be_reached_cost_no_other_its_route() {
        let nodes = [
            node("a", "10.244.1.0/24", "10.0.0.1"),
            node("bad", "nonsense", "10.0.0.7"),
            node("greedy", "10.244.1.0/24", "10.0.0.8"),
            node("local", "10.244.9.0/24", "127.0.0.1"),
            node("good", "10.244.2.0/24", "10.0.0.2"),
            node("twin", "10.244.2.0/24", "10.0.0.3"),
        ];
        let plan = plan(&nodes, &origin(Some("a")));
        let reached: Vec<&str> = plan.others.values().map(|r| r.node.as_str()).collect();
        assert_eq!(reached, ["good"]);
        let left: Vec<&str> = plan.unreachable.keys().map(String::as_str).collect();
        assert_eq!(left, ["bad", "greedy", "local", "twin"]);
    }

    #[test]
    fn ipv6_goes_through_the_overlay_even_on_a_common_link() {
        let both = |name: &str, number: u8, address: &str| {
            let ranges = [
                format!("10.244.{number}.0/24"),
                format!("fd00:244:0:{number}::/64"),
            ];
            let mut node = node(name, &ranges[0], address).as_ref().clone();
            node.spec.as_mut().expect("a spec").pod_cidrs = Some(ranges.to_vec());
            Arc::new(node)
        };
        let nodes = [both("a", 1, "10.0.0.1"), both("b", 2, "10.0.0.2")];
        let plan = plan(&nodes, &origin(Some("a")));
        assert_eq!(plan.own_v6, "fd00:244:0:1::/64".parse().ok());
        let route = plan.others.values().next().expect("a route");
        assert_eq!(
            (route.carrier, route.range_v6),
            (Carrier::Link, "fd00:244:0:2::/64".parse().ok())
        );
        assert!(plan.uses_overlay());
    }

    #[test]
    fn a_machine_without_a_node_has_routes_to_all_nodes_except_the_agent_beside_it() {
        let nodes = [
            node("here", "10.244.1.0/24", "10.0.0.1"),
            node("b", "10.244.2.0/24", "10.0.0.2"),
        ];
        let plan = plan(&nodes, &origin(None));
        assert_eq!(plan.own, "10.244.1.0/24".parse().ok());
        assert_eq!(plan.others.len(), 1);
        assert!(plan.unreachable.is_empty());
    }

    #[test]
    fn tunnels_leave_room_for_their_headers_but_not_less_than_ipv6_needs() {
        let mut origin = origin(Some("a"));
        let all = |origin: &RouteOrigin| {
            [Carrier::Link, Carrier::Overlay, Carrier::WireGuard].map(|carrier| origin.mtu(carrier))
        };
        assert_eq!(all(&origin), [1500, 1450, 1440]);
        origin.uplink.mtu = 1280;
        assert_eq!(all(&origin), [1280, 1230, 1220]);
        origin
            .reserved
            .pods
            .push("fd00:244::/48".parse().expect("a range"));
        assert_eq!(all(&origin), [1280; 3]);
    }

    /// With 10.160, the machine hasn't been told the cluster's range.
    #[test]
    fn a_harmful_pod_cidr_is_refused_on_every_machine_including_its_own() {
        for pods in ["10.244", "10.160"] {
            let ranges_of_b = ["2.0/24", "2.128/25", "0.0/20"].map(|end| format!("{pods}.{end}"));
            let others = [
                "10.0.0.128/25",
                "10.7.0.0/24",
                "10.9.0.0/24",
                "10.96.0.0/24",
                "127.0.0.0/24",
                "169.254.169.0/24",
                "0.0.0.0/0",
                "64.0.0.0/3",
            ];
            for range in ranges_of_b.iter().map(String::as_str).chain(others) {
                let nodes = by_age([
                    node("b", &ranges_of_b[0], "10.9.0.2"),
                    node("a", range, "10.0.0.200"),
                ]);
                for name in [None, Some("a"), Some("c")] {
                    let plan = plan(&nodes, &origin(name));
                    assert_eq!(plan.unreachable.keys().collect::<Vec<_>>(), ["a"], "{range}");
                    assert_eq!((plan.own, plan.others.len()), (None, 1), "{range}");
                }
            }
        }
    }

    #[test]
    fn pod_cidrs_outside_the_configured_range_pass_only_if_the_oldest_node_has_one() {
        let inside = || node("inside", "10.244.2.0/24", "10.0.0.2");
        let outside = || node("outside", "10.160.3.0/24", "10.0.0.3");
        let refused = |nodes| {
            plan(&by_age(nodes), &origin(None))
                .unreachable
                .into_values()
                .collect::<Vec<_>>()
        };
        assert_eq!(
            refused([inside(), outside()]),
            ["its podCIDR 10.160.3.0/24 is outside the cluster's pod range"]
        );
        assert!(refused([outside(), inside()]).is_empty());
        assert!(plan(&[outside()], &origin(Some("outside"))).own.is_some());
    }

    #[test]
    fn the_node_that_has_the_route_keeps_it_against_an_older_one() {
        for (owned, range, address) in [
            ("10.244.2.0/24", "10.244.2.0/24", "10.0.0.3"),
            ("10.244.2.0/24", "10.244.2.0/25", "10.0.0.3"),
            ("10.244.2.0/24", "10.244.3.0/24", "10.244.2.7"),
            ("10.160.2.0/24", "10.160.3.0/24", "10.160.2.7"),
        ] {
            let nodes = by_age([node("old", range, address), node("owner", owned, "10.0.0.2")]);
            let mut origin = origin(None);
            let route = route(owned, "10.0.0.2", "eth0");
            origin.held = held(&[route], &TunnelState::default(), &Links::default());
            assert_eq!(
                plan(&nodes, &origin).unreachable.into_keys().collect::<Vec<_>>(),
                ["old"]
            );
        }
    }

    #[test]
    fn an_address_among_the_pods_of_another_node_is_refused_after_a_boot_too() {
        let nodes = by_age([
            node("old", "10.244.3.0/24", "10.244.2.7"),
            node("b", "10.244.2.0/24", "10.0.0.2"),
        ]);
        let refused = plan(&nodes, &origin(None)).unreachable.into_values();
        assert_eq!(
            refused.into_iter().collect::<Vec<_>>(),
            ["its address 10.244.2.7 conflicts with node b"]
        );
    }
}
