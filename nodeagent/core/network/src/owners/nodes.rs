//! Decides which Node gets a pod CIDR and an address.
//!
//! Of two Nodes with conflicting claims, the one that the machine has routed to wins, and otherwise the older
//! one. Age alone wouldn't do, because an old Node can change its address at any time.

use super::{Owner, PublicKey, Reservations, contains, overlap, special};
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

/// The shortest IPv4 and IPv6 prefixes that pass as a node's pod CIDR outside the configured range.
const WIDEST_V4: u8 = 16;
const WIDEST_V6: u8 = 48;

/// What was granted earlier, as the kernel has it. So it outlasts a restart of the process.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Held {
    /// The pod CIDRs of other machines, each with the machine's address.
    pub(crate) routes: BTreeSet<(IpNet, IpAddr)>,
    pub(crate) keys: BTreeSet<(IpNet, PublicKey)>,
    /// This machine's addresses in the pod network.
    pub(crate) local: Vec<IpAddr>,
}

/// What a machine has given to the WireGuard peer of a pod CIDR.
/// It is saved, because a reboot empties the kernel.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    pub(crate) pods: String,
    pub(crate) key: String,
    /// `None` if another peer owns the address.
    pub(crate) address: Option<IpAddr>,
}

impl Held {
    /// Adds the saved grants for those pod CIDRs of which the kernel has no peer.
    pub fn recall(&mut self, saved: &[Grant]) {
        let present: BTreeSet<_> = self.keys.iter().map(|(range, _)| *range).collect();
        for grant in saved {
            if let Ok(range) = grant.pods.parse::<IpNet>()
                && !present.contains(&range)
            {
                self.keys
                    .extend(PublicKey::parse(&grant.key).map(|key| (range, key)));
                self.routes.extend(grant.address.map(|address| (range, address)));
            }
        }
    }
}

/// The machine that judges the claims.
pub(crate) struct Machine<'a> {
    pub node_name: Option<&'a str>,
    pub address: Ipv4Addr,
    pub subnets: &'a [IpNet],
    pub reserved: &'a Reservations,
    pub held: &'a Held,
}

pub(crate) struct NodeClaim<'a> {
    pub name: &'a str,
    pub range: Ipv4Net,
    pub range_v6: Option<Ipv6Net>,
    /// `None` if the node has just registered.
    pub address: Option<Ipv4Addr>,
    /// Whether the address is one of the judging machine.
    pub is_here: bool,
    created_at: Option<Timestamp>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NodeRefusal {
    #[error("its podCIDR {0:?} is not an IPv4 CIDR")]
    Invalid(String),
    #[error("its podCIDR {0} is outside the cluster's pod range")]
    Outside(IpNet),
    #[error("its podCIDR {0} conflicts with {1}")]
    Range(IpNet, Owner),
    #[error("its address {0} conflicts with {1}")]
    Address(Ipv4Addr, Owner),
}

#[derive(Default)]
pub(crate) struct NodeOwners<'a> {
    /// The Nodes that get their pod CIDRs, in the order of their precedence.
    pub granted: Vec<NodeClaim<'a>>,
    pub refused: BTreeMap<&'a str, NodeRefusal>,
    /// The Node that owns each reported address.
    pub addresses: BTreeMap<IpAddr, &'a str>,
    /// The granted pod CIDRs by their first address. They never overlap.
    ranges: BTreeMap<IpAddr, (IpNet, &'a str)>,
}

impl<'a> NodeOwners<'a> {
    pub fn new(nodes: &'a [Arc<Node>], machine: &Machine<'_>) -> Self {
        let mut owners = Self::default();
        let mut claims = Vec::new();
        for node in nodes {
            match NodeClaim::read(node, machine) {
                Ok(claim) => claims.extend(claim),
                Err(refusal) => owners.refused.extend([(name(node), refusal)]),
            }
        }
        let confirmed = confirmed_ranges(&claims, machine.reserved);
        claims.sort_by_cached_key(|claim| (!claim.is_held(machine.held), claim.created_at, claim.name));
        claims.retain(|claim| {
            let refusal = claim
                .ranges()
                .find_map(|range| owners.refuse_range(range, machine, &confirmed));
            if let Some(refusal) = refusal {
                owners.refused.insert(claim.name, refusal);
                return false;
            }
            owners
                .ranges
                .extend(claim.ranges().map(|range| (range.network(), (range, claim.name))));
            if let Some(address) = claim.address {
                owners.addresses.entry(address.into()).or_insert(claim.name);
            }
            true
        });
        for claim in claims {
            match owners.refuse_address(&claim, machine) {
                Some(refusal) => owners.refused.extend([(claim.name, refusal)]),
                None => owners.granted.push(claim),
            }
        }
        // A Node without routes still has an agent, which API servers must reach.
        for node in nodes {
            if let Some(address) = address(node) {
                owners.addresses.entry(address.into()).or_insert(name(node));
            }
        }
        owners
    }

    fn refuse_range(&self, range: IpNet, machine: &Machine<'_>, confirmed: &[IpNet]) -> Option<NodeRefusal> {
        let reserved = machine.reserved;
        if let Some(owner) = reserved
            .range_owner(range, machine.subnets)
            .or_else(|| self.pods_in(range))
        {
            return Some(NodeRefusal::Range(range, owner));
        }
        // Within the cluster's range, a pod CIDR beats an address.
        // Otherwise any Node could cut off another's pods.
        if reserved.pods.iter().any(|cluster| cluster.contains(&range)) {
            return None;
        }
        let is_v4 = range.addr().is_ipv4();
        let widest = if is_v4 { WIDEST_V4 } else { WIDEST_V6 };
        if range.prefix_len() < widest || confirmed.iter().any(|cluster| cluster.addr().is_ipv4() == is_v4) {
            return Some(NodeRefusal::Outside(range));
        }
        let (_, node) = self.addresses.range(range.network()..=range.broadcast()).next()?;
        Some(NodeRefusal::Range(range, Owner::Node((*node).to_owned())))
    }

    fn refuse_address(&self, claim: &NodeClaim<'_>, machine: &Machine<'_>) -> Option<NodeRefusal> {
        let address = claim.address?;
        let single = IpAddr::V4(address);
        let owner = if claim.is_here {
            let own = machine.node_name.filter(|own| *own != claim.name);
            own.map(|own| Owner::Node(own.to_owned()))
        } else {
            let services = contains(&machine.reserved.services, single).then_some(Owner::Services);
            let reserved = special(single.into()).or(services);
            let reserved = reserved.filter(|_| !contains(machine.subnets, single));
            self.pods_in(single.into()).or(reserved)
        };
        Some(NodeRefusal::Address(address, owner?))
    }

    /// Returns a Node whose pod CIDR overlaps `range`.
    fn pods_in(&self, range: IpNet) -> Option<Owner> {
        let (_, (last, node)) = self.ranges.range(..=range.broadcast()).next_back()?;
        overlap(*last, range).then(|| Owner::Node((*node).to_owned()))
    }
}

/// Returns the configured pod ranges that the oldest Node has its pod CIDRs from. The others say nothing
/// about Nodes: the machine may have only the flag's default, or the Nodes were imported.
fn confirmed_ranges(claims: &[NodeClaim<'_>], reserved: &Reservations) -> Vec<IpNet> {
    let first = claims.iter().map(|claim| claim.created_at).min();
    let is_used = |cluster: &IpNet| {
        let oldest = claims.iter().filter(|claim| Some(claim.created_at) == first);
        oldest
            .flat_map(NodeClaim::ranges)
            .any(|range| cluster.contains(&range))
    };
    reserved.pods.iter().copied().filter(is_used).collect()
}

impl<'a> NodeClaim<'a> {
    /// Returns `None` if the Node has no pod CIDR yet.
    fn read(node: &'a Node, machine: &Machine<'_>) -> Result<Option<Self>, NodeRefusal> {
        let text = node.spec.as_ref().and_then(|spec| spec.pod_cidr.as_deref());
        let Some(text) = text.filter(|text| !text.is_empty()) else {
            return Ok(None);
        };
        let Some(IpNet::V4(range)) = kuberules::address::sloppy_cidr(text) else {
            return Err(NodeRefusal::Invalid(text.to_owned()));
        };
        let mut both = node.spec.iter().flat_map(|spec| spec.pod_cidrs.iter().flatten());
        let is_own = machine.node_name == Some(name(node));
        let address = is_own.then_some(machine.address).or_else(|| address(node));
        Ok(Some(Self {
            name: name(node),
            range: range.trunc(),
            range_v6: both.find_map(|text| match kuberules::address::sloppy_cidr(text)? {
                IpNet::V6(range) => Some(range.trunc()),
                IpNet::V4(_) => None,
            }),
            address,
            is_here: address.is_some_and(|address| {
                address == machine.address || machine.subnets.iter().any(|subnet| subnet.addr() == address)
            }),
            created_at: node.metadata.creation_timestamp.as_ref().map(|time| time.0),
        }))
    }

    fn ranges(&self) -> impl Iterator<Item = IpNet> + use<> {
        [IpNet::V4(self.range)]
            .into_iter()
            .chain(self.range_v6.map(IpNet::V6))
    }

    fn is_held(&self, held: &Held) -> bool {
        let range = IpNet::V4(self.range);
        if self.is_here {
            return held.local.iter().any(|address| range.contains(address));
        }
        self.address
            .is_some_and(|address| held.routes.contains(&(range, address.into())))
    }
}

fn name(node: &Node) -> &str {
    node.metadata.name.as_deref().unwrap_or_default()
}

fn address(node: &Node) -> Option<Ipv4Addr> {
    let addresses = node
        .status
        .iter()
        .flat_map(|status| status.addresses.iter().flatten());
    let mut internal = addresses.filter(|address| address.type_ == "InternalIP");
    internal.find_map(|address| address.address.parse().ok())
}
