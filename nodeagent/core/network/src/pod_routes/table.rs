//! The difference between the kernel's routes and the plan.
//!
//! A packet to a pod address without a route is rejected on this machine.
//! It never leaves by the default route.

use super::devices::gateway_v6;
use super::{Carrier, OVERLAY, PodRoutes, RouteOrigin, TUNNEL};
use ipnet::{IpNet, Ipv4Net};
use netlink::{Change, MAIN_TABLE, RouteKind, Rule, Verb};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

/// The protocol number that marks our routes, so that we never remove others.
/// Neither the kernel nor routing daemons use it.
pub const ROUTE_PROTOCOL: u8 = 177;
/// The routing table for traffic from pods to other machines through WireGuard.
/// It is also the priority of the table's rule.
pub const TUNNEL_TABLE: u32 = 177;

/// Each change is paired with the name of the node whose route it changes, if any.
pub type RouteChanges = Vec<(Change, Option<String>)>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Table {
    Main,
    Tunnel,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Target {
    Unreachable,
    Gateway(IpAddr),
    Overlay(IpAddr),
    Tunnel,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Route {
    pub table: Table,
    pub range: IpNet,
    pub target: Target,
    source: Option<Ipv4Addr>,
}

/// Compares the kernel's routes and rules with the plan. `routes` are those with [`ROUTE_PROTOCOL`].
pub fn route_changes(
    origin: &RouteOrigin,
    plan: &PodRoutes,
    routes: &[netlink::Route],
    rules: &[Rule],
) -> RouteChanges {
    let present: BTreeSet<Route> = routes.iter().filter_map(Route::from_kernel).collect();
    let wanted = wanted(origin, plan);
    let keys: BTreeSet<_> = wanted.keys().map(Route::key).collect();
    let stale = present.iter().filter(|route| !keys.contains(&route.key()));
    let missing = wanted.iter().filter(|(route, _)| !present.contains(route));
    let mut changes = RouteChanges::new();
    // `replace` would destroy another program's route to the same destination. `prepend` only hides it.
    let ours: BTreeSet<_> = present.iter().map(Route::key).collect();
    let verb = |route: &Route| {
        if ours.contains(&route.key()) {
            Verb::Replace
        } else {
            Verb::Prepend
        }
    };
    changes.extend(missing.map(|(route, node)| (route.change(verb(route)), node.map(str::to_owned))));
    changes.extend(stale.map(|route| (route.change(Verb::Delete), None)));

    let ours = rules.iter().filter(|rule| rule.table == TUNNEL_TABLE);
    let present: BTreeSet<IpNet> = ours.map(|rule| rule.source).collect();
    let encrypts = |range: &&IpNet| plan.peers.is_some() && range.addr().is_ipv4();
    let wanted: BTreeSet<IpNet> = origin
        .reserved
        .pods
        .iter()
        .filter(encrypts)
        .map(IpNet::trunc)
        .collect();
    let rule = |verb: Verb, range: &IpNet| {
        let rule = Rule {
            source: *range,
            table: TUNNEL_TABLE,
            priority: TUNNEL_TABLE,
        };
        (Change::Rule(verb, rule), None)
    };
    changes.extend(wanted.difference(&present).map(|range| rule(Verb::Add, range)));
    changes.extend(present.difference(&wanted).map(|range| rule(Verb::Delete, range)));
    changes
}

/// Returns the destinations of our `unreachable` routes, which are the cluster's pod CIDRs.
/// `routes` is as for [`route_changes`].
pub fn unreachable_ranges(routes: &[netlink::Route]) -> Vec<IpNet> {
    let unreachable = routes.iter().filter_map(Route::from_kernel);
    let unreachable = unreachable.filter(|route| route.target == Target::Unreachable);
    unreachable.map(|route| route.range).collect()
}

fn wanted<'a>(origin: &RouteOrigin, plan: &'a PodRoutes) -> BTreeMap<Route, Option<&'a str>> {
    let main = |range: IpNet, target| Route {
        table: Table::Main,
        range,
        target,
        source: None,
    };
    let mut wanted = BTreeMap::new();
    // A machine without pods has no address on the tunnel, so the kernel would pick an arbitrary
    // source address.
    let is_local = origin.uplink.device.is_some();
    let source = (plan.own.is_none() && is_local).then_some(origin.address);
    for (range, route) in &plan.others {
        let node = Some(route.node.as_str());
        let address = route.node_address;
        let overlay_v6 = Target::Overlay(gateway_v6(address).into());
        let (four, six, source) = match route.carrier {
            Carrier::Link => (Target::Gateway(address.into()), overlay_v6, None),
            Carrier::Overlay => (Target::Overlay(address.into()), overlay_v6, source),
            Carrier::WireGuard => (Target::Tunnel, Target::Tunnel, source),
        };
        let four = main(IpNet::V4(*range), four);
        wanted.insert(Route { source, ..four }, node);
        wanted.extend(
            route
                .range_v6
                .map(|range| (main(range.trunc().into(), six), node)),
        );
    }
    for peer in plan.peers.iter().flat_map(BTreeMap::values) {
        let route = main(Ipv4Net::from(peer.address).into(), Target::Tunnel);
        let table = Table::Tunnel;
        wanted.insert(Route { table, ..route }, None);
    }
    // If one node's pod CIDR is the whole cluster CIDR, the `unreachable` route would replace the
    // route to its pods.
    let taken: BTreeSet<IpNet> = wanted
        .keys()
        .map(|route| route.range)
        .chain(plan.own_ranges())
        .collect();
    let unreachable = origin.reserved.pods.iter().map(IpNet::trunc);
    let unreachable = unreachable.filter(|range| !taken.contains(range));
    wanted.extend(unreachable.map(|range| (main(range, Target::Unreachable), None)));
    wanted
}

impl Route {
    /// Identifies a route: the kernel holds at most one of ours for each table and destination.
    fn key(&self) -> (Table, IpNet) {
        (self.table, self.range)
    }

    pub(super) fn change(&self, verb: Verb) -> Change {
        let (kind, gateway, device) = match self.target {
            Target::Unreachable => (RouteKind::UNREACHABLE, None, None),
            Target::Gateway(gateway) => (RouteKind::UNICAST, Some(gateway), None),
            Target::Overlay(gateway) => (RouteKind::UNICAST, Some(gateway), Some(OVERLAY)),
            Target::Tunnel => (RouteKind::UNICAST, None, Some(TUNNEL)),
        };
        let route = netlink::Route {
            kind,
            table: match self.table {
                Table::Main => MAIN_TABLE,
                Table::Tunnel => TUNNEL_TABLE,
            },
            gateway,
            device: device.map(str::to_owned),
            is_on_link: matches!(self.target, Target::Overlay(IpAddr::V4(_))),
            source: self.source.map(IpAddr::V4),
            ..netlink::Route::new(self.range, ROUTE_PROTOCOL)
        };
        Change::Route(verb, route)
    }

    /// Returns `None` for a route of a form that no release makes.
    pub(super) fn from_kernel(route: &netlink::Route) -> Option<Self> {
        let target = match (route.kind, route.gateway, route.device.as_deref()) {
            (RouteKind::UNREACHABLE, ..) => Target::Unreachable,
            (RouteKind::UNICAST, Some(gateway), Some(OVERLAY)) => Target::Overlay(gateway),
            (RouteKind::UNICAST, Some(gateway), _) => Target::Gateway(gateway),
            (RouteKind::UNICAST, None, Some(TUNNEL)) => Target::Tunnel,
            _ => return None,
        };
        Some(Self {
            table: match route.table {
                MAIN_TABLE => Table::Main,
                TUNNEL_TABLE => Table::Tunnel,
                _ => return None,
            },
            range: route.destination,
            target,
            source: match route.source {
                Some(IpAddr::V4(source)) => Some(source),
                _ => None,
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{node, origin, route};
    use super::super::{PodRoutes, plan};
    use super::{route_changes, unreachable_ranges};
    use netlink::Rule;

    fn three_nodes() -> PodRoutes {
        let nodes = [
            node("a", "10.244.1.0/24", "10.0.0.1"),
            node("b", "10.244.2.0/24", "10.0.0.2"),
            node("c", "10.244.3.0/24", "10.9.0.3"),
        ];
        plan(&nodes, &origin(Some("a")))
    }

    fn commands(plan: &PodRoutes, routes: &[netlink::Route], rules: &[Rule]) -> Vec<String> {
        let changes = route_changes(&origin(Some("a")), plan, routes, rules);
        changes
            .into_iter()
            .map(|(change, _)| change.to_string())
            .collect()
    }

    #[test]
    fn only_what_differs_from_the_kernel_is_changed() {
        let mut shown = vec![
            route("10.244.0.0/16", "", "lo"),
            route("10.244.2.0/24", "10.0.0.2", "eth0"),
            route("10.244.3.0/24", "10.9.0.3", "trireme-pods"),
        ];
        assert!(commands(&three_nodes(), &shown, &[]).is_empty());
        assert_eq!(
            commands(&three_nodes(), &[], &[]),
            [
                "route prepend unreachable 10.244.0.0/16 proto 177",
                "route prepend 10.244.2.0/24 via 10.0.0.2 proto 177",
                "route prepend 10.244.3.0/24 via 10.9.0.3 dev trireme-pods onlink proto 177"
            ]
        );
        assert_eq!(unreachable_ranges(&shown), origin(None).reserved.pods);

        shown[1].gateway = "10.0.0.7".parse().ok();
        shown.push(netlink::Route {
            table: 177,
            ..route("10.0.0.2/32", "", "trireme-wg")
        });
        shown.push(route("fd00:244:0:2::/64", "fe80::a00:2", "trireme-pods"));
        let rules = [("10.244.0.0/16", 177), ("10.8.0.0/16", 52)].map(|(source, table)| Rule {
            source: source.parse().expect("a range"),
            table,
            priority: 177,
        });
        assert_eq!(
            commands(&three_nodes(), &shown, &rules),
            [
                "route replace 10.244.2.0/24 via 10.0.0.2 proto 177",
                "route del fd00:244:0:2::/64 via fe80::a00:2 dev trireme-pods proto 177",
                "route del 10.0.0.2/32 dev trireme-wg table 177 proto 177",
                "rule del from 10.244.0.0/16 table 177 priority 177",
            ]
        );
    }

    #[test]
    fn a_node_that_has_the_whole_range_keeps_the_route_to_its_pods() {
        let alone = plan(&[node("a", "10.244.0.0/16", "10.0.0.1")], &origin(Some("a")));
        assert!(commands(&alone, &[], &[]).is_empty());
    }
}
