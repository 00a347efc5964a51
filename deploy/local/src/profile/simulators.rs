//! How simulated nodes are distributed. Each zone has one machine, called a simulator, that runs
//! all its nodes.

use super::{Machine, Profile, Role};
use anyhow::ensure;
use trireme_config::flags::{ClusterNetwork, LARGE_POD_CIDR, Ranges};
use trireme_config::saved::saved_server;

/// The number of zones in a cluster without regions.
const ZONES: u8 = 3;
/// The prefix length of a node's part of the IPv4 pod range.
const NODE_PREFIX: u8 = 24;

impl Profile {
    /// Sets the number of simulated nodes, and adds the simulators that they need.
    ///
    /// # Errors
    /// When the pod range is too small, or a node has the address of a simulator.
    pub fn simulate(&mut self, count: u16, is_new: bool) -> anyhow::Result<()> {
        self.large_pod_range |= is_new && count > 0;
        // Without flags, `trireme init` chooses the range.
        let is_chosen_by_init = self.topology.is_some() && self.network_flags().is_empty();
        let planned = (!is_chosen_by_init).then(|| self.pod_range());
        if let Some(range) = self.saved_pod_range()?.or(planned) {
            self.check_room(count, range)?;
        }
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

    /// Returns the IPv4 pod range that the profile asks for.
    pub(super) fn pod_range(&self) -> Ranges {
        let mut range = ClusterNetwork::default().pod_cidr;
        if self.large_pod_range {
            range.v4 = LARGE_POD_CIDR;
        }
        range
    }

    /// Returns the saved pod range, or else the one that the profile asks for.
    pub fn actual_pod_range(&self) -> Ranges {
        let saved = self.saved_pod_range().ok().flatten();
        saved.unwrap_or_else(|| self.pod_range())
    }

    /// Returns the pod range that `trireme init` or `trireme backup restore` has saved on the first
    /// server, if there is one.
    fn saved_pod_range(&self) -> anyhow::Result<Option<Ranges>> {
        let server = self.topology.map_or(Ok(None), |_| saved_server(&self.pki()))?;
        Ok(server.map(|server| server.network.pod_cidr))
    }

    fn check_room(&self, count: u16, range: Ranges) -> anyhow::Result<()> {
        let nodes = |prefix: u8| 1_usize << NODE_PREFIX.saturating_sub(prefix);
        let room = nodes(range.v4.prefix_len()).saturating_sub(self.with_runtime().count());
        ensure!(
            usize::from(count) <= room,
            "the pod range {} has room for {room} simulated nodes, and can't change; \
             a cluster that is created with --simulated-nodes has room for {} nodes",
            range.v4,
            nodes(LARGE_POD_CIDR.prefix_len())
        );
        Ok(())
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
            let shares: Vec<_> = profile
                .simulators
                .iter()
                .map(|machine| profile.share_of(machine))
                .collect();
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
    fn real_nodes_take_their_part_of_a_saved_pod_range() {
        let mut profile = profile();
        profile.grow(Role::Node, 2).unwrap();
        let check = |count: u16| profile.check_room(count, "10.1.0.0/20".parse().unwrap());
        check(14).unwrap();
        assert_eq!(
            check(15).unwrap_err().to_string(),
            "the pod range 10.1.0.0/20 has room for 14 simulated nodes, and can't change; \
             a cluster that is created with --simulated-nodes has room for 8192 nodes"
        );
    }

    #[test]
    fn a_simulator_does_not_take_the_address_of_a_node() {
        let mut profile = profile();
        profile.grow(Role::Node, 222).unwrap();
        let error = profile.simulate(1, false).unwrap_err().to_string();
        assert_eq!(error, "there is no room for blue-sim-1: blue-222 has its address");
    }
}
