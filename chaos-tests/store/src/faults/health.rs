//! A connected healthy majority makes progress, whatever happens to the rest.
//!
//! Source: Ongaro, "Consensus: Bridging Theory and Practice", section 2.1: a cluster is available as long as a majority
//! of its servers work and can communicate with each other and with clients. Slow members and links count as healthy.

use super::Faults;
use crate::fault_kind::FaultKind;
use crate::outcome::Violation;
use std::collections::BTreeMap;
use std::time::Duration;
use turmoil::Sim;

/// When hosts and links were last impaired.
#[derive(Debug, Default)]
pub(super) struct Health {
    /// The time of the last impairment by pair of hosts, in sorted order. A host's own faults are stored under a pair
    /// with itself.
    impaired_at: BTreeMap<(&'static str, &'static str), Duration>,
    /// Members that have lost data and haven't served since, with the time of the loss.
    refilling: BTreeMap<&'static str, Duration>,
}

impl Health {
    pub(super) fn impair(&mut self, a: &'static str, b: &'static str, now: Duration) {
        self.impaired_at.insert((a.min(b), a.max(b)), now);
    }

    pub(super) fn lose_data(&mut self, member: &'static str, now: Duration) {
        self.refilling.insert(member, now);
    }

    /// The time since which all these hosts have been running and connected.
    fn well_since(&self, hosts: &[&'static str]) -> Duration {
        let concerned = self.impaired_at.iter();
        let concerned = concerned.filter(|((a, b), _)| hosts.contains(a) && hosts.contains(b));
        concerned.map(|(_, at)| *at).max().unwrap_or_default()
    }

    /// The majority of `members` that has been healthy for longest, together with one of the API servers in `fronts`,
    /// if any.
    fn best_group(&self, members: &[&'static str], fronts: &[&'static str]) -> Option<Vec<&'static str>> {
        let majorities = (0..1_usize << members.len())
            .filter(|chosen| chosen.count_ones() as usize == members.len() / 2 + 1)
            .map(|chosen| {
                let places = (0..members.len()).filter(|place| chosen >> place & 1 == 1);
                places.map(|place| members[place]).collect::<Vec<_>>()
            });
        let groups = majorities.flat_map(|majority| match fronts {
            [] => vec![majority],
            _ => fronts
                .iter()
                .map(|front| [&majority[..], &[*front]].concat())
                .collect(),
        });
        groups.min_by_key(|group| self.well_since(group))
    }
}

impl Faults {
    /// Records what is impaired now. Called at intervals, and before anything is repaired.
    pub(super) fn note_health(&mut self, sim: &mut Sim<'_>) {
        let now = sim.elapsed();
        // An API server's response says nothing about the member on its machine.
        if self.targets.fronts.is_empty() {
            let refilling = &mut self.health.refilling;
            refilling.retain(|member, lost| !self.progress.has_served_since(member, *lost));
        }
        for &host in self.targets.disks.keys().chain(&self.targets.fronts) {
            let breaks_connections = self.on.values().any(|fault| match fault.kind {
                FaultKind::LossyNetwork => true,
                FaultKind::Resets => fault.members.contains(&host),
                _ => false,
            });
            if breaks_connections
                || !sim.is_host_running(host)
                || self.stopping.contains(host)
                || self.has_disk_fault(host)
                || self.targets.replacements.is_retired(host)
                || self.targets.replacements.is_learner(host)
                || self.health.refilling.contains_key(host)
            {
                self.health.impair(host, host, now);
            }
        }
        for (a, b) in self.links.impaired() {
            self.health.impair(a, b, now);
        }
    }

    /// # Errors
    /// When a majority has been healthy for longer than the limit, and no write was acknowledged in that time.
    pub(super) fn check_progress(&self, now: Duration) -> Result<(), Violation> {
        let (last, limit) = (self.progress.last(), self.progress.limit());
        if now <= last + limit {
            return Ok(());
        }
        let members: Vec<&'static str> = self.targets.disks.keys().copied().collect();
        let Some(group) = self.health.best_group(&members, &self.targets.fronts) else {
            return Ok(());
        };
        let since = self.health.well_since(&group);
        if now <= since + limit {
            return Ok(());
        }
        Err(Violation::liveness(
            "a connected healthy majority makes progress",
            format!(
                "at {now:?}, no write has been acknowledged since {last:?}, although {} have been running and \
                 connected since {since:?}",
                group.join(" ")
            ),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::Health;
    use std::time::Duration;

    const MEMBERS: [&str; 3] = ["a", "b", "c"];

    #[test]
    fn a_majority_is_well_only_if_all_its_members_reach_each_other() {
        let mut health = Health::default();
        health.impair("a", "a", Duration::from_secs(9));
        assert_eq!(health.best_group(&MEMBERS, &[]), Some(vec!["b", "c"]));
        assert_eq!(health.well_since(&["b", "c"]), Duration::ZERO);
        health.impair("c", "b", Duration::from_secs(5));
        assert_eq!(health.well_since(&["b", "c"]), Duration::from_secs(5));
    }

    #[test]
    fn a_cluster_also_needs_an_api_server_that_reaches_the_majority() {
        let mut health = Health::default();
        health.impair("a", "a", Duration::from_secs(9));
        health.impair("api-1", "b", Duration::from_secs(9));
        let group = health.best_group(&MEMBERS, &["api-1", "api-2"]);
        assert_eq!(group, Some(vec!["b", "c", "api-2"]));
    }
}
