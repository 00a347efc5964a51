//! Checks the machine's address and name servers, and looks for networks that overlap with the
//! cluster's CIDRs.

use super::Subject;
use super::finding::{Check, Finding};
use ipnet::IpNet;
use netlink::{Kernel, Link, MAIN_TABLE, Route};
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;
use trireme_config::flags::{ClusterNetwork, LARGE_POD_CIDR};
use trireme_host::ip::is_local;

const ADDRESS: Check = Check("address");
pub const RANGES: Check = Check("ranges");
const OTHER_RANGES: &str =
    "create the cluster with other ranges: `trireme init --pod-cidr RANGE --service-cidr RANGE`";
const NEEDS_IPV4: &str = "machines reach each other only over IPv4; give this one an IPv4 address, which may be private, and use that";
const NETLINK_TIMEOUT: Duration = Duration::from_secs(30);

/// The destination, unless this is a default route or a VPN's catch-all route, which acts like one.
fn destination(route: &Route) -> Option<IpNet> {
    Some(route.destination).filter(|to| to.prefix_len() >= 8)
}

fn routes() -> Option<Vec<Route>> {
    let mut routes = Kernel::call_blocking(NETLINK_TIMEOUT, |kernel| kernel.routes(None)).ok()?;
    routes.retain(|route| route.table == MAIN_TABLE);
    Some(routes)
}

fn overlap(a: &IpNet, b: &IpNet) -> bool {
    a.contains(b) || b.contains(a)
}

/// Chooses the pod range of a new cluster for which `--pod-cidr` isn't given. `address` and `data` are those
/// of its first server. Returns a note for the user if something prevents the large range.
pub fn choose_pod_range(
    network: &mut ClusterNetwork,
    address: Option<IpAddr>,
    data: &Path,
) -> Option<String> {
    let is_free = has_room_for_many_nodes(address, network);
    prefer_large_pod_range(network, data, is_free)
}

fn prefer_large_pod_range(network: &mut ClusterNetwork, data: &Path, is_free: bool) -> Option<String> {
    // The manifests of network plugins, such as Flannel's, expect the flag's default.
    if !network.cni.is_built_in() {
        return None;
    }
    // The Nodes of an existing store may already have parts of the flag's default.
    let obstacle = if kvstore_server::holds_store(data) {
        format!("{} already contains a store", data.display())
    } else if is_free {
        network.pod_cidr.v4 = LARGE_POD_CIDR;
        return None;
    } else {
        format!("{LARGE_POD_CIDR} is in use here")
    };
    Some(format!(
        "{obstacle}, so pods get {}, which has room for 256 nodes; --pod-cidr chooses another range",
        network.pod_cidr
    ))
}

/// Whether [`LARGE_POD_CIDR`] is clear of this machine's address, routes and name servers, and of
/// the Service range.
fn has_room_for_many_nodes(address: Option<IpAddr>, network: &ClusterNetwork) -> bool {
    let resolver = ["/etc/resolv.conf", "/run/systemd/resolve/resolv.conf"];
    let resolver = resolver.map(|path| std::fs::read_to_string(path).unwrap_or_default());
    let name_servers = resolver.iter().flat_map(|text| text.split_whitespace());
    let hosts = name_servers.filter_map(|word| word.parse().ok()).chain(address);
    is_large_range_free(hosts, network, &routes().unwrap_or_default())
}

fn is_large_range_free(
    hosts: impl IntoIterator<Item = IpAddr>,
    network: &ClusterNetwork,
    routes: &[Route],
) -> bool {
    let routed = routes.iter().filter_map(destination);
    let mut used = routed
        .chain(hosts.into_iter().map(IpNet::from))
        .chain([network.service_cidr.v4.into()]);
    !used.any(|range| overlap(&range, &LARGE_POD_CIDR.into()))
}

pub fn examine(subject: &Subject) -> Vec<Finding> {
    let mut findings = vec![address(subject)];
    if subject.node.is_none() && subject.listen.is_empty() {
        return findings;
    }
    if let Some(network) = &subject.network {
        let routes = routes();
        findings.push(ranges(subject, network, routes.as_deref()));
        if subject.node.is_some() {
            findings.extend(routes.and_then(|routes| service_route(network, &routes)));
        }
    }
    if subject.node.is_some() {
        findings.push(name_servers(
            std::fs::read_to_string("/etc/resolv.conf").ok().as_deref(),
        ));
    }
    findings
}

/// Returns the network interface that has this address.
pub fn link_of(address: IpAddr) -> Option<Link> {
    let links = Kernel::call_blocking(NETLINK_TIMEOUT, Kernel::links).ok()?;
    links
        .into_iter()
        .find(|link| link.addresses.iter().any(|info| info.net.addr() == address))
}

/// Refuses an IPv6 address and, if no address is known, a machine that has only IPv6.
pub fn family(address: Option<IpAddr>) -> Option<Finding> {
    let links = match address {
        Some(IpAddr::V4(address)) if !address.is_link_local() => return None,
        Some(IpAddr::V6(address)) => {
            return Some(ADDRESS.error(format!("{address} is an IPv6 address"), NEEDS_IPV4));
        }
        // Some clouds give an IPv6-only machine a link-local IPv4 address.
        _ => Kernel::call_blocking(NETLINK_TIMEOUT, Kernel::links).ok()?,
    };
    let infos = links.iter().flat_map(|link| &link.addresses);
    let mut all: Vec<_> = infos.map(|info| info.net.addr()).collect();
    all.retain(|address| match address {
        IpAddr::V4(address) => !address.is_loopback() && !address.is_link_local(),
        IpAddr::V6(address) => !address.is_loopback() && !address.is_unicast_link_local(),
    });
    (!all.is_empty() && all.iter().all(IpAddr::is_ipv6))
        .then(|| ADDRESS.error("this machine has only IPv6 addresses", NEEDS_IPV4))
}

pub fn address(subject: &Subject) -> Finding {
    if let Some(refusal) = family(subject.address) {
        return refusal;
    }
    let Some(address) = subject.address else {
        return ADDRESS.error(
            "no route shows this machine's IPv4 address",
            "choose it with --address",
        );
    };
    let infos = link_of(address).unwrap_or_default().addresses;
    let expires = infos
        .iter()
        .any(|info| info.net.addr() == address && info.lifetime.is_some());
    check_address(subject, address, is_local(address).then_some(expires))
}

/// Evaluates the machine's address. `expires` is `None` if the address isn't assigned to the machine.
fn check_address(subject: &Subject, address: IpAddr, expires: Option<bool>) -> Finding {
    let is_server = subject.member.is_some() || !subject.listen.is_empty();
    match expires {
        None if subject.follows_address => ADDRESS.warning(
            format!("this machine no longer has {address}"),
            "connect it to the servers; the agent then takes the new address",
        ),
        None => ADDRESS.error(
            format!("this machine doesn't have the address {address}"),
            "run `trireme init` or `trireme join` with --address and one that `ip address` shows; \
             a public address behind NAT belongs in --external-address",
        ),
        Some(true) if is_server => ADDRESS.warning(
            format!("{address} is from DHCP, and a server doesn't follow a new address by itself"),
            "reserve it in the DHCP server, or configure a fixed one",
        ),
        Some(_) => ADDRESS.ok(address.to_string()),
    }
}

fn ranges(subject: &Subject, network: &ClusterNetwork, routes: Option<&[Route]>) -> Finding {
    let pods = IpNet::V4(network.pod_cidr.v4);
    let services = IpNet::V4(network.service_cidr.v4);
    if overlap(&pods, &services) {
        return RANGES.error(
            format!("those of pods ({pods}) and Services ({services}) overlap"),
            OTHER_RANGES,
        );
    }
    let named = [("pods", pods), ("Services", services)];
    for (what, range) in named {
        if let Some(address) = subject.address.filter(|address| range.contains(address)) {
            return RANGES.error(
                format!("this machine's address {address} is in that of {what}, {range}"),
                OTHER_RANGES,
            );
        }
    }
    let Some(routes) = routes else {
        return RANGES.unknown("the kernel doesn't list the routes");
    };
    for route in routes {
        let Some(to) = destination(route) else {
            continue;
        };
        // The cluster's own routes are harmless on a machine that is already set up or runs a network plugin.
        let has_own_routes = subject.pki.is_some() || !network.cni.is_built_in();
        let is_harmless = |range: &IpNet| has_own_routes && range.contains(&to);
        if let Some((what, range)) = named
            .iter()
            .find(|(_, range)| overlap(range, &to) && !is_harmless(range))
        {
            let message = format!(
                "that of {what}, {range}, overlaps with {to} on {}, so pods can't reach all of it",
                route.device.as_deref().unwrap_or("this machine")
            );
            return RANGES.warning(message, OTHER_RANGES);
        }
    }
    RANGES.ok(format!("pods {pods}, Services {services}"))
}

/// Warns if no route covers the Service range. The kernel looks for a route before a cluster IP is
/// translated, so the machine's own connections fail without one.
fn service_route(network: &ClusterNetwork, routes: &[Route]) -> Option<Finding> {
    let services = IpNet::V4(network.service_cidr.v4);
    let is_routed = routes.iter().any(|route| route.destination.contains(&services));
    (!is_routed).then(|| {
        Check("routes").warning(
            "there is no default route, so this machine and its hostNetwork pods can't reach cluster IPs",
            "run `ip route add default via GATEWAY`; the gateway doesn't have to forward anything",
        )
    })
}

/// Checks that `text`, the content of resolv.conf(5), lists a name server.
fn name_servers(text: Option<&str>) -> Finding {
    let check = Check("name-servers");
    let lines = text.unwrap_or_default().lines();
    let servers = lines.filter_map(|line| {
        line.trim_start()
            .strip_prefix("nameserver")?
            .split_whitespace()
            .next()
    });
    match servers.collect::<Vec<_>>().join(", ") {
        servers if servers.is_empty() => check.warning(
            "/etc/resolv.conf has none, so no image can be pulled and pods can't resolve outside names",
            "configure a name server for this machine",
        ),
        servers => check.ok(servers),
    }
}

#[cfg(test)]
mod tests {
    use super::super::finding::Verdict::{Error, Ok, Unknown, Warning};
    use super::{ClusterNetwork, Route, Subject, check_address, name_servers, ranges};

    fn machine(address: &str) -> Subject {
        Subject {
            address: address.parse().ok(),
            ..Subject::default()
        }
    }

    #[test]
    fn the_large_pod_range_is_chosen_only_where_nothing_uses_it() {
        let is_free = |address: &str, dst: &str, services: &str| {
            let network = ClusterNetwork {
                service_cidr: services.parse().expect("a range"),
                ..ClusterNetwork::default()
            };
            let route = Route::new(dst.parse().expect("a range"), 0);
            super::is_large_range_free([address.parse().expect("an address")], &network, &[route])
        };
        assert!(is_free("10.77.0.11", "10.200.0.0/24", "10.96.0.0/12"));
        assert!(is_free("192.168.1.2", "0.0.0.0/1", "10.96.0.0/16"));
        assert!(!is_free("10.162.0.2", "0.0.0.0/0", "10.96.0.0/16"));
        assert!(!is_free("10.0.0.2", "10.0.0.0/8", "10.96.0.0/16"));
        assert!(!is_free("192.168.1.2", "0.0.0.0/0", "10.191.0.0/16"));
    }

    #[test]
    fn only_a_new_store_gets_the_large_pod_range() {
        let data = tempfile::tempdir().expect("a directory");
        let range = |is_free: bool| {
            let mut network = ClusterNetwork::default();
            let note = super::prefer_large_pod_range(&mut network, data.path(), is_free);
            (network.pod_cidr.to_string(), note.is_some())
        };
        assert_eq!(range(true), ("10.160.0.0/11".to_owned(), false));
        assert_eq!(range(false), ("10.244.0.0/16".to_owned(), true));
        std::fs::write(data.path().join("CURRENT"), "").expect("a file");
        assert_eq!(range(true), ("10.244.0.0/16".to_owned(), true));
    }

    #[test]
    fn ranges_are_compared_with_each_other_the_address_and_the_routes() {
        let network = ClusterNetwork::default();
        let routed = |subject: &Subject, dst: &str| {
            let route = Route::new(dst.parse().expect("a range"), 0);
            ranges(subject, &network, Some(&[route]))
        };
        let new = machine("192.168.1.2");
        let set_up = Subject {
            pki: Some("/p".into()),
            ..new.clone()
        };
        let same = ClusterNetwork {
            pod_cidr: "10.0.0.0/8".parse().expect("a range"),
            ..network.clone()
        };
        for (finding, verdict) in [
            (routed(&new, "0.0.0.0/0"), Ok),
            (routed(&new, "0.0.0.0/1"), Ok),
            (routed(&new, "10.244.3.0/24"), Warning),
            (routed(&new, "10.96.0.7/32"), Warning),
            (routed(&set_up, "10.244.3.0/24"), Ok),
            (routed(&set_up, "10.0.0.0/8"), Warning),
            (routed(&machine("10.96.4.4"), "0.0.0.0/0"), Error),
            (ranges(&new, &same, None), Error),
            (ranges(&new, &network, None), Unknown),
        ] {
            assert_eq!(finding.verdict, verdict, "{finding}");
        }
    }

    #[test]
    fn a_node_needs_a_route_that_covers_the_service_range() {
        for (to, verdict) in [
            ("0.0.0.0/0", None),
            ("10.96.0.0/12", None),
            ("10.0.0.0/24", Some(Warning)),
            ("::/0", Some(Warning)),
        ] {
            let route = Route::new(to.parse().expect("a range"), 0);
            let finding = super::service_route(&ClusterNetwork::default(), &[route]);
            assert_eq!(finding.map(|finding| finding.verdict), verdict, "{to}");
        }
    }

    #[test]
    fn a_server_needs_a_fixed_address_and_a_node_a_name_server() {
        let worker = machine("10.0.0.1");
        let address = [10, 0, 0, 1].into();
        let server = Subject {
            listen: Subject::default_listen(true),
            ..worker.clone()
        };
        for (finding, verdict) in [
            (check_address(&worker, address, Some(true)), Ok),
            (check_address(&server, address, Some(true)), Warning),
            (check_address(&server, address, None), Error),
            (name_servers(Some("nameserver 127.0.0.53\n")), Ok),
            (name_servers(Some("# nameserver 10.0.0.2\n")), Warning),
        ] {
            assert_eq!(finding.verdict, verdict, "{finding}");
        }
    }
}
