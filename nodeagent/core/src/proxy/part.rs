//! The part of the ruleset for one Service: elements of maps and sets, and the structures that they need.

use super::structure::Structure;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

pub(super) const SERVICES: &str = "services";
pub(super) const NODE_PORTS: &str = "nodeports";
/// The dispatch maps for clients inside the cluster, for Services that route them differently from external ones.
pub(super) const INSIDE_SERVICES: &str = "inside_services";
pub(super) const INSIDE_NODE_PORTS: &str = "inside_nodeports";
/// The set of frontends that have `loadBalancerSourceRanges`.
pub(super) const LIMITED: &str = "limited";
/// The sets of allowed source ranges. There is one for each protocol, because in a set with ranges, nft 1.0.6 encodes
/// the protocol in a way that Linux 7 rejects.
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

/// Expands one key and value into the kernel's elements. All source ranges of a frontend form one value, so that the
/// ranges of two Services with the same frontend are never mixed. The kernel would reject them if they overlapped.
pub(super) fn kernel_elements<'a>(
    map: &str,
    key: &'a str,
    value: &'a str,
) -> impl Iterator<Item = (Cow<'a, str>, &'a str)> + use<'a> {
    let has_ranges = ALLOWED.iter().any(|(_, set)| map == *set);
    let ranges = if has_ranges { value } else { "" }.split_whitespace();
    let ranges = ranges.map(move |range| (Cow::Owned(format!("{key} . {range}")), ""));
    ranges.chain((!has_ranges).then_some((Cow::Borrowed(key), value)))
}

#[derive(Debug, Default)]
pub(super) struct Part {
    pub(super) structures: BTreeSet<Structure>,
    /// Map or set → key → value; the value of a set's element is empty.
    pub(super) elements: BTreeMap<String, BTreeMap<String, String>>,
}

impl Part {
    pub(super) fn insert(&mut self, map: &str, key: String, value: String) {
        if let Some(elements) = self.elements.get_mut(map) {
            elements.insert(key, value);
        } else {
            self.elements
                .insert(map.to_owned(), BTreeMap::from([(key, value)]));
        }
    }
}
