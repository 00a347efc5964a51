//! The lives of the cluster's pods during a run.

use std::collections::BTreeMap;
use std::time::Duration;

pub type Labels = BTreeMap<String, String>;

/// A run records at most so many pods, and so many states of each.
const MAX_PODS: usize = 10_000;
const MAX_STATES: usize = 1000;

/// What never changes about a pod.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PodIdentity {
    pub uid: String,
    pub namespace: String,
    pub name: String,
    /// Its controller, such as `Deployment default/web`. A pod without one is its own workload.
    pub workload: String,
    /// How long its own probes may take to notice that it hangs.
    pub detection: Duration,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PodState {
    pub phase: Phase,
    pub node: String,
    /// The highest restart count of its containers.
    pub restarts: u32,
    pub labels: Labels,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Phase {
    #[default]
    Pending,
    Ready,
    NotReady,
    Terminating,
    /// It is deleted, or has run to its end.
    Gone,
}

#[derive(Debug, Clone)]
pub struct Life {
    pub pod: PodIdentity,
    /// Each state, with the time at which it began.
    pub states: Vec<(Duration, PodState)>,
}

/// The pods by their UID.
#[derive(Debug, Clone, Default)]
pub struct Roster(BTreeMap<String, Life>);

impl Roster {
    pub(crate) fn note(&mut self, now: Duration, pod: PodIdentity, state: PodState) {
        if self.0.len() >= MAX_PODS && !self.0.contains_key(&pod.uid) {
            return;
        }
        let states = Vec::new();
        let life = self.0.entry(pod.uid.clone()).or_insert(Life { pod, states });
        if life.states.last().is_none_or(|(_, last)| *last != state) {
            life.states.truncate(MAX_STATES - 1);
            life.states.push((now, state));
        }
    }

    pub(crate) fn lives(&self) -> impl Iterator<Item = &Life> {
        self.0.values()
    }

    /// Returns the pods that ran at this time and weren't being deleted, sorted by name.
    pub(crate) fn running(&self, at: Duration) -> Vec<(&PodIdentity, &PodState)> {
        let states = self.lives().filter_map(|life| Some((&life.pod, life.state(at)?)));
        let mut running: Vec<_> = states
            .filter(|(_, state)| matches!(state.phase, Phase::Ready | Phase::NotReady))
            .collect();
        running.sort_by_key(|(pod, _)| (&pod.namespace, &pod.name));
        running
    }

    /// Returns at most `count` pods of the application. Those that have changed are preferred.
    pub fn notable(&self, count: usize) -> Vec<&Life> {
        let has_lived = |life: &&Life| life.states.iter().any(|(_, state)| state.phase != Phase::Gone);
        let mut lives: Vec<_> = self
            .lives()
            .filter(|life| !life.pod.is_of_system())
            .filter(has_lived)
            .collect();
        lives.sort_by_key(|life| life.states.len() == 1);
        lives.truncate(count);
        lives.sort_by_key(|life| {
            (
                &life.pod.workload,
                life.states.first().map(|(at, _)| *at),
                &life.pod.name,
            )
        });
        lives
    }
}

impl PodIdentity {
    /// `NAMESPACE/NAME`.
    pub fn full_name(&self) -> String {
        format!("{}/{}", self.namespace, self.name)
    }

    pub fn is_of_system(&self) -> bool {
        self.namespace == "kube-system"
    }
}

impl Life {
    pub fn state(&self, at: Duration) -> Option<&PodState> {
        let begun = self.states.iter().rfind(|(from, _)| *from <= at);
        begun.map(|(_, state)| state)
    }

    /// When its deletion began.
    pub(crate) fn deleted_at(&self) -> Option<Duration> {
        let deleted = self
            .states
            .iter()
            .find(|(_, state)| state.phase == Phase::Terminating);
        deleted.map(|(at, _)| *at)
    }
}

#[cfg(test)]
impl Roster {
    /// Notes a pod of the namespace `default`. The part of its name before `-` is its workload.
    pub(crate) fn sketch(&mut self, second: u64, name: &str, phase: Phase, node: &str, labels: &str) {
        let pod = PodIdentity {
            uid: name.to_owned(),
            namespace: "default".to_owned(),
            name: name.to_owned(),
            workload: name.split('-').next().unwrap().to_owned(),
            detection: Duration::from_secs(if labels.contains("probed") { 10 } else { 0 }),
        };
        let labels = labels.split(',').filter_map(|label| label.split_once('='));
        let state = PodState {
            phase,
            node: node.to_owned(),
            restarts: 0,
            labels: labels
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
                .collect(),
        };
        self.note(Duration::from_secs(second), pod, state);
    }
}
