//! Tells the runner of `chaos-store` how to run, repeat and shrink a cluster's world.

use crate::options::Options;
use crate::recovery;
use chaos_store::{Environment, Smaller, Summary, World};
use clap::ValueEnum as _;
use std::time::Duration;

impl World for Options {
    fn arguments(&self) -> String {
        let usual = Self::from_seed(self.seed, self.topology, self.nodes);
        let mut text = format!(
            "--seed {} --topology {} --nodes {}",
            self.seed, self.topology, self.nodes
        );
        if !self.victims.is_empty() {
            text += &format!(" --victims {}", self.victims.join(","));
        }
        text += &self.trouble.arguments_beside(&usual.trouble);
        if let Some(recovery) = self.recovery {
            text += &format!(" --recovery {recovery}");
        }
        if self.has_budgets {
            text += " --budgets";
        }
        if let Some(fault) = self.leaders.and_then(|fault| fault.to_possible_value()) {
            text += &format!(" --leaders {}", fault.get_name());
        }
        if self.editors != usual.editors {
            text += &format!(" --editors {}", self.editors);
        }
        if self.workload != usual.workload || self.tenants != usual.tenants {
            text += &format!(" --workload {}", self.workload);
            if !self.tenants.is_empty() {
                text += &format!(" --tenants {}", self.tenant_names());
            }
        }
        text
    }

    fn smaller(&self) -> Vec<Self> {
        let mut found = Smaller::new(self);
        found.add(|smaller| smaller.trouble.environment = Environment::LAN);
        if self.recovery.is_some() {
            return found.worlds;
        }
        if self.trouble.lasts > Duration::from_secs(5) {
            found.add(|smaller| smaller.trouble.lasts /= 2);
        }
        for kind in self.trouble.faults.keys() {
            found.add(|smaller| {
                smaller.trouble.faults.remove(kind);
            });
        }
        for kind in &self.tenants {
            found.add(|smaller| smaller.tenants.retain(|other| other != kind));
        }
        found.add(|smaller| smaller.editors = 0);
        found.add(|smaller| smaller.workload.counters = 0);
        found.add(|smaller| smaller.workload.appliers = 0);
        found.add(|smaller| smaller.workload.stateful_sets = 0);
        found.add(|smaller| smaller.workload.steady = 0);
        found.add(|smaller| smaller.workload.boats = 0);
        found.add(|smaller| smaller.workload.deployments /= 2);
        found.worlds
    }

    fn name(&self) -> String {
        format!("seed {} {}", self.seed, self.topology)
    }

    fn file_name(&self) -> String {
        format!("{}-seed-{}", self.topology, self.seed)
    }

    fn run(self) -> Summary {
        match self.recovery {
            Some(recovery) => recovery::run(&self, recovery),
            None => crate::world::run(self).summary(),
        }
    }
}
