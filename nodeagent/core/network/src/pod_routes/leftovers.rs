//! Reads what earlier passes and earlier processes have left in the kernel.

use super::devices::subnet_route;
use super::links::Links;
use super::table::{Route, Table, Target};
use super::{OVERLAY, POD_BRIDGE, RouteOrigin, TUNNEL, TunnelState};
use crate::owners::Held;
use ipnet::IpNet;
use netlink::{Change, Link, Verb};

/// Returns the present owners of pod CIDRs and keys. `routes` is as for [`super::route_changes`].
pub fn held(routes: &[netlink::Route], tunnel: &TunnelState, links: &Links) -> Held {
    let mut held = Held::default();
    for route in routes.iter().filter_map(Route::from_kernel) {
        if let Target::Gateway(address) | Target::Overlay(address) = route.target {
            held.routes.insert((route.range, address));
        }
    }
    for (key, allowed) in &tunnel.peers {
        let machine = allowed
            .iter()
            .find(|range| range.addr().is_ipv4() && range.prefix_len() == 32);
        for range in allowed {
            held.keys.insert((*range, *key));
            held.routes
                .extend(machine.map(|machine| (*range, machine.addr())));
        }
    }
    let devices = [POD_BRIDGE, OVERLAY, TUNNEL]
        .into_iter()
        .filter_map(|name| links.get(name));
    held.local
        .extend(devices.flat_map(Link::subnets).map(|address| address.addr()));
    held
}

/// Returns the changes that remove those of our routes and addresses that take reserved traffic.
/// This needs no Nodes, because such a route may be why no API server responds.
pub fn harmful_routes_removal(origin: &RouteOrigin, routes: &[netlink::Route], links: &Links) -> Vec<Change> {
    let is_harmful = |range: &IpNet| {
        origin
            .reserved
            .range_owner(*range, &origin.uplink.subnets)
            .is_some()
    };
    let mut changes = Vec::new();
    let mut freed = Vec::new();
    for route in routes.iter().filter_map(Route::from_kernel) {
        if route.table == Table::Main && route.target != Target::Unreachable && is_harmful(&route.range) {
            changes.push(route.change(Verb::Delete));
            freed.push(route.range);
        }
    }
    // Without an agent, the bridge may be another container engine's.
    let bridge = origin.node_name.as_ref().map(|_| POD_BRIDGE);
    for name in [OVERLAY, TUNNEL].into_iter().chain(bridge) {
        for address in links
            .get(name)
            .into_iter()
            .flat_map(Link::subnets)
            .filter(is_harmful)
        {
            changes.push(Change::Address(Verb::Delete, name.to_owned(), address.into()));
            freed.push(address.trunc());
        }
    }
    // A route to exactly the subnet of a device has replaced the kernel's own, which doesn't come
    // back by itself.
    for link in links.outer() {
        for subnet in link
            .subnets()
            .filter(|subnet| subnet.addr().is_ipv4() && freed.contains(&subnet.trunc()))
        {
            changes.push(Change::Route(Verb::Add, subnet_route(&link.name, subnet)));
        }
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::super::links::tests::{link, links};
    use super::super::tests::{origin, route, texts};
    use super::harmful_routes_removal;

    #[test]
    fn only_routes_and_addresses_that_take_reserved_traffic_are_removed() {
        let routes = [
            route("0.0.0.0/0", "10.0.0.9", "eth0"),
            route("10.0.0.0/24", "10.0.0.9", "eth0"),
            route("10.244.0.0/16", "", "lo"),
            route("10.244.2.0/24", "10.0.0.2", "eth0"),
            route("10.160.2.0/24", "10.0.0.3", "eth0"),
            netlink::Route {
                table: 177,
                ..route("10.0.0.2/32", "", "trireme-wg")
            },
        ];
        let links = links([
            link("eth0", 1500, &["10.0.0.1/24"]),
            link("cni0", 1500, &["10.0.0.129/25"]),
            link("trireme-pods", 1450, &["10.244.1.0/32"]),
        ]);
        assert_eq!(
            texts(&harmful_routes_removal(&origin(Some("a")), &routes, &links)),
            [
                "route del 0.0.0.0/0 via 10.0.0.9 proto 177",
                "route del 10.0.0.0/24 via 10.0.0.9 proto 177",
                "address del 10.0.0.129/25 dev cni0",
                "route add 10.0.0.0/24 dev eth0 src 10.0.0.1 proto 2",
            ]
        );
        assert!(harmful_routes_removal(&origin(None), &[], &links).is_empty());
    }
}
