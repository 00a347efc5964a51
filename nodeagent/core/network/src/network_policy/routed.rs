//! Ties each pod's addresses to its routed port in the built-in network.
//! Policies identify pods by address, and a pod with `NET_RAW` can send any packet.
//!
//! - A pod sends only from its own addresses. One table has both families, so this also holds for IPv6 in a
//!   cluster without it.
//! - IPv6 link-local addresses serve only to find the node.
//! - ARP and MAC addresses need no rules, because a pod shares its link only with the node.

use super::{LocalPod, dispatch, replacement};
use crate::family::Family;
use crate::pod_port::Attachment;
use ipnet::IpNet;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::IpAddr;

pub(super) const BOTH_FAMILIES: &str = "inet";

pub(super) fn table(local: &[LocalPod]) -> String {
    let mut chains = String::new();
    let mut senders = BTreeMap::new();
    for (index, pod) in local.iter().enumerate() {
        if let Some(port) = &pod.port {
            let _ = writeln!(
                chains,
                "chain from{index} {{\n{}drop\n}}",
                sendable(&pod.addresses)
            );
            senders.insert(format!("\"{}\"", port.name()), format!("goto from{index}"));
        }
    }
    // The chain runs before connection tracking.
    let _ = writeln!(
        chains,
        "chain prerouting {{\ntype filter hook prerouting priority -300; policy accept;\n{}}}",
        dispatch("iifname", &senders)
    );
    replacement(BOTH_FAMILIES, &chains)
}

/// Returns the ranges from which the pods with routed ports have their addresses.
pub(super) fn ranges(local: &[LocalPod], family: Family) -> BTreeSet<IpNet> {
    let mut ranges = BTreeSet::new();
    for port in local.iter().filter_map(|pod| pod.port.as_ref()) {
        if let Attachment::Routed { addresses } = &port.attachment {
            let own = addresses.iter().filter(|address| family.has(address.addr()));
            ranges.extend(own.map(IpNet::trunc));
        }
    }
    ranges
}

fn sendable(addresses: &[IpAddr]) -> String {
    let rules = addresses.iter().map(|address| match address {
        IpAddr::V4(own) => format!("ip saddr {own} accept\n"),
        IpAddr::V6(own) => format!(
            "ip6 saddr {own} accept\n\
             ip6 saddr fe80::/10 icmpv6 type nd-neighbor-solicit accept\n\
             ip6 saddr fe80::/10 icmpv6 type nd-neighbor-advert accept\n"
        ),
    });
    rules.collect()
}
