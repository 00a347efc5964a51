//! Plans a machine's routes to the pods of every node: directly over a shared link, through a VXLAN overlay, or
//! through WireGuard.
//!
//! - An unreachable node is skipped and reported with a reason. It never affects the routes to other nodes.
//! - Nothing is negotiated: a node's identity in the overlay is derived from its address alone. So a machine that
//!   isn't a node, such as an API server, can take part too.

mod devices;
mod links;
mod table;
mod wireguard;

pub use devices::{NeighbourChanges, bridge_repairs, device_changes, neighbour_changes};
pub use links::{Link, Links, Uplink};
pub use table::{ROUTE_PROTOCOL, RouteChanges, TUNNEL_TABLE, route_changes, unreachable_ranges};
pub use wireguard::{KEY_ANNOTATION, Peer, PublicKey, TunnelState, WIREGUARD_PORT, encrypt};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use k8s_openapi::api::core::v1::Node;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

/// The bridge that connects the pods of a node in the built-in network.
pub const POD_BRIDGE: &str = "cni0";
/// The overlay's VXLAN device.
pub const OVERLAY: &str = "trireme-pods";
/// The WireGuard device.
pub const TUNNEL: &str = "trireme-wg";
/// The overlay's VXLAN network identifier.
pub const OVERLAY_ID: u32 = 177;
/// The default VXLAN port of Linux and flannel. IANA's 4789 is often used by the underlying network.
pub const OVERLAY_PORT: u16 = 8472;

/// The machine that the routes are for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RouteOrigin {
    /// The name of the machine's Node. `None` if the machine isn't a node.
    pub node_name: Option<String>,
    pub address: Ipv4Addr,
    pub uplink: Uplink,
    /// The cluster's pod CIDRs, one for each family.
    pub cluster: Vec<IpNet>,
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
    /// The routes to other nodes, by their pod CIDR.
    pub others: BTreeMap<Ipv4Net, PodRoute>,
    /// Nodes whose pods can't be reached, with the reason.
    pub unreachable: BTreeMap<String, String>,
    /// The WireGuard peers. `None` if the cluster doesn't encrypt pod traffic.
    pub peers: Option<BTreeMap<PublicKey, Peer>>,
}

impl PodRoutes {
    pub fn uses_overlay(&self) -> bool {
        self.others.values().any(PodRoute::uses_overlay)
    }

    /// Returns this node's pod CIDRs.
    pub fn own_ranges(&self) -> Vec<IpNet> {
        let (four, six) = (self.own.map(IpNet::V4), self.own_v6.map(IpNet::V6));
        four.into_iter().chain(six).collect()
    }

    /// Returns the MTU for pod interfaces. The VXLAN overhead isn't subtracted, so that directly routed traffic can use
    /// the link's full MTU. Pods learn the overlay's smaller MTU through path MTU discovery.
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
        // With IPv6, keep the MTU at 1280 or more, even if the encapsulated packets must then be fragmented. The kernel
        // disables IPv6 on a device with a smaller MTU.
        let has_v6 = self.cluster.iter().any(|range| range.addr().is_ipv6());
        let least = if has_v6 { 1280 } else { 576 };
        self.uplink.mtu.saturating_sub(headers).max(least)
    }
}

pub fn plan(nodes: &[Arc<Node>], origin: &RouteOrigin) -> PodRoutes {
    let mut plan = PodRoutes::default();
    let subnets = &origin.uplink.subnets;
    let is_here =
        |address: Ipv4Addr| address == origin.address || subnets.iter().any(|link| link.addr() == address);
    for node in nodes {
        let name = node.metadata.name.clone().unwrap_or_default();
        let Some(text) = node.spec.as_ref().and_then(|s| s.pod_cidr.as_deref()) else {
            continue;
        };
        let named = origin.node_name.as_ref() == Some(&name);
        let Ok(range) = text.parse::<Ipv4Net>() else {
            plan.unreachable
                .insert(name, format!("its podCIDR {text:?} is not an IPv4 CIDR"));
            continue;
        };
        let range = range.trunc();
        let both = node.spec.iter().flat_map(|s| s.pod_cidrs.iter().flatten());
        let range_v6 = both.filter_map(|text| text.parse::<Ipv6Net>().ok()).next();
        if named {
            (plan.own, plan.own_v6) = (Some(range), range_v6);
            continue;
        }
        let addresses = node.status.iter().flat_map(|s| s.addresses.iter().flatten());
        let mut internal = addresses.filter(|a| a.type_ == "InternalIP");
        let Some(address) = internal.find_map(|a| a.address.parse::<Ipv4Addr>().ok()) else {
            // The node has just registered and has no address in its status yet.
            continue;
        };
        if is_here(address) {
            // The routes are for an API server that shares this machine with the node, so the node's pods are local.
            if origin.node_name.is_none() {
                (plan.own, plan.own_v6) = (Some(range), range_v6);
            } else {
                let text = format!("it has this node's address {address}");
                plan.unreachable.insert(name, text);
            }
            continue;
        }
        if address.is_loopback() || address.is_unspecified() || address.is_multicast() {
            let text = format!("its address {address} is not routable");
            plan.unreachable.insert(name, text);
            continue;
        }
        if let Some(other) = plan.others.get(&range) {
            let text = format!("its podCIDR {range} is also used by node {}", other.node);
            plan.unreachable.insert(name, text);
            continue;
        }
        let carrier = if subnets.iter().any(|link| link.contains(&address)) {
            Carrier::Link
        } else {
            Carrier::Overlay
        };
        let route = PodRoute {
            node: name,
            node_address: address,
            carrier,
            range_v6,
        };
        plan.others.insert(range, route);
    }
    if let Some(own) = plan.own
        && let Some(other) = plan.others.remove(&own)
    {
        plan.unreachable
            .insert(other.node, format!("its podCIDR {own} is this node's own"));
    }
    plan
}

#[cfg(test)]
mod tests {
    use super::{Carrier, RouteOrigin, Uplink, plan};
    use k8s_openapi::api::core::v1::Node;
    use serde_json::json;
    use std::sync::Arc;

    pub(super) fn node(name: &str, range: &str, address: &str) -> Arc<Node> {
        let node = json!({"metadata": {"name": name}, "spec": {"podCIDR": range},
            "status": {"addresses": [{"type": "InternalIP", "address": address}]}});
        Arc::new(serde_json::from_value(node).expect("a node"))
    }

    pub(super) fn origin(name: Option<&str>) -> RouteOrigin {
        RouteOrigin {
            node_name: name.map(str::to_owned),
            address: "10.0.0.1".parse().expect("an address"),
            uplink: Uplink {
                subnets: vec!["10.0.0.1/24".parse().expect("a link")],
                ..Uplink::default()
            },
            cluster: vec!["10.244.0.0/16".parse().expect("a range")],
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
        origin.cluster.push("fd00:244::/48".parse().expect("a range"));
        assert_eq!(all(&origin), [1280; 3]);
    }
}
