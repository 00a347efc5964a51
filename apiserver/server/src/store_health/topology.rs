//! What a cluster is meant to consist of, and how it falls short of that.
//!
//! The servers keep this record, and no member leaves the store or joins it on its own unless it says so.
//!
//! The topology is stated and not guessed, because a dead machine looks like one that was never meant to
//! exist. The size grows as machines join, and only the operator lowers it.

use super::machine::Machine;
use super::verdict::StoreHealth;
use diagnosis_core::{Finding, size};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The key of the record in the store.
pub const TOPOLOGY: &str = "/registry/trireme/topology";

/// Where the members of the store run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum StoreKind {
    /// Each server has a member. Store machines may add further ones.
    Stacked,
    /// No server has a member.
    External,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topology {
    /// During a move, this is where the store goes.
    pub store: StoreKind,
    #[serde(flatten)]
    pub size: Size,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moving: Option<Move>,
}

/// How many machines the control plane has, or should have.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Size {
    pub servers: usize,
    /// The machines that run only a member. Those of a third party's store don't count.
    pub store_machines: usize,
}

/// A move of the store that hasn't finished.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    /// No member leaves before this many work at the destination.
    pub members: usize,
}

impl Size {
    pub fn of(machines: &[Machine]) -> Self {
        let servers = machines.iter().filter(|machine| machine.api.is_some()).count();
        Self {
            servers,
            store_machines: machines.len() - servers,
        }
    }
}

impl StoreHealth {
    /// Compares the machines that belong to the cluster, dead or alive, with its topology.
    pub(crate) fn size_finding(&self) -> Option<Finding> {
        let wanted = self.topology?;
        let present = Size::of(&self.machines);
        let has_member = |machine: &&Machine| {
            let mut peers = self.members.iter().filter_map(|member| member.peer.as_ref());
            peers.any(|peer| *peer == machine.address)
        };
        let without_member = self.machines.iter().filter(|machine| !has_member(machine));
        let is_stacked = wanted.store == StoreKind::Stacked;
        let is_moving = wanted.moving.is_some();
        size::check(&size::Facts {
            servers: size::Count {
                present: present.servers,
                wanted: wanted.size.servers,
            },
            store_machines: size::Count {
                present: present.store_machines,
                // A move to the servers retires them.
                wanted: if is_stacked && is_moving {
                    0
                } else {
                    wanted.size.store_machines
                },
            },
            lacking_member: without_member
                .filter(|_| is_stacked && !is_moving)
                .map(|machine| machine.name.clone())
                .collect(),
            moving_to: is_moving.then(|| wanted.store.to_string()),
        })
    }
}

impl fmt::Display for StoreKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Stacked => "stacked",
            Self::External => "external",
        })
    }
}

impl fmt::Display for Size {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let plural = |count| if count == 1 { "" } else { "s" };
        write!(formatter, "{} server{}", self.servers, plural(self.servers))?;
        match self.store_machines {
            0 => Ok(()),
            count => write!(formatter, " and {count} store machine{}", plural(count)),
        }
    }
}
