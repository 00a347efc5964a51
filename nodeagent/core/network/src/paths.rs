//! Decides which probes a node sends to its peers, and what their answers mean.
//!
//! - Kernels answer the probes, so a peer's agent may be busy, stopped or of any release.
//! - Time is counted in rounds. An agent that gets no CPU sends no probe, and so misses none.
//! - A firewall may drop one kind of probe. After the first miss, all kinds are sent, and any answer counts.

mod endpoints;
mod packets;
mod path;
mod probe;
#[cfg(test)]
mod tests;

pub use endpoints::Endpoints;
pub use packets::Sender;
pub use probe::{Answer, Echo, Probe};

use crate::pod_routes::{OverlayPeers, PodRoutes, RouteOrigin};
use ipnet::{IpNet, Ipv4Net};
use kuberules::hash::fnv1a;
use kuberules::network_conditions::PathFaults;
use path::{Path, gateway};
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

/// The time between sending a round of probes and reading the answers. Later ones count for a later round.
pub const ROUND: Duration = Duration::from_millis(400);
const MAX_PEERS: usize = 32;
/// If the direct route fails for this many peers and works for none, the fault is taken to be this node's.
const MANY_PEERS: usize = 5;

/// A node's paths to the peers that it probes.
#[derive(Default)]
pub struct Paths {
    own: Option<Ipv4Net>,
    paths: BTreeMap<Ipv4Net, Path>,
    published: OverlayPeers,
    /// The published peers that exist, but aren't probed.
    unprobed: BTreeSet<Ipv4Addr>,
    round: u32,
}

impl Paths {
    /// Chooses the nodes that follow this one on a ring, so that each node is probed by equally many.
    pub fn follow(&mut self, origin: &RouteOrigin, plan: &PodRoutes) {
        self.own = plan.own;
        let position = |range: &Ipv4Net| fnv1a(&range.network().octets());
        let start = plan.own.as_ref().map_or(0, position);
        let mut ring: Vec<_> = plan.others.iter().collect();
        ring.sort_by_cached_key(|(range, _)| position(range).wrapping_sub(start));
        let mut before = std::mem::take(&mut self.paths);
        self.published = plan.overlay_peers.clone();
        self.unprobed.clear();
        for (range, route) in ring {
            if self.paths.len() < MAX_PEERS {
                let known = before
                    .remove(range)
                    .filter(|path| path.route.node_address == route.node_address);
                let mut path = known.unwrap_or_else(|| Path::new(*range, route.clone()));
                path.follow(route, origin.mtu(route.carrier));
                self.paths.insert(*range, path);
            } else if matches!(&self.published, OverlayPeers::Listed(all) if all.contains(&route.node_address))
            {
                self.unprobed.insert(route.node_address);
            }
        }
    }

    /// Returns this node's address in the pod network. `None` if there is nothing to probe.
    pub fn source(&self) -> Option<Ipv4Addr> {
        self.own.filter(|_| !self.paths.is_empty()).map(gateway)
    }

    /// Begins a round. Without NetworkPolicies, a peer's endpoints must answer, and not only its node.
    pub fn probes(&mut self, endpoints: &Endpoints, has_no_policies: bool) -> Vec<Probe> {
        self.round = self.round.wrapping_add(1);
        let round = self.round;
        self.paths
            .values_mut()
            .flat_map(|path| path.probes(round, endpoints, has_no_policies))
            .collect()
    }

    /// Ends a round.
    pub fn record(&mut self, answers: &[Answer]) {
        for path in self.paths.values_mut() {
            path.record(answers);
        }
    }

    /// Returns the addresses that Services should avoid.
    pub fn avoided(&self) -> Vec<IpNet> {
        self.paths.values().flat_map(Path::avoided).collect()
    }

    /// Whether each path has either worked or is among the [`Self::faults`].
    pub fn is_judged(&self) -> bool {
        self.paths.values().all(Path::is_judged)
    }

    /// Returns the faults that have lasted for some seconds.
    pub fn faults(&self) -> PathFaults {
        let names = |has_fault: fn(&Path) -> bool| {
            let faulty = self.paths.values().filter(|path| has_fault(path));
            faulty.map(|path| path.route.node.clone()).collect::<Vec<_>>()
        };
        PathFaults {
            silent: names(Path::is_silent),
            narrow: names(Path::is_narrow),
            lossy: names(|path| path.is_lossy),
        }
    }

    /// Returns what this node should publish, if that differs from what its Node has.
    pub fn overlay_change(&self) -> Option<OverlayPeers> {
        let on_link = || self.paths.values().filter(|path| path.has_choice());
        let is_filtered = on_link().any(Path::works_only_in_overlay);
        let wanting = on_link()
            .filter(|path| path.wants_overlay(self.published.has(path.route.node_address), is_filtered));
        let mut machines: BTreeSet<_> = wanting.map(|path| path.route.node_address).collect();
        let wanted = match self.published {
            OverlayPeers::Always => return None,
            OverlayPeers::All if !machines.is_empty() || on_link().next().is_none() => return None,
            _ if machines.len() >= MANY_PEERS && !on_link().any(Path::works_directly) => OverlayPeers::All,
            _ => {
                machines.extend(self.unprobed.iter().take(MAX_PEERS));
                OverlayPeers::Listed(machines)
            }
        };
        (wanted != self.published).then_some(wanted)
    }
}
