//! Ties each pod's addresses to its port on the bridge of another network plugin, such as Flannel.
//! Policies identify pods by address, and a pod with `NET_RAW` can send any frame.
//!
//! - A pod sends only IP and ARP, without VLAN tags, and only from its own addresses.
//! - IPv6 link-local addresses serve only to find neighbours.
//! - A pod that is isolated for ingress gets only packets for its own addresses from other pods.
//! - Ports of other bridges on the machine are not affected.

use super::selection::{Direction, Selection};
use super::{dispatch, removal, replacement};
use crate::pod_port::Attachment;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::IpAddr;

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
        let Attachment::Bridged { mac } = &port.attachment else {
            continue;
        };
        let name = format!("\"{}\"", port.name());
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
            sendable(mac, &pod.addresses)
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

fn sendable(mac: &str, addresses: &[IpAddr]) -> String {
    let mut rules = format!("ether saddr != {mac} drop\n");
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
