//! The fixed part of the proxy's table: its hooks, and the maps and sets that always exist.

use super::detours;
use super::dns_hooks::{self, Chain};
use super::part::{
    ALLOWED, DROPPED, DROPPED_PORTS, HAIRPIN, INSIDE_NODE_PORTS, INSIDE_SERVICES, LIMITED, NODE_PORTS,
    REJECTED, REJECTED_PORTS, SERVICES,
};
use super::settings::ProxySettings;
use super::structure::MASQUERADE_MARK;
use nodeagent_network_core::{Family, Reservations};
use std::collections::BTreeSet;

/// The one table of each family that the proxy owns; nothing else is touched.
pub const TABLE: &str = "trireme-proxy";

/// The priorities `dstnat` and `srcnat`.
const DNAT_PRIORITY: i32 = -100;
const SNAT_PRIORITY: i32 = 100;

/// Returns the `nft` statements that recreate the table with only its fixed hooks, maps and sets.
///
/// The chain `to_loopback` is the kubelet's rule for CVE-2020-8558 (`pkg/kubelet/kubelet_network_linux.go`).
/// Host ports need `route_localnet`, with which pods could otherwise reach programs that listen only on the
/// node's loopback.
pub(super) fn frame(settings: &ProxySettings) -> String {
    let ip = settings.family.header();
    let address = settings.family.address_type();
    let loopback = settings.family.loopback();
    let masquerade_outside = settings.cluster_cidr.map_or_else(String::new, |pods| {
        format!("{ip} saddr {pods} {ip} daddr != {pods} fib daddr type != local masquerade fully-random")
    });
    let reject_unknown = settings.service_cidr.map_or_else(String::new, |services| {
        format!("{ip} daddr {services} fib daddr type != local reject")
    });
    let from_pods = settings
        .cluster_cidr
        .map_or_else(String::new, |pods| format!("{ip} saddr {pods} jump inside"));
    let frontend = format!("{ip} daddr . meta l4proto . th dport");
    let local = "fib daddr type local meta l4proto . th dport";
    let node_port = format!("fib daddr type local {ip} daddr != {loopback} meta l4proto . th dport");
    let [inside, dispatch] =
        [(INSIDE_SERVICES, INSIDE_NODE_PORTS), (SERVICES, NODE_PORTS)].map(|(addresses, ports)| {
            detours::lookup(&frontend, addresses) + &detours::lookup(&node_port, ports)
        });
    let detour_maps = detours::declarations(settings.family);
    let allowed = ALLOWED.map(|(_, set)| {
        format!("set {set} {{ type {address} . inet_service . {address}; flags interval; }}\n")
    });
    let not_allowed = ALLOWED.map(|(protocol, set)| {
        format!(
            "ct state new {frontend} @{LIMITED} meta l4proto {protocol} \
             {ip} daddr . th dport . {ip} saddr != @{set} drop\n"
        )
    });
    let allowed = allowed.concat();
    let not_allowed = not_allowed.concat();
    let nat_hooks = [
        nat_hook("prerouting", DNAT_PRIORITY, "dispatch"),
        nat_hook("output", DNAT_PRIORITY, "dispatch"),
        nat_hook("postrouting", SNAT_PRIORITY, "hide_source"),
        dns_hooks::chains(settings)
            .iter()
            .map(Chain::definition)
            .collect(),
    ]
    .concat();
    format!(
        "add table {ip} {TABLE}\ndelete table {ip} {TABLE}\n\
         table {ip} {TABLE} {{\n\
         map {SERVICES} {{ type {address} . inet_proto . inet_service : verdict; }}\n\
         map {NODE_PORTS} {{ type inet_proto . inet_service : verdict; }}\n\
         map {INSIDE_SERVICES} {{ type {address} . inet_proto . inet_service : verdict; }}\n\
         map {INSIDE_NODE_PORTS} {{ type inet_proto . inet_service : verdict; }}\n\
         set {LIMITED} {{ type {address} . inet_proto . inet_service; }}\n\
         {allowed}{detour_maps}\
         set {HAIRPIN} {{ type {address} . {address}; }}\n\
         set {REJECTED} {{ type {address} . inet_proto . inet_service; }}\n\
         set {REJECTED_PORTS} {{ type inet_proto . inet_service; }}\n\
         set {DROPPED} {{ type {address} . inet_proto . inet_service; }}\n\
         set {DROPPED_PORTS} {{ type inet_proto . inet_service; }}\n\
         chain inside {{\n\
         {inside}\
         }}\n\
         chain dispatch {{\n\
         {from_pods}\n\
         fib saddr type local jump inside\n\
         {dispatch}\
         }}\n\
         chain sources {{\ntype filter hook prerouting priority -110; policy accept;\n\
         {not_allowed}}}\n\
         chain hide_source {{\n\
         ct mark & {MASQUERADE_MARK:#x} != 0 masquerade fully-random\n\
         ct status dnat {ip} saddr . {ip} daddr @{HAIRPIN} masquerade fully-random\n\
         {masquerade_outside}\n}}\n\
         {nat_hooks}\
         chain refuse {{\n\
         {frontend} @{DROPPED} drop\n\
         {frontend} @{REJECTED} reject\n\
         {local} @{DROPPED_PORTS} drop\n\
         {local} @{REJECTED_PORTS} reject\n\
         {reject_unknown}\n\
         }}\n\
         chain forward {{\ntype filter hook forward priority 0; policy accept;\nct state new jump refuse\n}}\n\
         chain to_loopback {{\nct state established,related return\nct status dnat return\ndrop\n}}\n\
         chain input {{\ntype filter hook input priority 0; policy accept;\n\
         {ip} daddr {loopback} iifname != \"lo\" jump to_loopback\nct state new jump refuse\n}}\n\
         chain local_output {{\ntype filter hook output priority 0; policy accept;\nct state new jump refuse\n}}\n\
         }}\n"
    )
}

/// Returns an `nft` transaction that lets the control plane's traffic pass the table of an earlier process,
/// until that table is replaced. It fails if there is no table.
pub fn control_plane_bypass(reserved: &Reservations, family: Family) -> Option<String> {
    let servers = reserved.control_plane().filter(|server| family.has(server.ip()));
    let servers: BTreeSet<String> = servers
        .filter(|server| !reserved.is_unreserved(Some(server.ip()), server.port()))
        .map(|server| format!("{} . {}", server.ip(), server.port()))
        .collect();
    let ip = family.header();
    let servers = servers.into_iter().collect::<Vec<_>>().join(", ");
    let rule =
        |chain| format!("insert rule {ip} {TABLE} {chain} {ip} daddr . tcp dport {{ {servers} }} return\n");
    (!servers.is_empty()).then(|| ["sources", "dispatch", "refuse"].map(rule).concat())
}

/// Returns an `nft` transaction that writes only the rules for the node's DNS server.
/// The table may be missing, or be that of the agent's previous process.
pub fn dns_rules(settings: &ProxySettings) -> String {
    let table = format!("{} {TABLE}", settings.family.header());
    let replace = |chain: Chain| {
        let Chain { name, hook, .. } = chain;
        format!(
            "add table {table}\nadd chain {table} dispatch\nadd chain {table} {name} {{ type {hook}; }}\n\
             flush chain {table} {name}\ntable {table} {{\n{}}}\n",
            chain.definition()
        )
    };
    dns_hooks::chains(settings).into_iter().map(replace).collect()
}

/// Returns two base chains that send the first packet of a connection to `chain`.
/// The kernel runs the second one only if the first didn't translate the packet.
///
/// A transaction is atomic, but a packet's lookups are not. A packet can get its chain before a commit and
/// look for its endpoint after it, in a map that the Service has left. The connection would be refused. The
/// second attempt sees only the new rules. It needs its own base chain, because the kernel picks the
/// generation of rules when it enters one.
fn nat_hook(hook: &str, priority: i32, chain: &str) -> String {
    let base_chain = |name: &str, priority: i32| {
        format!(
            "chain {name} {{\ntype nat hook {hook} priority {priority}; policy accept;\njump {chain}\n}}\n"
        )
    };
    base_chain(hook, priority) + &base_chain(&format!("{hook}_retry"), priority + 1)
}

#[cfg(test)]
mod tests {
    use super::control_plane_bypass;
    use nodeagent_network_core::{Family, Reservations};

    #[test]
    fn an_unreserved_port_does_not_bypass_the_proxy() {
        let server = |text: &str| text.parse().expect("a server");
        let reserved = Reservations {
            servers: [server("10.0.0.100:6443")].into(),
            published_servers: [server("10.0.0.2:6443")].into(),
            unreserved: vec![server("10.0.0.100:6443")],
            ..Reservations::default()
        };
        let bypass = control_plane_bypass(&reserved, Family::V4).expect("rules");
        assert!(bypass.contains("10.0.0.2 . 6443") && !bypass.contains("10.0.0.100 . 6443"));
    }
}
