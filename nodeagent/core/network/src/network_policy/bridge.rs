//! Ties each pod's addresses to its port on the bridge.
//! Policies identify pods by address, and a pod with `NET_RAW` can send any frame.
//!
//! - A pod sends only IP and ARP, without VLAN tags, and only from its own addresses.
//! - IPv6 link-local addresses serve only to find neighbours.
//! - A pod that is isolated for ingress gets only packets for its own addresses from other pods.
//! - Ports of other bridges on the machine are not affected.

use super::selection::{Direction, Selection};
use super::{dispatch, removal, replacement};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::IpAddr;

/// The veth pair that connects a pod to a bridge.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BridgePort {
    /// The name of the host-side interface.
    name: String,
    /// The MAC address of the pod-side interface.
    mac: String,
}

#[derive(Deserialize)]
struct CacheEntry {
    result: CniResult,
}

#[derive(Deserialize)]
struct CniResult {
    interfaces: Vec<Interface>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Interface {
    name: String,
    mac: String,
    sandbox: String,
}

impl BridgePort {
    /// Returns `None` if the interface name or the MAC address is malformed.
    pub fn new(name: &str, mac: &str) -> Option<Self> {
        let is_plain = name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        let is_octet = |text: &str| text.len() == 2 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        let is_mac = mac.len() == 17 && mac.split(':').all(is_octet);
        (is_plain && (1..16).contains(&name.len()) && is_mac).then(|| Self {
            name: name.to_owned(),
            mac: mac.to_owned(),
        })
    }

    /// Returns the name of the host-side interface.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Parses a file of libcni's result cache. Returns `None` unless it comes from the `bridge` plugin, which
    /// lists the bridge and then both ends of the veth pair.
    pub fn from_cni_cache(file: &[u8]) -> Option<Self> {
        let entry: CacheEntry = serde_json::from_slice(file).ok()?;
        let [bridge, node, pod] = entry.result.interfaces.first_chunk()?;
        let fits = bridge.sandbox.is_empty() && node.sandbox.is_empty() && !pod.sandbox.is_empty();
        Self::new(&node.name, &pod.mac).filter(|_| fits)
    }
}

/// Returns an `nft` transaction that removes the bridge table. It is applied separately because it fails on
/// kernels that lack nftables for bridges. A cluster without policies must still work on such kernels.
pub fn bridge_rules_removal() -> String {
    removal("bridge")
}

pub(super) fn table(selection: &Selection<'_>) -> String {
    let mut chains = String::new();
    let mut senders = BTreeMap::new();
    let mut receivers = BTreeMap::new();
    for (index, pod) in selection.local.iter().enumerate() {
        let Some(port) = &pod.port else { continue };
        let name = format!("\"{}\"", port.name);
        if selection.isolated.contains(&(index, Direction::Ingress)) {
            let _ = writeln!(
                chains,
                "chain to{index} {{\n{}drop\n}}",
                receivable(&pod.addresses)
            );
            receivers.insert(name.clone(), format!("goto to{index}"));
        }
        let _ = writeln!(
            chains,
            "chain from{index} {{\n{}drop\n}}",
            sendable(port, &pod.addresses)
        );
        senders.insert(name, format!("goto from{index}"));
    }
    if senders.is_empty() {
        return String::new();
    }
    let senders = dispatch("iifname", &senders);
    let receivers = dispatch("oifname", &receivers);
    // Both chains run before `br_netfilter` passes the packet to connection tracking and the other tables.
    let _ = writeln!(
        chains,
        "chain prerouting {{\ntype filter hook prerouting priority -300; policy accept;\n{senders}}}\n\
         chain forward {{\ntype filter hook forward priority -200; policy accept;\n{receivers}}}"
    );
    replacement("bridge", &chains)
}

fn sendable(port: &BridgePort, addresses: &[IpAddr]) -> String {
    let mut rules = format!("ether saddr != {} drop\n", port.mac);
    rules.extend(addresses.iter().map(|address| match address {
        IpAddr::V4(own) => {
            format!("ether type ip ip saddr {own} accept\nether type arp arp saddr ip {own} accept\n")
        }
        // `@th,64,128` is the target address of a neighbour advertisement.
        IpAddr::V6(own) => format!(
            "ether type ip6 icmpv6 type nd-neighbor-advert @th,64,128 != {:#x} drop\n\
             ether type ip6 ip6 saddr {own} accept\n\
             ether type ip6 ip6 saddr fe80::/10 icmpv6 type nd-neighbor-solicit accept\n\
             ether type ip6 ip6 saddr fe80::/10 icmpv6 type mld2-listener-report accept\n",
            own.to_bits()
        ),
    }));
    rules
}

fn receivable(addresses: &[IpAddr]) -> String {
    let rules = addresses.iter().map(|address| match address {
        IpAddr::V4(own) => format!("ether type ip ip daddr {own} accept\nether type arp accept\n"),
        IpAddr::V6(own) => format!(
            "ether type ip6 ip6 daddr {own} accept\n\
             ether type ip6 icmpv6 type nd-neighbor-solicit accept\n\
             ether type ip6 icmpv6 type nd-neighbor-advert accept\n"
        ),
    });
    rules.collect()
}
