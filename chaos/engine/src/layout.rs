//! The machines of a cluster, and the components that each one runs.
//! Other modules identify a machine by its index in the layout.

use crate::kind::Kind;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Machine {
    pub name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// Whether the machine runs a store member.
    pub store: bool,
    /// Whether the machine runs an API server.
    pub api: bool,
    /// Whether the machine is a worker node, which only runs pods.
    pub node: bool,
    /// Whether the machine has a disk of its own, for its store member or for the volumes of pods.
    #[serde(skip)]
    pub disk: bool,
}

#[derive(Debug, Clone, Default)]
pub struct Layout {
    pub machines: Vec<Machine>,
    /// The common prefix of the machines' names, which users may omit.
    pub prefix: String,
    /// The kinds of faults that can't be injected into these machines, each with the reason.
    pub impossible: BTreeMap<Kind, String>,
}

/// A component that elects one leader for the whole cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Duty {
    Store,
    Scheduler,
    Controllers,
}

/// Maps each leader-elected component to the index of its leader's machine. Unknown leaders have no entry.
pub type Leaders = BTreeMap<Duty, usize>;

impl Layout {
    pub(crate) fn select(&self, wanted: impl Fn(&Machine) -> bool) -> Vec<usize> {
        let all = 0..self.machines.len();
        all.filter(|index| wanted(&self.machines[*index])).collect()
    }

    pub(crate) fn stores(&self) -> Vec<usize> {
        self.select(|machine| machine.store)
    }

    pub(crate) fn apis(&self) -> Vec<usize> {
        self.select(|machine| machine.api)
    }

    pub(crate) fn nodes(&self) -> Vec<usize> {
        self.select(|machine| machine.node)
    }

    /// The names of the regions, sorted.
    pub(crate) fn regions(&self) -> Vec<&str> {
        let named = self
            .machines
            .iter()
            .filter_map(|machine| machine.region.as_deref());
        let mut regions: Vec<&str> = named.collect();
        regions.sort_unstable();
        regions.dedup();
        regions
    }

    pub(crate) fn name(&self, machine: usize) -> &str {
        &self.machines[machine].name
    }
}

impl Duty {
    pub const ALL: [Self; 3] = [Self::Store, Self::Scheduler, Self::Controllers];
}

impl fmt::Display for Duty {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Store => "store",
            Self::Scheduler => "scheduler",
            Self::Controllers => "controllers",
        })
    }
}

#[cfg(test)]
impl Layout {
    /// Creates a layout with three nodes and `servers` servers in three regions.
    /// Each server runs a store member.
    pub(crate) fn stacked(servers: usize) -> Self {
        Self::default()
            .with("server", servers, [true, true, false])
            .with("node", 3, [false, false, true])
    }

    /// Like [`Layout::stacked`], but the store runs on dedicated machines.
    pub(crate) fn external(servers: usize) -> Self {
        Self::default()
            .with("server", servers, [false, true, false])
            .with("store", servers, [true, false, false])
            .with("node", 3, [false, false, true])
    }

    fn with(mut self, name: &str, count: usize, [store, api, node]: [bool; 3]) -> Self {
        self.prefix = "blue-".to_owned();
        self.machines.extend((0..count).map(|number| Machine {
            name: format!("blue-{name}-{}", number + 1),
            region: Some(["a", "b", "c"][number % 3].to_owned()),
            store,
            api,
            node,
            disk: store,
        }));
        self
    }
}
