//! The order of ready pods. The highest priority goes first.
//! Within a priority, namespaces take turns, each with the pod that has waited longest.

use crate::pod_info::PodInfo;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

/// When a pod was queued, and a number that breaks ties.
pub(super) type Arrival = (Duration, u64);

#[derive(Debug, Default)]
pub(super) struct Ready {
    /// The pods by priority and namespace. No lane is empty.
    lanes: BTreeMap<(i32, String), Lane>,
    /// The namespace of each lane, by priority and turn.
    turns: BTreeMap<(Reverse<i32>, u64), String>,
    last_turn: u64,
}

#[derive(Debug)]
struct Lane {
    turn: u64,
    keys: BTreeMap<Arrival, String>,
}

impl Ready {
    pub(super) fn insert(&mut self, pod: &PodInfo, arrival: Arrival) {
        let lane = self.lanes.entry((pod.priority, pod.namespace.clone()));
        let lane = lane.or_insert_with(|| {
            self.last_turn += 1;
            self.turns
                .insert((Reverse(pod.priority), self.last_turn), pod.namespace.clone());
            Lane {
                turn: self.last_turn,
                keys: BTreeMap::new(),
            }
        });
        lane.keys.insert(arrival, pod.key.clone());
    }

    pub(super) fn remove(&mut self, pod: &PodInfo, arrival: Arrival) {
        let id = (pod.priority, pod.namespace.clone());
        let Some(lane) = self.lanes.get_mut(&id) else {
            return;
        };
        lane.keys.remove(&arrival);
        if lane.keys.is_empty() {
            self.turns.remove(&(Reverse(pod.priority), lane.turn));
            self.lanes.remove(&id);
        }
    }

    /// Takes the key of the next pod.
    pub(super) fn pop(&mut self) -> Option<String> {
        let ((Reverse(priority), _), namespace) = self.turns.pop_first()?;
        let id = (priority, namespace);
        let lane = self.lanes.get_mut(&id)?;
        let (_, key) = lane.keys.pop_first()?;
        if lane.keys.is_empty() {
            self.lanes.remove(&id);
        } else {
            self.last_turn += 1;
            lane.turn = self.last_turn;
            self.turns.insert((Reverse(priority), lane.turn), id.1);
        }
        Some(key)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.turns.is_empty()
    }
}
