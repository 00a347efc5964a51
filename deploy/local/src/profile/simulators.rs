//! How simulated nodes are distributed. Each zone has one machine, called a simulator, that runs all its nodes.

use super::{Machine, Profile, Role};
use anyhow::ensure;

/// The number of zones in a cluster without regions.
const ZONES: u8 = 3;
/// IPv4 pod ranges, each with the number of nodes that get a /24 of it.
const SMALL_POD_RANGE: (&str, usize) = ("10.244.0.0/16", 256);
const LARGE_POD_RANGE: (&str, usize) = ("10.160.0.0/11", 8192);

impl Profile {
    /// Sets the number of simulated nodes, and adds the simulators that they need.
    ///
    /// # Errors
    /// When the pod range is too small, or a node has the address of a simulator.
    pub fn simulate(&mut self, count: u16, is_new: bool) -> anyhow::Result<()> {
        self.large_pod_range |= is_new && count > 0;
        // Without flags, `trireme init` has chosen the range.
        let is_unknown = self.topology.is_some() && self.network_flags().is_empty();
        let (range, room) = self.pod_range();
        let room = room.saturating_sub(self.with_runtime().count());
        ensure!(
            is_unknown || usize::from(count) <= room,
            "the pod range {range} has room for {room} simulated nodes; \
             a cluster that is created with --simulated-nodes has {} nodes at most",
            LARGE_POD_RANGE.1
        );
        self.simulated_nodes = (count > 0).then_some(count);
        self.grow(
            Role::Simulator,
            self.zones().min(u8::try_from(count).unwrap_or(u8::MAX)),
        )
    }

    /// Returns how many nodes a simulator runs.
    pub fn share_of(&self, simulator: &Machine) -> u16 {
        let earlier = u16::from(simulator.number.saturating_sub(1));
        let left = self.simulated_nodes.unwrap_or(0).saturating_sub(earlier);
        left.div_ceil(self.zones().into())
    }

    /// Returns the zone of a simulator's nodes. Each region is also a zone.
    pub fn zone_of(&self, simulator: &Machine) -> String {
        let region = self.region_of(simulator);
        region.map_or_else(|| format!("zone-{}", simulator.number), str::to_owned)
    }

    /// Whether one of this cluster's simulators, present or past, would give a node this name.
    pub fn names_simulated_node(&self, node: &str) -> bool {
        let simulator = node.rsplit_once('-').map(|(simulator, _)| simulator);
        (1..=self.zones()).any(|number| Some(&*Role::Simulator.name(&self.name, number)) == simulator)
    }

    pub(super) fn pod_range(&self) -> (&'static str, usize) {
        if self.large_pod_range {
            LARGE_POD_RANGE
        } else {
            SMALL_POD_RANGE
        }
    }

    fn zones(&self) -> u8 {
        self.regions
            .as_ref()
            .map_or(ZONES, |regions| regions.names.count())
    }
}

#[cfg(test)]
mod tests {
    use super::{Profile, Role};

    fn profile() -> Profile {
        Profile::parse(r#"{"version": 1, "name": "blue", "slot": 0, "nodes": []}"#).unwrap()
    }

    #[test]
    fn nodes_are_spread_evenly_over_the_zones() {
        let mut profile = profile();
        for (count, expected) in [(2, &[1, 1][..]), (1000, &[334, 333, 333]), (1, &[1, 0, 0])] {
            profile.simulate(count, true).unwrap();
            let shares = Vec::from_iter(profile.simulators.iter().map(|machine| profile.share_of(machine)));
            assert_eq!(shares, expected);
        }
        assert!(profile.names_simulated_node("blue-sim-3-17"));
        assert!(!profile.names_simulated_node("simulated-17"));
    }

    #[test]
    fn an_existing_cluster_keeps_its_pod_range() {
        let mut profile = profile();
        assert!(profile.simulate(257, false).is_err());
        profile.simulate(256, false).unwrap();
        assert_eq!(profile.network_flags(), [""; 0]);
        profile.simulate(257, true).unwrap();
        assert_eq!(profile.network_flags(), ["--pod-cidr", "10.160.0.0/11"]);
    }

    #[test]
    fn a_simulator_does_not_take_the_address_of_a_node() {
        let mut profile = profile();
        profile.grow(Role::Node, 222).unwrap();
        let error = profile.simulate(1, false).unwrap_err().to_string();
        assert_eq!(error, "there is no room for blue-sim-1: blue-222 has its address");
    }
}
