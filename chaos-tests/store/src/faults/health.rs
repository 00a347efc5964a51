//! A connected healthy majority makes progress, whatever happens to the rest.
//!
//! Source: Ongaro, "Consensus: Bridging Theory and Practice", section 2.1: a cluster is available as long as
//! a majority of its servers work and can communicate with each other and with clients. Slow members and
//! links count as healthy.

use super::Faults;
use super::stalls::Stall;
use crate::fault_kind::FaultKind;
use crate::monotonic_clocks::Rate;
use crate::outcome::Violation;
use std::collections::BTreeMap;
use std::time::Duration;
use turmoil::Sim;

/// When hosts and links were last impaired.
#[derive(Debug, Default)]
pub(super) struct Health {
    /// The time of the last impairment by pair of hosts, in sorted order.
    /// A host's own faults are stored under a pair with itself.
    impaired_at: BTreeMap<(&'static str, &'static str), Duration>,
    /// Members that have lost data and haven't served since, with the time of the loss.
    refilling: BTreeMap<&'static str, Duration>,
    /// When each node's disk or runtime last failed. That doesn't impair the servers on its machine.
    node_failed_at: BTreeMap<&'static str, Duration>,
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

    /// The majority of `members` that has been healthy for longest, together with one of the API servers in
    /// `fronts`, if any, and all of `others`.
    fn best_group(
        &self,
        members: &[&'static str],
        fronts: &[&'static str],
        others: &[&'static str],
    ) -> Option<Vec<&'static str>> {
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
        let groups = groups.map(|group| [&group, others].concat());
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
        for &host in &self.targets.hosts {
            let fails_requests = self.on.values().any(|fault| match fault.kind {
                // `SlowDisks` takes longer than clients wait.
                FaultKind::LossyNetwork | FaultKind::SlowDisks => true,
                FaultKind::Resets => fault.members.contains(&host),
                _ => false,
            });
            if fails_requests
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
        for stall in self.stalls.values().flatten() {
            match *stall {
                Stall::Syncs(host) | Stall::Applies(host) | Stall::Room(host, _) => {
                    self.health.impair(host, host, now)
                }
                Stall::LargePackets(from, to) => self.health.impair(from, to, now),
                Stall::Clock(host, Rate::Suspended | Rate::Frozen) => {
                    self.health.impair(host, host, now);
                    self.progress.stood_still(host, now);
                }
                Stall::Clock(..) => {}
                Stall::Node(host, _) => {
                    self.health.node_failed_at.insert(host, now);
                }
            }
        }
        for (a, b) in self.links.impaired() {
            self.health.impair(a, b, now);
        }
    }

    /// The time since which these hosts have been running and connected, with working disks and runtimes.
    pub fn well_since(&self, hosts: &[&'static str]) -> Duration {
        let failures = hosts
            .iter()
            .filter_map(|host| self.health.node_failed_at.get(host));
        failures
            .copied()
            .fold(self.health.well_since(hosts), Duration::max)
    }

    /// Like [`Faults::well_since`], together with a majority of the store and an API server, if there is any.
    pub fn majority_well_since(&self, hosts: &[&'static str]) -> Duration {
        self.health
            .well_since(&self.best_group(hosts))
            .max(self.well_since(hosts))
    }

    fn best_group(&self, others: &[&'static str]) -> Vec<&'static str> {
        let group = self
            .health
            .best_group(&self.members(), &self.targets.fronts, others);
        group.expect("a world has a store")
    }

    /// # Errors
    /// When a majority has been healthy for longer than the limit, and no write or no read has
    /// succeeded in that time.
    pub(super) fn check_progress(&self, now: Duration) -> Result<(), Violation> {
        let limit = self.progress.limit();
        let written = self.progress.last();
        let (what, last) = match self.progress.last_read() {
            Some(read) if read < written => ("linearizable read has succeeded", read),
            _ => ("write has been acknowledged", written),
        };
        if now <= last + limit {
            return Ok(());
        }
        let group = self.best_group(&[]);
        let since = self.health.well_since(&group);
        if now <= since + limit {
            return Ok(());
        }
        Err(Violation::liveness(
            "a connected healthy majority makes progress",
            format!(
                "at {now:?}, no {what} since {last:?}, although {} have been running and connected since {since:?}",
                group.join(" ")
            ),
        ))
    }

    /// # Errors
    /// When a member has been healthy together with the leader and a majority for longer than the limit, and
    /// has served no linearizable read in that time.
    pub(super) fn check_catching_up(&self, now: Duration) -> Result<(), Violation> {
        // An API server may read from any member. A trial has its own limits.
        if !self.targets.fronts.is_empty() || self.trial.is_some() {
            return Ok(());
        }
        let Some(leader) = self.run_state.leader() else {
            return Ok(());
        };
        let is_overdue = |since: Duration| now > since + self.progress.limit();
        for &member in self.targets.disks.keys() {
            let last = self.progress.caught_up_at(member);
            if is_overdue(last.max(self.run_state.term().since))
                && is_overdue(self.majority_well_since(&[member, leader]))
            {
                return Err(Violation::liveness(
                    "a connected healthy member catches up",
                    format!("at {now:?}, {member} has served no read since {last:?}, while {leader} leads"),
                ));
            }
        }
        Ok(())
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
        assert_eq!(health.best_group(&MEMBERS, &[], &[]), Some(vec!["b", "c"]));
        assert_eq!(health.well_since(&["b", "c"]), Duration::ZERO);
        health.impair("c", "b", Duration::from_secs(5));
        assert_eq!(health.well_since(&["b", "c"]), Duration::from_secs(5));
    }

    #[test]
    fn a_cluster_also_needs_an_api_server_that_reaches_the_majority() {
        let mut health = Health::default();
        health.impair("a", "a", Duration::from_secs(9));
        health.impair("api-1", "b", Duration::from_secs(9));
        let group = health.best_group(&MEMBERS, &["api-1", "api-2"], &[]);
        assert_eq!(group, Some(vec!["b", "c", "api-2"]));
    }
}
