//! The supported topologies as lists of machines.

use anyhow::Context as _;
use std::fmt;

/// What runs on a machine: all roles in one process, or one role alone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    Store,
    Api,
    Scheduler,
    Controllers,
    Agent,
}

/// The layout of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Topology {
    /// One machine has all roles.
    AllInOne,
    /// One control plane with a store member, and nodes.
    Single,
    /// One control plane, a store member on another machine, and nodes.
    SingleExternal,
    /// This many control planes, each with a store member.
    HaStacked(usize),
    /// This many control planes, and as many store members on other machines.
    HaExternal(usize),
    /// Every process has its own machine: three store members, and two of everything else.
    Apart,
}

impl Topology {
    pub const ALL: [Self; 8] = [
        Self::AllInOne,
        Self::Single,
        Self::SingleExternal,
        Self::HaStacked(3),
        Self::HaStacked(5),
        Self::HaExternal(3),
        Self::HaExternal(5),
        Self::Apart,
    ];

    /// # Errors
    /// When there is no such topology. The error lists the known ones.
    pub fn parse(text: &str) -> anyhow::Result<Self> {
        let found = Self::ALL
            .into_iter()
            .find(|topology| topology.to_string() == text);
        found.with_context(|| {
            let known: Vec<String> = Self::ALL.iter().map(ToString::to_string).collect();
            format!(
                "unknown topology `{text}`; the known ones are {}",
                known.join(" ")
            )
        })
    }

    /// The machines and what runs on each. `nodes` is the number of node agents, unless the
    /// topology determines it.
    pub fn machines(self, nodes: usize) -> Vec<Machine> {
        use Role::{Agent, Api, Controllers, Scheduler, Store};
        let plane = [Api, Scheduler, Controllers];
        let stacked = [Store, Api, Scheduler, Controllers];
        let mut machines = Vec::new();
        let mut add = |kind: &str, count: usize, roles: &[Role]| {
            for number in 1..=count {
                machines.push(Machine {
                    name: format!("{kind}-{number}").leak(),
                    roles: roles.to_vec(),
                });
            }
        };
        match self {
            Self::AllInOne => add("all", 1, &[Store, Api, Scheduler, Controllers, Agent]),
            Self::Single => add("plane", 1, &stacked),
            Self::SingleExternal => {
                add("store", 1, &[Store]);
                add("plane", 1, &plane);
            }
            Self::HaStacked(count) => add("plane", count, &stacked),
            Self::HaExternal(count) => {
                add("store", count, &[Store]);
                add("plane", count, &plane);
            }
            Self::Apart => {
                add("store", 3, &[Store]);
                add("api", 2, &[Api]);
                add("scheduler", 2, &[Scheduler]);
                add("controllers", 2, &[Controllers]);
            }
        }
        if self != Self::AllInOne {
            add("node", nodes, &[Agent]);
        }
        machines
    }
}

impl fmt::Display for Topology {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AllInOne => f.write_str("all-in-one"),
            Self::Single => f.write_str("single"),
            Self::SingleExternal => f.write_str("single-external"),
            Self::HaStacked(count) => write!(f, "ha-stacked-{count}"),
            Self::HaExternal(count) => write!(f, "ha-external-{count}"),
            Self::Apart => f.write_str("apart"),
        }
    }
}

/// A host of the simulation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Machine {
    /// Hosts live as long as the process, so their names do too.
    pub name: &'static str,
    pub roles: Vec<Role>,
}

impl Machine {
    pub fn has(&self, role: Role) -> bool {
        self.roles.contains(&role)
    }
}

/// The names of the machines with a role.
pub fn with_role(machines: &[Machine], role: Role) -> Vec<&'static str> {
    machines
        .iter()
        .filter(|machine| machine.has(role))
        .map(|machine| machine.name)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::{Role, Topology, with_role};

    #[test]
    fn a_stacked_control_plane_of_three_has_a_member_on_each() {
        let machines = Topology::HaStacked(3).machines(2);
        assert_eq!(
            with_role(&machines, Role::Store),
            ["plane-1", "plane-2", "plane-3"]
        );
        assert_eq!(with_role(&machines, Role::Agent), ["node-1", "node-2"]);
    }

    #[test]
    fn every_name_leads_back_to_its_topology() {
        for topology in Topology::ALL {
            assert_eq!(Topology::parse(&topology.to_string()).unwrap(), topology);
        }
    }
}
