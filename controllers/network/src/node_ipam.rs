//! Node IPAM: assigns a pod CIDR to every node. Source: `pkg/controller/nodeipam/ipam/range_allocator.go`,
//! `cidrset` (1.36).

use controllers_runtime::action::{Action, Plan};
use controllers_runtime::object::{Key, MetaView};
use controllers_runtime::runner::{Cache, Context, Controller, Informers, Watches};
use k8s_openapi::api::core::v1::Node;
use kubeclient::Index;
use parking_lot::Mutex;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

/// The prefix length of a node's IPv6 range, as upstream (`--node-cidr-mask-size-ipv6`).
const V6_PREFIX: u8 = 64;

/// The cluster CIDR, divided into equal IPv4 subnets for nodes.
/// With dual stack, each node also gets an IPv6 /64.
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

    /// The index of the node subnet at which an IPv6 `range` begins.
    fn index_v6(self, range: &str) -> Option<u32> {
        let offset = parse_v6(range)?.0.checked_sub(self.base_v6?)?;
        u32::try_from(offset >> (128 - u32::from(V6_PREFIX))).ok()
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
        let start = u64::from(self.base);
        let end = u64::from(self.base) + size(self.prefix);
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
    let address: Ipv4Addr = address.parse().ok()?;
    let prefix: u8 = prefix.parse().ok()?;
    if prefix > 32 {
        return None;
    }
    let mask = u32::MAX.checked_shl(32 - u32::from(prefix)).unwrap_or(0);
    Some((u32::from(address) & mask, prefix))
}

fn parse_v6(text: &str) -> Option<(u128, u8)> {
    let (address, prefix) = text.trim().split_once('/')?;
    let address: Ipv6Addr = address.parse().ok()?;
    let prefix: u8 = prefix.parse().ok()?;
    let mask = u128::MAX
        .checked_shl(128_u32.checked_sub(prefix.into())?)
        .unwrap_or(0);
    Some((u128::from(address) & mask, prefix))
}

/// What the controller remembers from one plan to the next.
#[derive(Default)]
pub struct Allocator {
    /// Pod CIDRs that were assigned but aren't visible in the cache yet, by node uid.
    /// They stay reserved because a write may have succeeded although its response was lost.
    pending: BTreeMap<String, String>,
    /// The subnet at which the search for a free one continues, as upstream's `nextCandidate`.
    next: u32,
}

impl Allocator {
    /// Offers a deleted node's subnet next. So a node that registers again usually keeps the
    /// addresses of its pods.
    fn release(&mut self, cidr: &str, range: ClusterRange) {
        self.next = self.next.min(range.indices(cidr).next().unwrap_or(u32::MAX));
    }
}

fn pod_cidr(node: &Node) -> Option<&str> {
    node.spec
        .as_ref()?
        .pod_cidr
        .as_deref()
        .filter(|cidr| !cidr.is_empty())
}

/// The name of the index of nodes by the numbers of their subnets, and its value for a node
/// without a pod CIDR.
const SUBNETS: &str = "pod-subnet";
const BARE: &str = "none";

fn subnets(node: &Node, range: ClusterRange) -> Vec<String> {
    let listed = node.spec.iter().flat_map(|spec| spec.pod_cidrs.iter().flatten());
    let cidrs = listed.map(String::as_str).chain(pod_cidr(node));
    // kube-controller-manager may have given the node different places in the two families.
    let indices = cidrs.flat_map(|cidr| range.indices(cidr).chain(range.index_v6(cidr)));
    indices
        .into_iter()
        .collect::<BTreeSet<_>>()
        .into_iter()
        .map(|index| index.to_string())
        .chain(pod_cidr(node).is_none().then(|| BARE.to_owned()))
        .collect()
}

/// Assigns a pod CIDR to each of the `bare` nodes, which have none. A node with a pending CIDR gets that CIDR
/// again. Other nodes get the next subnet for which `is_used` is false.
pub fn plan(
    bare: &[Arc<Node>],
    is_used: impl Fn(u32) -> bool,
    range: ClusterRange,
    allocator: &mut Allocator,
) -> Plan {
    let Allocator { pending, next } = allocator;
    let uids: BTreeSet<&str> = bare.iter().map(|node| node.metadata.uid()).collect();
    // Another leader may have given a pending CIDR to another node.
    pending.retain(|uid, cidr| uids.contains(uid.as_str()) && !range.indices(cidr).any(&is_used));
    let reserved: BTreeSet<u32> = pending.values().flat_map(|cidr| range.indices(cidr)).collect();
    let mut free = (*next..range.parts())
        .chain(0..*next)
        .filter(|index| !reserved.contains(index) && !is_used(*index))
        .inspect(|index| *next = index + 1);
    let mut actions = Vec::new();
    for node in bare.iter().filter(|node| !node.metadata.is_terminating()) {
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
                format!(
                    "Node {} status is now: CIDRNotAvailable: every /{} of the pod range {}/{} is in use; delete a Node \
                     that is gone for good, or create a cluster with a larger --pod-cidr",
                    node.metadata.name(),
                    range.node_prefix,
                    Ipv4Addr::from(range.base),
                    range.prefix
                ),
            )),
        }
    }
    vec![Action::Sweep(actions)].into()
}

pub struct NodeIpamController {
    nodes: Cache<Node>,
    range: ClusterRange,
    by_subnet: Index<Node>,
    allocator: Arc<Mutex<Allocator>>,
}

impl NodeIpamController {
    pub fn new(informers: &Informers, range: ClusterRange) -> Self {
        let nodes = informers.cache::<Node>();
        Self {
            by_subnet: nodes.index(SUBNETS, move |node| subnets(node, range)),
            nodes,
            range,
            allocator: Arc::default(),
        }
    }
}

impl Controller for NodeIpamController {
    fn name(&self) -> &'static str {
        "node-ipam-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        // All nodes share one work queue key. So there is only one plan at a time, and no two
        // nodes get the same range.
        let allocator = Arc::clone(&self.allocator);
        let range = self.range;
        watches.on(&self.nodes, move |change| {
            let cidr = |node: &Arc<Node>| pod_cidr(node).map(str::to_owned);
            let changed = change.old.as_ref().map(cidr) != change.new.as_ref().map(cidr);
            if let Some(freed) = change.old.as_deref().and_then(pod_cidr).filter(|_| changed) {
                allocator.lock().release(freed, range);
            }
            let bare = change.new.as_ref().is_some_and(|node| cidr(node).is_none());
            (changed || bare)
                .then(|| Key::cluster("all"))
                .into_iter()
                .collect()
        });
    }

    fn plan(&self, _key: &Key, _context: &Context) -> Plan {
        let is_used = |index: u32| self.by_subnet.count(&index.to_string()) > 0;
        plan(
            &self.by_subnet.get(BARE),
            is_used,
            self.range,
            &mut self.allocator.lock(),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::{Allocator, ClusterRange, pod_cidr, subnets};
    use controllers_runtime::action::{Action, Plan};
    use controllers_runtime::testing::{flat, object};
    use k8s_openapi::api::core::v1::Node;
    use serde_json::json;
    use std::sync::Arc;

    fn node(name: &str, cidr: Option<&str>) -> Arc<Node> {
        object(json!({"metadata": {"name": name, "uid": name}, "spec": {"podCIDR": cidr}}))
    }

    fn plan(nodes: &[Arc<Node>], range: ClusterRange, allocator: &mut Allocator) -> Plan {
        let used: Vec<String> = nodes.iter().flat_map(|node| subnets(node, range)).collect();
        let mut bare = nodes.to_vec();
        bare.retain(|node| pod_cidr(node).is_none());
        super::plan(&bare, |index| used.contains(&index.to_string()), range, allocator)
    }

    #[test]
    fn each_of_5000_registrations_looks_at_one_subnet() {
        let range = ClusterRange::parse("10.160.0.0/11", 24).unwrap();
        let mut allocator = Allocator::default();
        let visits = std::cell::Cell::new(0);
        for number in 0..5000 {
            let is_used = |index| {
                visits.set(visits.get() + 1);
                index < number
            };
            super::plan(
                &[node(&format!("n{number}"), None)],
                is_used,
                range,
                &mut allocator,
            );
        }
        assert_eq!(visits.get(), 5000);
        assert_eq!(allocator.pending["n4999"], "10.179.135.0/24");
    }

    #[test]
    fn the_range_of_a_deleted_node_is_used_next() {
        let range = ClusterRange::parse("10.0.0.0/16", 24).unwrap();
        let mut allocator = Allocator::default();
        pending(&[node("a", None), node("b", None)], range, &mut allocator);
        allocator.release("10.0.0.0/24", range);
        let nodes = [node("b", Some("10.0.1.0/24")), node("c", None), node("d", None)];
        assert_eq!(
            pending(&nodes, range, &mut allocator),
            ["c 10.0.0.0/24", "d 10.0.2.0/24"]
        );
    }

    #[test]
    fn a_pending_range_that_another_leader_has_assigned_is_given_up() {
        let range = ClusterRange::parse("10.0.0.0/16", 24).unwrap();
        let mut allocator = Allocator::default();
        pending(&[node("a", None)], range, &mut allocator);
        let nodes = [node("a", None), node("b", Some("10.0.0.0/24"))];
        assert_eq!(pending(&nodes, range, &mut allocator), ["a 10.0.1.0/24"]);
    }

    fn pending(nodes: &[Arc<Node>], range: ClusterRange, remembered: &mut Allocator) -> Vec<String> {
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
        let mut remembered = Allocator::default();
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
        assert!(pending(&seen, range, &mut remembered).is_empty() && remembered.pending.is_empty());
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
            pending(&nodes, range, &mut Allocator::default()),
            ["a 10.244.1.0/24", "d 10.244.4.0/24", "e 10.244.5.0/24"]
        );
    }

    #[test]
    fn a_node_has_the_same_place_in_both_families() {
        let range = ClusterRange::parse("10.244.0.0/16,fd00:244::/48", 24).unwrap();
        let plan = plan(
            &[node("a", Some("10.244.0.0/24")), node("b", None)],
            range,
            &mut Allocator::default(),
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
            &mut Allocator::default(),
        );
        assert_eq!(
            told,
            [
                "a 10.0.0.0/24",
                "event CIDRNotAvailable: Node b status is now: CIDRNotAvailable: every /24 of the pod range 10.0.0.0/24 \
                 is in use; delete a Node that is gone for good, or create a cluster with a larger --pod-cidr"
            ]
        );
        assert!(ClusterRange::parse("10.0.0.0/25", 24).is_err());
    }

    #[test]
    fn the_ipv6_range_of_an_imported_node_is_not_assigned_again() {
        let range = ClusterRange::parse("10.244.0.0/16,fd00:244::/48", 24).unwrap();
        let spec = json!({"podCIDR": "10.244.0.0/24", "podCIDRs": ["10.244.0.0/24", "fd00:244:0:1::/64"]});
        let nodes = [
            object(json!({"metadata": {"name": "a"}, "spec": spec})),
            node("b", None),
        ];
        assert_eq!(
            pending(&nodes, range, &mut Allocator::default()),
            ["b 10.244.2.0/24"]
        );
    }
}
