//! The canonical form of the subsets of an Endpoints object: each port is listed once, and ports with the same
//! addresses share a subset. Source: `RepackSubsets` in `pkg/api/v1/endpoints/util.go` (1.36).

use super::pods::Port;
use k8s_openapi::api::core::v1::{EndpointAddress, EndpointSubset};
use std::collections::{BTreeMap, BTreeSet};

/// Subsets with more ports than this aren't regrouped. Traffic goes to the same places either way.
const MAX_PORTS: usize = 1000;
/// Nor are they if that would copy an address more often than this.
const MAX_COPIES: usize = 16;

pub(super) struct Subset {
    pub ports: Vec<Port>,
    /// Each address, and whether it is ready.
    pub addresses: Vec<(EndpointAddress, bool)>,
}

impl Subset {
    pub(super) fn from_stored(stored: &EndpointSubset) -> Self {
        let mut addresses = Vec::new();
        for (list, is_ready) in [(&stored.addresses, true), (&stored.not_ready_addresses, false)] {
            addresses.extend(list.iter().flatten().map(|address| (address.clone(), is_ready)));
        }
        Self {
            ports: ports_of(stored),
            addresses,
        }
    }

    pub(super) fn count(&self, is_ready: bool) -> usize {
        self.addresses.iter().filter(|entry| entry.1 == is_ready).count()
    }

    /// Sorts the addresses and removes repetitions. An address that is listed as not ready stays so.
    fn sort_addresses(&mut self) {
        self.addresses
            .sort_by(|a, b| (identity(&a.0), a.1).cmp(&(identity(&b.0), b.1)));
        self.addresses.dedup_by(|a, b| identity(&a.0) == identity(&b.0));
    }

    fn members(&self) -> impl Iterator<Item = ((&str, Option<&str>), bool)> {
        self.addresses.iter().map(|entry| (identity(&entry.0), entry.1))
    }

    fn has_port(&self, name: &str) -> bool {
        self.ports.iter().any(|port| port.name == name)
    }
}

/// The sorted ports of a stored subset.
pub(super) fn ports_of(stored: &EndpointSubset) -> Vec<Port> {
    let mut ports: Vec<_> = stored
        .ports
        .iter()
        .flatten()
        .map(|port| Port {
            name: port.name.clone().unwrap_or_default(),
            port: port.port,
            protocol: port.protocol.clone().unwrap_or_else(|| "TCP".into()),
            app_protocol: port.app_protocol.clone(),
        })
        .collect();
    ports.sort();
    ports
}

/// The canonical form, with subsets, ports and addresses in order.
pub(super) fn repack(mut subsets: Vec<Subset>) -> Vec<Subset> {
    match by_port(&subsets) {
        Some(parts) => subsets = merged(parts),
        None => subsets.iter_mut().for_each(Subset::sort_addresses),
    }
    for subset in &mut subsets {
        subset.ports.sort();
    }
    subsets.sort_by(|a, b| a.ports.cmp(&b.ports));
    subsets
}

/// One subset for all ports that are listed in the same subsets. `None` if these must stay as they are.
fn by_port(subsets: &[Subset]) -> Option<Vec<Subset>> {
    if subsets.len() < 2 {
        return None;
    }
    // The key `None` stands for subsets without ports.
    let mut listings: BTreeMap<Option<&Port>, BTreeSet<usize>> = BTreeMap::new();
    for (at, subset) in subsets.iter().enumerate() {
        let portless = subset.ports.is_empty().then_some(None);
        for port in subset.ports.iter().map(Some).chain(portless) {
            listings.entry(port).or_default().insert(at);
        }
    }
    if listings.len() > MAX_PORTS {
        return None;
    }
    let mut classes: BTreeMap<BTreeSet<usize>, Vec<Port>> = BTreeMap::new();
    for (port, sources) in listings {
        classes.entry(sources).or_default().extend(port.cloned());
    }
    let mut copies = vec![0_usize; subsets.len()];
    for at in classes.keys().flatten() {
        copies[*at] += 1;
    }
    if copies.iter().any(|count| *count > MAX_COPIES) {
        return None;
    }
    let parts = classes.into_iter().map(|(sources, ports)| {
        let addresses = sources.into_iter().flat_map(|at| &subsets[at].addresses);
        Subset {
            ports,
            addresses: addresses.cloned().collect(),
        }
    });
    Some(parts.collect())
}

/// Joins subsets with the same addresses, unless that would repeat a port's name, which no slice may.
fn merged(mut subsets: Vec<Subset>) -> Vec<Subset> {
    subsets.iter_mut().for_each(Subset::sort_addresses);
    subsets.sort_by(|a, b| a.members().cmp(b.members()));
    subsets.dedup_by(|later, earlier| {
        let joins = later.members().eq(earlier.members())
            && !later.ports.iter().any(|port| earlier.has_port(&port.name));
        if joins {
            earlier.ports.append(&mut later.ports);
        }
        joins
    });
    subsets
}

fn identity(address: &EndpointAddress) -> (&str, Option<&str>) {
    let uid = address
        .target_ref
        .as_ref()
        .and_then(|target| target.uid.as_deref());
    (address.ip.as_str(), uid)
}
