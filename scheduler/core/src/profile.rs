//! Profiles: the scheduler names that a scheduler serves, and how it scores nodes for each.

mod configuration;
mod defaults;
#[cfg(test)]
mod tests;

pub use configuration::{Configuration, ConfigurationError};

use std::sync::Arc;
use std::time::Duration;

pub(crate) const DEFAULT_SCHEDULER: &str = "default-scheduler";

/// A score plugin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Score {
    TaintToleration,
    NodeAffinity,
    NodeResourcesFit,
    BalancedAllocation,
    PodTopologySpread,
    InterPodAffinity,
    ImageLocality,
    DynamicResources,
}

/// The name and the default weight of each score plugin, in the order of [`Score`].
const SCORES: [(&str, i64); 8] = [
    ("TaintToleration", 3),
    ("NodeAffinity", 2),
    ("NodeResourcesFit", 1),
    ("NodeResourcesBalancedAllocation", 1),
    ("PodTopologySpread", 2),
    ("InterPodAffinity", 2),
    ("ImageLocality", 1),
    ("DynamicResources", 2),
];

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Profile {
    name: String,
    /// The weights in the order of [`Score`]. That of a disabled plugin is 0.
    weights: [i64; SCORES.len()],
    /// `percentageOfNodesToScore`. With 0, it depends on the cluster's size.
    pub(crate) percentage_of_nodes: u8,
    /// Whether DefaultPreemption is enabled.
    pub(crate) preempts: bool,
    /// How long the volumes of a pod may take to be bound.
    volume_timeout: Duration,
    pub(crate) strategy: Strategy,
    /// The resources that NodeResourcesFit scores, with their weights.
    pub(crate) resources: Vec<(Resource, i64)>,
}

/// How NodeResourcesFit scores the used share of a resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Strategy {
    LeastAllocated,
    MostAllocated,
    /// The points of a broken line, as ascending percentages of use with their scores from 0 to 100.
    /// There is at least one.
    RequestedToCapacityRatio(Vec<(i64, i64)>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Resource {
    Cpu,
    Memory,
    EphemeralStorage,
    /// An extended resource, or huge pages.
    Scalar(String),
}

impl Default for Profile {
    fn default() -> Self {
        Self {
            name: DEFAULT_SCHEDULER.to_owned(),
            weights: SCORES.map(|(_, weight)| weight),
            percentage_of_nodes: 0,
            preempts: true,
            volume_timeout: Duration::from_secs(600),
            strategy: Strategy::LeastAllocated,
            resources: vec![(Resource::Cpu, 1), (Resource::Memory, 1)],
        }
    }
}

impl Profile {
    pub(crate) fn weight(&self, score: Score) -> i64 {
        self.weights[score as usize]
    }
}

/// The profiles of a scheduler. There is at least one, and their names differ.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Profiles(Arc<[Profile]>);

impl Default for Profiles {
    fn default() -> Self {
        Self(Arc::new([Profile::default()]))
    }
}

impl Profiles {
    /// Whether pods with this `spec.schedulerName` are this scheduler's.
    pub fn serves(&self, scheduler_name: &str) -> bool {
        self.0.iter().any(|profile| profile.name == scheduler_name)
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|profile| profile.name.as_str())
    }

    /// How long the volumes of a pod with this `spec.schedulerName` may take to be bound.
    pub fn volume_timeout(&self, scheduler_name: &str) -> Duration {
        self.named(scheduler_name).volume_timeout
    }

    /// Returns the profile with this name, or else the first one.
    pub(crate) fn named(&self, scheduler_name: &str) -> &Profile {
        let found = self.0.iter().find(|profile| profile.name == scheduler_name);
        found.unwrap_or(&self.0[0])
    }
}
