//! The difference between the machine's devices and the plan.
//!
//! Hardware addresses in the overlay are derived from the nodes' addresses, so they needn't be
//! learned or announced.

use super::links::Links;
use super::{Carrier, OVERLAY, OVERLAY_ID, POD_BRIDGE, PodRoutes, RouteOrigin, TUNNEL};
use crate::owners::OVERLAY_PORT;
use crate::pod_port::{Attachment, PodPort};
use ipnet::IpNet;
use netlink::{
    Address, Change, KERNEL_PROTOCOL, Link, LinkKind, LinkSetting, Mac, Neighbour, NeighbourTable, Route,
    Verb,
};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The metric of the route that the kernel adds for the subnet of an IPv6 address.
const SUBNET_METRIC_V6: u32 = 256;
/// The protocol of the routes that CNI plugins add: `RTPROT_BOOT`.
const PLUGIN_PROTOCOL: u8 = 3;

/// Returns the changes that update the overlay and WireGuard devices. The WireGuard device must already exist
/// if the plan needs it.
pub fn device_changes(origin: &RouteOrigin, plan: &PodRoutes, links: &Links) -> Vec<Change> {
    let mut changes = Vec::new();
    let own = hardware_address(origin.address);
    let mut overlay = links.get(OVERLAY);
    // A device with another MAC address was created for an IP address that the machine no longer has.
    if overlay.is_some_and(|link| plan.peers.is_some() || link.mac != Some(own)) {
        changes.push(Change::DeleteLink(OVERLAY.to_owned()));
        overlay = None;
    }
    // Give the tunnel device the first address of each of the node's pod CIDRs.
    // The node uses them as source addresses, so that replies return through the tunnel.
    let addresses = plan.own_ranges().into_iter().map(|range| range.network().into());
    let addresses: Vec<IpNet> = addresses.collect();
    if plan.uses_overlay() {
        if overlay.is_none() {
            let kind = LinkKind::Vxlan {
                mac: own,
                id: OVERLAY_ID,
                port: OVERLAY_PORT,
                local: origin.address,
            };
            changes.push(Change::AddLink(OVERLAY.to_owned(), kind));
        }
        let mtu = origin.mtu(Carrier::Overlay);
        changes.extend(configure(OVERLAY, overlay, Some(mtu), &addresses));
    }
    match (&plan.peers, links.get(TUNNEL)) {
        (Some(_), tunnel) => {
            let mtu = origin.mtu(Carrier::WireGuard);
            changes.extend(configure(TUNNEL, tunnel, Some(mtu), &addresses));
        }
        (None, Some(_)) => changes.push(Change::DeleteLink(TUNNEL.to_owned())),
        (None, None) => {}
    }
    changes
}

/// Returns the changes that give the node its addresses in `ranges`, and reconnect running pods.
/// Ports that no longer exist are skipped.
pub fn port_repairs(ranges: &[IpNet], ports: &[PodPort], links: &Links) -> Vec<Change> {
    let mut changes = Vec::new();
    let bridge = links.get(POD_BRIDGE);
    if bridge.is_none() {
        changes.push(Change::AddLink(POD_BRIDGE.to_owned(), LinkKind::Bridge));
    }
    let gateways: Vec<IpNet> = ranges.iter().filter_map(gateway).collect();
    changes.extend(configure(POD_BRIDGE, bridge, None, &gateways));
    // Restore the route to each pod subnet. The kernel creates it only when the bridge's address is added.
    changes.extend(
        gateways
            .iter()
            .map(|gateway| Change::Route(Verb::Replace, subnet_route(POD_BRIDGE, *gateway))),
    );
    for port in ports {
        let Some(link) = links.get(port.name()) else {
            continue;
        };
        if let Attachment::Routed { addresses } = &port.attachment {
            changes.extend(routed_port(link, addresses));
        }
    }
    changes
}

/// Returns the first usable address of a subnet, which the CNI plugin `host-local` makes the pods' gateway.
fn gateway(subnet: &IpNet) -> Option<IpNet> {
    let first = subnet
        .trunc()
        .hosts()
        .find(|address| *address != subnet.network())?;
    IpNet::new(first, subnet.prefix_len()).ok()
}

/// Restores what the CNI plugin `ptp` has set on the node: the gateways on the port, and routes to the pod.
fn routed_port(link: &Link, addresses: &[IpNet]) -> Vec<Change> {
    let single = |address: IpNet| IpNet::from(address.addr());
    let gateways: Vec<IpNet> = addresses.iter().filter_map(gateway).map(single).collect();
    let mut changes = configure(&link.name, Some(link), None, &gateways);
    for address in addresses {
        let route = Route {
            device: Some(link.name.clone()),
            ..Route::new(single(*address), PLUGIN_PROTOCOL)
        };
        changes.push(Change::Route(Verb::Replace, route));
    }
    changes
}

/// Returns the route that the kernel adds when `device` gets `address`.
pub(super) fn subnet_route(device: &str, address: IpNet) -> Route {
    Route {
        device: Some(device.to_owned()),
        source: Some(address.addr()).filter(IpAddr::is_ipv4),
        metric: address.addr().is_ipv6().then_some(SUBNET_METRIC_V6),
        ..Route::new(address.trunc(), KERNEL_PROTOCOL)
    }
}

fn configure(name: &str, link: Option<&Link>, mtu: Option<u32>, addresses: &[IpNet]) -> Vec<Change> {
    let mut changes = Vec::new();
    if let Some(mtu) = mtu.filter(|mtu| link.is_none_or(|link| link.mtu != *mtu)) {
        changes.push(Change::SetLink(name.to_owned(), LinkSetting::Mtu(mtu)));
    }
    if !link.is_some_and(|link| link.is_up) {
        changes.push(Change::SetLink(name.to_owned(), LinkSetting::Up));
    }
    let present: Vec<IpNet> = link.iter().flat_map(|link| link.subnets()).collect();
    for address in addresses.iter().filter(|address| !present.contains(address)) {
        let address = Address {
            skips_dad: address.addr().is_ipv6(),
            ..Address::from(*address)
        };
        changes.push(Change::Address(Verb::Replace, name.to_owned(), address));
    }
    let stale = present.iter().filter(|address| !addresses.contains(address));
    changes
        .extend(stale.map(|address| Change::Address(Verb::Delete, name.to_owned(), Address::from(*address))));
    changes
}

/// Compares the overlay's neighbour and forwarding tables with the plan.
pub fn neighbour_changes(plan: &PodRoutes, present: &[Neighbour]) -> Vec<Change> {
    let mut wanted = BTreeSet::new();
    for route in plan.others.values().filter(|route| route.uses_overlay()) {
        let machine = route.node_address;
        let mac = hardware_address(route.node_address);
        let entry = |table, address: IpAddr| Neighbour { table, address, mac };
        wanted.insert(entry(NeighbourTable::Forwarding, machine.into()));
        wanted.insert(entry(NeighbourTable::Resolution, machine.into()));
        if route.range_v6.is_some() {
            wanted.insert(entry(NeighbourTable::Resolution, gateway_v6(machine).into()));
        }
    }
    let present: BTreeSet<Neighbour> = present.iter().copied().collect();
    let stale = present.difference(&wanted).map(|entry| (Verb::Delete, *entry));
    let missing = wanted.difference(&present).map(|entry| (Verb::Replace, *entry));
    stale
        .chain(missing)
        .map(|(verb, entry)| Change::Neighbour(verb, OVERLAY.to_owned(), entry))
        .collect()
}

/// Derives a node's link-local gateway address in the overlay.
/// No device needs to have this address, because it only serves to look up the node's MAC address.
pub(super) fn gateway_v6(address: Ipv4Addr) -> Ipv6Addr {
    Ipv6Addr::from_bits((0xfe80 << 112) | u128::from(address.to_bits()))
}

/// Derives a unique, locally administered MAC address from an IPv4 address.
fn hardware_address(address: Ipv4Addr) -> Mac {
    let [a, b, c, d] = address.octets();
    Mac([0x02, 0x74, a, b, c, d])
}

#[cfg(test)]
mod tests {
    use super::super::links::tests::{link, links};
    use super::super::tests::{node, origin, texts};
    use super::super::{PodRoutes, plan};
    use super::{PodPort, device_changes, neighbour_changes, port_repairs};
    use netlink::NeighbourTable::{Forwarding, Resolution};
    use netlink::{Mac, Neighbour};

    fn far_node() -> PodRoutes {
        let nodes = [
            node("a", "10.244.1.0/24", "10.0.0.1"),
            node("c", "10.244.3.0/24", "10.9.0.3"),
        ];
        plan(&nodes, &origin(Some("a")))
    }

    #[test]
    fn the_overlay_follows_the_machines_address_and_mtu() {
        let mut overlay = link("trireme-pods", 1450, &["10.244.1.0/32", "fe80::74/64"]);
        overlay.mac = Some(Mac([2, 0x74, 10, 0, 0, 1]));
        let links = links([overlay]);
        let mut origin = origin(Some("a"));
        assert!(device_changes(&origin, &far_node(), &links).is_empty());
        origin.uplink.mtu = 1400;
        assert_eq!(
            texts(&device_changes(&origin, &far_node(), &links)),
            ["link set trireme-pods mtu 1350"]
        );
        origin.address = "10.0.0.9".parse().expect("an address");
        let changes = texts(&device_changes(&origin, &far_node(), &links));
        assert_eq!(changes[0], "link del trireme-pods");
        assert!(changes[1].contains("local 10.0.0.9"), "{changes:?}");
    }

    #[test]
    fn neighbours_that_left_the_cluster_are_forgotten() {
        let present = [(Resolution, 3_u8), (Resolution, 4), (Forwarding, 4)].map(|(table, host)| Neighbour {
            table,
            address: [10, 9, 0, host].into(),
            mac: Mac([2, 0x74, 10, 9, 0, host]),
        });
        assert_eq!(
            texts(&neighbour_changes(&far_node(), &present)),
            [
                "neighbour del 10.9.0.4 dev trireme-pods lladdr 02:74:0a:09:00:04",
                "fdb del 02:74:0a:09:00:04 dev trireme-pods dst 10.9.0.4",
                "fdb replace 02:74:0a:09:00:03 dev trireme-pods dst 10.9.0.3",
            ]
        );
    }

    #[test]
    fn the_node_has_its_pod_addresses_and_reconnects_the_pods_that_exist() {
        let nets = |texts: [&str; 2]| texts.map(|text| text.parse().expect("a subnet")).to_vec();
        let ranges = nets(["10.244.1.0/24", "fd00:244::/64"]);
        let ports = [PodPort::routed("veth2", nets(["10.244.1.7/24", "fd00:244::7/64"])).expect("a port")];
        assert_eq!(port_repairs(&ranges, &ports, &links([])).len(), 6);
        for is_up in [true, false] {
            let mut port = link("veth2", 1500, &[]);
            port.is_up = is_up;
            let changes = texts(&port_repairs(&ranges, &ports, &links([port])));
            let sets_up = changes.iter().any(|change| change == "link set veth2 up");
            assert_eq!(sets_up, !is_up, "{changes:?}");
        }
        let bridge = link("cni0", 1500, &["10.244.1.1/24", "fd00:244::1/64"]);
        let routed = link("veth2", 1500, &["10.244.1.1/32"]);
        assert_eq!(
            texts(&port_repairs(&ranges, &ports, &links([routed, bridge]))),
            [
                "route replace 10.244.1.0/24 dev cni0 src 10.244.1.1 proto 2",
                "route replace fd00:244::/64 dev cni0 metric 256 proto 2",
                "address replace fd00:244::1/128 nodad dev veth2",
                "route replace 10.244.1.7/32 dev veth2 proto 3",
                "route replace fd00:244::7/128 dev veth2 proto 3",
            ]
        );
    }
}
