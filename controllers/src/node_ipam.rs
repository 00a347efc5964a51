//! Node IPAM: assigns a pod CIDR to every node. Source: `pkg/controller/nodeipam/ipam/range_allocator.go`,
//! `cidrset` (1.36).

use crate::action::{Action, Plan};
use crate::object::{Key, MetaView};
use crate::runner::{Cache, Context, Controller, Informers, Watches};
use k8s_openapi::api::core::v1::Node;
use parking_lot::Mutex;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

/// The prefix length of a node's IPv6 range, as upstream (`--node-cidr-mask-size-ipv6`).
const V6_PREFIX: u8 = 64;

/// The cluster CIDR, divided into equal IPv4 subnets for nodes. With dual stack, each node also gets an IPv6 /64.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterRange {
    base: u32,
    /// The prefix length of the cluster CIDR.
    prefix: u8,
    /// The prefix length of a node's subnet.
    node_prefix: u8,
    base_v6: Option<u128>,
}

#[derive(Debug, thiserror::Error)]
#[error(
    "invalid cluster CIDR {text}: expected an IPv4 CIDR with 1 to 65536 /{node_prefix} subnets, \
     optionally followed by a comma and an IPv6 CIDR with at least as many /64 subnets"
)]
pub struct InvalidClusterCidr {
    text: String,
    node_prefix: u8,
}

impl ClusterRange {
    /// # Errors
    /// Fails if `text` isn't an IPv4 CIDR, optionally followed by a comma and an IPv6 CIDR, or if a range
    /// can't be divided into the nodes' subnets.
    pub fn parse(text: &str, node_prefix: u8) -> Result<Self, InvalidClusterCidr> {
        let bad = || InvalidClusterCidr {
            text: text.to_owned(),
            node_prefix,
        };
        let (four, six) = match text.split_once(',') {
            Some((four, six)) => (four, Some(six)),
            None => (text, None),
        };
        let (base, prefix) = parse(four).ok_or_else(bad)?;
        if prefix > node_prefix || node_prefix > 32 || node_prefix - prefix > 16 {
            return Err(bad());
        }
        let base_v6 = match six.map(parse_v6) {
            Some(Some((base, length))) if length + node_prefix - prefix <= V6_PREFIX => Some(base),
            Some(_) => return Err(bad()),
            None => None,
        };
        Ok(Self {
            base,
            prefix,
            node_prefix,
            base_v6,
        })
    }

    /// The IPv6 subnet that corresponds to a node's IPv4 subnet.
    fn counterpart(self, range: &str) -> Option<String> {
        let index = self.indices(range).next()?;
        let address = self.base_v6? + (u128::from(index) << (128 - u32::from(V6_PREFIX)));
        Some(format!("{}/{V6_PREFIX}", Ipv6Addr::from(address)))
    }

    fn parts(self) -> u32 {
        1 << (self.node_prefix - self.prefix)
    }

    fn part(self, index: u32) -> String {
        let size_bits = 32 - u32::from(self.node_prefix);
        let base = self.base + index.checked_shl(size_bits).unwrap_or(0);
        format!("{}/{}", Ipv4Addr::from(base), self.node_prefix)
    }

    /// The indices of the node subnets that `range` overlaps.
    fn indices(self, range: &str) -> std::ops::Range<u32> {
        let Some((base, prefix)) = parse(range) else {
            return 0..0;
        };
        let size = |prefix: u8| 1_u64 << (32 - prefix);
        let (from, to) = (u64::from(base), u64::from(base) + size(prefix));
        let (start, end) = (u64::from(self.base), u64::from(self.base) + size(self.prefix));
        if to <= start || from >= end {
            return 0..0;
        }
        let part = size(self.node_prefix);
        let first = (from.max(start) - start) / part;
        let last = (to.min(end) - start).div_ceil(part);
        u32::try_from(first).unwrap_or(0)..u32::try_from(last).unwrap_or(0)
    }
}

/// Parses an IPv4 CIDR into its network address and prefix length.
fn parse(text: &str) -> Option<(u32, u8)> {
    let (address, prefix) = text.split_once('/')?;
    let (address, prefix): (Ipv4Addr, u8) = (address.parse().ok()?, prefix.parse().ok()?);
    if prefix > 32 {
        return None;
    }
    let mask = u32::MAX.checked_shl(32 - u32::from(prefix)).unwrap_or(0);
    Some((u32::from(address) & mask, prefix))
}

fn parse_v6(text: &str) -> Option<(u128, u8)> {
    let (address, prefix) = text.trim().split_once('/')?;
    let (address, prefix): (Ipv6Addr, u8) = (address.parse().ok()?, prefix.parse().ok()?);
    let mask = u128::MAX
        .checked_shl(128_u32.checked_sub(prefix.into())?)
        .unwrap_or(0);
    Some((u128::from(address) & mask, prefix))
}

/// Pod CIDRs that were assigned but aren't visible in the cache yet, by node uid. They stay reserved because
/// a write may have succeeded although its response was lost.
pub type PendingCidrs = BTreeMap<String, String>;

/// Assigns a pod CIDR to every node that has none, in name order. A node that has an entry in `pending` gets that CIDR
/// again. Other nodes get the lowest free subnet. Upstream's `cidrset` also remembers its assignments
/// (`range_allocator.go`, 1.36).
pub fn plan(nodes: &[Arc<Node>], range: ClusterRange, pending: &mut PendingCidrs) -> Plan {
    let mut used = BTreeSet::new();
    let has_range = |node: &Node| {
        node.spec
            .as_ref()
            .and_then(|spec| spec.pod_cidr.clone())
            .filter(|cidr| !cidr.is_empty())
    };
    for node in nodes {
        let listed = node
            .spec
            .as_ref()
            .and_then(|spec| spec.pod_cidrs.clone())
            .unwrap_or_default();
        for cidr in listed.into_iter().chain(has_range(node)) {
            used.extend(range.indices(&cidr));
        }
    }
    let bare: BTreeSet<&str> = nodes
        .iter()
        .filter(|node| has_range(node).is_none())
        .map(|node| node.metadata.uid())
        .collect();
    pending.retain(|uid, _| bare.contains(uid.as_str()));
    for cidr in pending.values() {
        used.extend(range.indices(cidr));
    }
    let mut free = (0..range.parts()).filter(|index| !used.contains(index));
    let mut actions = Vec::new();
    for node in nodes {
        if has_range(node).is_some() || node.metadata.is_terminating() {
            continue;
        }
        let uid = node.metadata.uid();
        let before = pending.get(uid).cloned();
        match before.or_else(|| free.next().map(|index| range.part(index))) {
            Some(cidr) => {
                pending.insert(uid.to_owned(), cidr.clone());
                let both: Vec<String> = [Some(cidr.clone()), range.counterpart(&cidr)]
                    .into_iter()
                    .flatten()
                    .collect();
                let spec = json!({"spec": {"podCIDR": cidr, "podCIDRs": both}});
                actions.push(Action::patch_seen(node.as_ref(), spec));
            }
            None => actions.push(Action::record(
                node.as_ref(),
                true,
                "CIDRNotAvailable",
                format!("Node {} status is now: CIDRNotAvailable", node.metadata.name()),
            )),
        }
    }
    vec![Action::Sweep(actions)].into()
}

pub struct NodeIpamController {
    nodes: Cache<Node>,
    range: ClusterRange,
    pending: Mutex<PendingCidrs>,
}

impl NodeIpamController {
    pub fn new(informers: &Informers, range: ClusterRange) -> Self {
        Self {
            nodes: informers.of(),
            range,
            pending: Mutex::default(),
        }
    }
}

impl Controller for NodeIpamController {
    fn name(&self) -> &'static str {
        "node-ipam-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        // All nodes share one work queue key. So there is only one plan at a time, and no two nodes get the same range.
        watches.on(&self.nodes, |change| {
            let cidr = |node: &Arc<Node>| node.spec.as_ref().and_then(|spec| spec.pod_cidr.clone());
            let changed = change.old.as_ref().map(cidr) != change.new.as_ref().map(cidr);
            let bare = change.new.as_ref().is_some_and(|node| cidr(node).is_none());
            (changed || bare)
                .then(|| Key::cluster("all"))
                .into_iter()
                .collect()
        });
    }

    fn plan(&self, _key: &Key, _context: &Context) -> Plan {
        let mut pending = self.pending.lock();
        plan(&self.nodes.list(), self.range, &mut pending)
    }
}

#[cfg(test)]
mod tests {
    use super::{ClusterRange, PendingCidrs, plan};
    use crate::action::Action;
    use crate::testing::{flat, object};
    use k8s_openapi::api::core::v1::Node;
    use serde_json::json;
    use std::sync::Arc;

    fn node(name: &str, cidr: Option<&str>) -> Arc<Node> {
        object(json!({"metadata": {"name": name, "uid": name}, "spec": {"podCIDR": cidr}}))
    }

    fn pending(nodes: &[Arc<Node>], range: ClusterRange, remembered: &mut PendingCidrs) -> Vec<String> {
        let cidr = |action: &Action| match action {
            Action::Patch { target, patch, .. } => {
                format!("{} {}", target.key, patch["spec"]["podCIDR"].as_str().unwrap())
            }
            other => other.summary(),
        };
        let plan = plan(nodes, range, remembered);
        flat(&plan.actions).into_iter().map(cidr).collect()
    }

    #[test]
    fn a_range_with_an_unconfirmed_assignment_is_not_assigned_again() {
        let range = ClusterRange::parse("10.244.0.0/16", 24).unwrap();
        let mut remembered = PendingCidrs::new();
        assert_eq!(
            pending(&[node("b", None)], range, &mut remembered),
            ["b 10.244.0.0/24"]
        );
        // Another node joins before the first is seen with its range.
        let both = [node("a", None), node("b", None)];
        assert_eq!(
            pending(&both, range, &mut remembered),
            ["a 10.244.1.0/24", "b 10.244.0.0/24"]
        );
        let seen = [node("a", Some("10.244.1.0/24")), node("b", Some("10.244.0.0/24"))];
        assert!(pending(&seen, range, &mut remembered).is_empty() && remembered.is_empty());
    }

    #[test]
    fn nodes_get_the_lowest_free_ranges_and_keep_them() {
        let range = ClusterRange::parse("10.244.0.0/16", 24).unwrap();
        let nodes = [
            node("a", None),
            node("b", Some("10.244.0.0/24")),
            node("c", Some("10.244.2.0/23")),
            node("d", None),
            node("e", None),
        ];
        assert_eq!(
            pending(&nodes, range, &mut PendingCidrs::new()),
            ["a 10.244.1.0/24", "d 10.244.4.0/24", "e 10.244.5.0/24"]
        );
    }

    #[test]
    fn a_node_has_the_same_place_in_both_families() {
        let range = ClusterRange::parse("10.244.0.0/16,fd00:244::/48", 24).unwrap();
        let plan = plan(
            &[node("a", Some("10.244.0.0/24")), node("b", None)],
            range,
            &mut PendingCidrs::new(),
        );
        let Action::Patch { patch, .. } = flat(&plan.actions)[0] else {
            panic!("{plan:?}");
        };
        assert_eq!(
            patch["spec"]["podCIDRs"],
            json!(["10.244.1.0/24", "fd00:244:0:1::/64"])
        );
        // 256 nodes need 8 bits before the last 64.
        assert!(ClusterRange::parse("10.244.0.0/16,fd00:244::/56", 24).is_ok());
        assert!(ClusterRange::parse("10.244.0.0/16,fd00:244::/57", 24).is_err());
        assert!(ClusterRange::parse("10.244.0.0/16,nonsense", 24).is_err());
    }

    #[test]
    fn an_exhausted_cluster_range_is_told() {
        let range = ClusterRange::parse("10.0.0.0/24", 24).unwrap();
        let told = pending(
            &[node("a", None), node("b", None)],
            range,
            &mut PendingCidrs::new(),
        );
        assert_eq!(
            told,
            [
                "a 10.0.0.0/24",
                "event CIDRNotAvailable: Node b status is now: CIDRNotAvailable"
            ]
        );
        assert!(ClusterRange::parse("10.0.0.0/25", 24).is_err());
    }
}
