//! The state of a roll-out to the nodes, and the rules for its next step.
//!
//! 1. Every node says whether the settings would harm it.
//! 2. For each distinct change, one node tries it.
//! 3. All others follow.
//!
//! A failure in any step undoes the nodes' settings.

#[cfg(test)]
mod tests;

pub use trireme_client::cluster::Revision as Changed;

use super::settings::{Settings, Values, changes, to_take};
use super::state::{Failure, NodeSettings, Report, State};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;
use trireme_config::store::StoreClient;

pub(crate) const KEY: &str = "/registry/trireme/rollout";
/// A node that hasn't assessed the settings by then does so before it takes them.
const PREFLIGHT_TIMEOUT: Duration = Duration::from_secs(45);
/// It is longer than a node's own trial, whose failure says more.
const STEP_TIMEOUT: Duration = Duration::from_secs(240);
const MAX_CHANGES: usize = 3;

/// The record in the store.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeRollout {
    /// The revision of the state from which `servers` and `nodes` are.
    pub revision: u64,
    servers: Settings,
    pub nodes: NodeSettings,
    /// The last settings whose roll-out has ended.
    pub proven: NodeSettings,
    pub stage: Stage,
    /// The nodes that have had a step of their own.
    tried: BTreeSet<String>,
    /// The names of the cluster's problems before this step.
    pub known: BTreeSet<String>,
    /// Newest first.
    pub changes: Vec<Changed>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Stage {
    Preflight,
    One(String),
    All,
    #[default]
    Done,
    /// The settings are those from before this revision.
    Undone(u64),
}

/// A node that reports its settings.
#[derive(Debug, Clone)]
pub(crate) struct Participant {
    pub name: String,
    pub health: Health,
    pub report: Report,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Health {
    Ready,
    NotReady,
    Lost,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Wait,
    /// Go on to this stage, if the cluster's diagnosis is no worse.
    Enter(Stage),
    Undo(Failure),
}

impl Stage {
    pub fn has_ended(&self) -> bool {
        matches!(self, Self::Done | Self::Undone(_))
    }

    /// Returns why a node may not restart yet.
    pub fn holds_back(&self, node: &str) -> Option<String> {
        match self {
            Self::Preflight => Some("the nodes' turn hasn't come".to_owned()),
            Self::One(other) if other != node => Some(format!("{other} tries the settings first")),
            _ => None,
        }
    }
}

impl NodeRollout {
    /// Returns the record and the store's revision of it.
    pub async fn read(store: &StoreClient) -> anyhow::Result<Option<(Self, i64)>> {
        store.get(KEY, "the record of the roll-out").await
    }

    pub fn first(state: &State) -> Self {
        Self {
            revision: state.revision,
            servers: state.servers.clone(),
            nodes: state.nodes.clone(),
            proven: state.nodes.clone(),
            ..Self::default()
        }
    }

    /// Returns the roll-out for the present state. New settings for nodes start from the beginning.
    pub fn following(&self, state: &State, time: i64) -> Self {
        let mut next = self.clone();
        (next.revision, next.servers) = (state.revision, state.servers.clone());
        let mut keys: BTreeSet<_> = self.servers.differences(&state.servers).into_iter().collect();
        if state.nodes != self.nodes {
            let names = self.nodes.machines.keys().chain(state.nodes.machines.keys());
            let own = names.flat_map(|name| changes(&self.nodes.for_node(name), &state.nodes.for_node(name)));
            keys.extend(
                own.chain(changes(&self.nodes.all, &state.nodes.all))
                    .map(|change| change.key),
            );
            (next.nodes, next.tried) = (state.nodes.clone(), BTreeSet::new());
            let is_undone = state.undone.is_some() && state.nodes == self.proven_as(state.nodes.revision);
            next.enter(if is_undone {
                Stage::Undone(self.nodes.revision)
            } else {
                Stage::Preflight
            });
        }
        if !keys.is_empty() {
            next.changes.insert(
                0,
                Changed {
                    revision: state.revision,
                    time,
                    keys,
                },
            );
            next.changes.truncate(MAX_CHANGES);
        }
        next
    }

    pub fn enter(&mut self, stage: Stage) {
        if let Stage::One(node) = &stage {
            self.tried.insert(node.clone());
        }
        if stage.has_ended() {
            self.proven = self.nodes.clone();
        }
        self.stage = stage;
    }

    /// Returns the nodes' settings for the `revision` that undoes a failed one.
    pub fn way_back(&self, revision: u64) -> NodeSettings {
        if self.stage.has_ended() {
            self.nodes.clone()
        } else {
            self.proven_as(revision)
        }
    }

    fn proven_as(&self, revision: u64) -> NodeSettings {
        NodeSettings {
            revision,
            ..self.proven.clone()
        }
    }

    /// Decides on a stage that hasn't ended, and has `lasted` so long.
    pub fn step(&self, nodes: &[Participant], lasted: Duration) -> Step {
        let revision = self.nodes.revision;
        for node in nodes {
            if let Some(failure) = node
                .report
                .failure
                .as_ref()
                .filter(|failure| failure.revision == revision)
            {
                return Step::Undo(self.failure(Some(&node.name), &failure.reason));
            }
        }
        let behind: Vec<_> = nodes
            .iter()
            .filter(|node| node.report.revision != revision)
            .collect();
        let mut awaited = behind.iter().filter(|node| node.health != Health::Lost);
        let is_checking =
            |node: &&Participant| node.report.checked.is_some_and(|checked| checked != revision);
        match &self.stage {
            Stage::Preflight if lasted < PREFLIGHT_TIMEOUT && awaited.any(is_checking) => Step::Wait,
            Stage::One(name) if behind.iter().any(|node| node.name == *name) => {
                if lasted < STEP_TIMEOUT {
                    return Step::Wait;
                }
                Step::Undo(self.failure(Some(name), "it hasn't reported the result of its trial"))
            }
            Stage::All if lasted < STEP_TIMEOUT && awaited.next().is_some() => Step::Wait,
            Stage::Preflight | Stage::One(_) if !behind.is_empty() => {
                Step::Enter(self.next_to_try(nodes).map_or(Stage::All, Stage::One))
            }
            _ => Step::Enter(Stage::Done),
        }
    }

    /// Chooses a node whose change no other has tried. A ready node shows more than another one.
    /// Those with settings of their own come first, so that a mistake there costs no second restart.
    fn next_to_try(&self, nodes: &[Participant]) -> Option<String> {
        let revision = self.nodes.revision;
        let change = |node: &Participant| {
            to_take(
                &self.proven.for_node(&node.name),
                &self.nodes.for_node(&node.name),
                std::iter::empty(),
            )
        };
        let tried = nodes.iter().filter(|node| self.tried.contains(&node.name));
        let tried: Vec<_> = tried.map(change).chain([Values::new()]).collect();
        let waits =
            |node: &&Participant| node.report.revision != revision && node.report.checked == Some(revision);
        let untried = |node: &&Participant| node.health != Health::Lost && !tried.contains(&change(node));
        let order = |node: &&Participant| (node.health, !self.nodes.machines.contains_key(&node.name));
        nodes
            .iter()
            .filter(waits)
            .filter(untried)
            .min_by_key(order)
            .map(|node| node.name.clone())
    }

    /// Whether a node may have restarted with the settings, so that its problems may be theirs.
    pub fn has_reached(&self, node: &Participant) -> bool {
        let revision = self.nodes.revision;
        let was_there = node.report.revision == revision || node.report.checked == Some(revision);
        self.tried.contains(&node.name) || (self.stage == Stage::All && was_there)
    }

    pub fn failure(&self, node: Option<&str>, reason: &str) -> Failure {
        Failure {
            revision: self.revision,
            machine: node.map_or("the nodes".to_owned(), |node| format!("node {node}")),
            reason: reason.to_owned(),
        }
    }
}
