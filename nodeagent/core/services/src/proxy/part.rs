//! The part of the ruleset for one Service: elements of maps and sets, and the shared chains that
//! they refer to.

use super::structure::Structure;
use netlink::nftables::{Data, Tuple};
use std::collections::{BTreeMap, BTreeSet};

pub(super) const SERVICES: &str = "services";
pub(super) const NODE_PORTS: &str = "nodeports";
/// The verdict maps for in-cluster clients. They hold the Services that route internal and external clients
/// differently.
pub(super) const INSIDE_SERVICES: &str = "inside_services";
pub(super) const INSIDE_NODE_PORTS: &str = "inside_nodeports";
/// The set of frontends (Service address, protocol and port) that have `loadBalancerSourceRanges`.
pub(super) const LIMITED: &str = "limited";
/// The sets of allowed source ranges. There is one for each protocol, because in a set with ranges, nft 1.0.6
/// encodes the protocol in a way that Linux 7 rejects.
pub(super) const ALLOWED: [(&str, &str); 3] = [
    ("tcp", "allowed_tcp"),
    ("udp", "allowed_udp"),
    ("sctp", "allowed_sctp"),
];
pub(super) const HAIRPIN: &str = "hairpin";
pub(super) const REJECTED: &str = "rejected";
pub(super) const REJECTED_PORTS: &str = "rejected_ports";
pub(super) const DROPPED: &str = "dropped";
pub(super) const DROPPED_PORTS: &str = "dropped_ports";

/// What a map or set has for a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Value {
    /// The key is an element of a set.
    Member,
    Data(Data),
    /// A frontend's source ranges, each of which forms an element together with the key. They are one value,
    /// so if two Services share a frontend, their ranges are never mixed. That could cause overlaps, which
    /// the kernel rejects.
    Ranges(Vec<String>),
}

impl Value {
    pub(super) fn data(&self) -> Option<&Data> {
        match self {
            Self::Data(data) => Some(data),
            Self::Member | Self::Ranges(_) => None,
        }
    }

    /// Returns the keys of the kernel's elements, in the syntax of `nft`.
    pub(super) fn kernel_keys(&self, key: &Tuple) -> Vec<String> {
        match self {
            Self::Ranges(ranges) => ranges.iter().map(|range| format!("{key} . {range}")).collect(),
            Self::Member | Self::Data(_) => vec![key.to_string()],
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Part {
    pub(super) structures: BTreeSet<Structure>,
    /// The elements' values, by the name of the map or set and then by key.
    pub(super) elements: BTreeMap<String, BTreeMap<Tuple, Value>>,
}

impl Part {
    pub(super) fn insert(&mut self, map: &str, key: Tuple, value: Value) {
        if let Some(elements) = self.elements.get_mut(map) {
            elements.insert(key, value);
        } else {
            self.elements
                .insert(map.to_owned(), BTreeMap::from([(key, value)]));
        }
    }
}
