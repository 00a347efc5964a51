//! Waiting work in one lane for each namespace, so that no namespace can keep the others waiting.
//!
//! Invariants:
//! - A lane keeps its order, and lanes take turns.
//! - Any lane may use a free slot. Once all slots are taken, a lane with less than an equal share of them
//!   draws on a reserve of as many again. So it doesn't have to wait for another lane's slow work to end.

use std::collections::{BTreeMap, VecDeque};

/// A queue that shares its order and a limit on concurrent work fairly between namespaces.
pub struct Lanes<T> {
    /// The lanes that have waiting or running items.
    lanes: BTreeMap<String, Lane<T>>,
    /// The namespaces that have waiting items.
    turns: VecDeque<String>,
    slots: usize,
    waiting: usize,
    running: usize,
}

struct Lane<T> {
    waiting: VecDeque<T>,
    running: usize,
}

impl<T> Lanes<T> {
    /// Creates lanes in which one namespace may run up to `slots` items at a time.
    pub fn new(slots: usize) -> Self {
        Self {
            lanes: BTreeMap::new(),
            turns: VecDeque::new(),
            slots,
            waiting: 0,
            running: 0,
        }
    }

    pub fn push(&mut self, namespace: &str, item: T) {
        let lane = self.lanes.entry(namespace.to_owned()).or_insert(Lane {
            waiting: VecDeque::new(),
            running: 0,
        });
        if lane.waiting.is_empty() {
            self.turns.push_back(namespace.to_owned());
        }
        lane.waiting.push_back(item);
        self.waiting += 1;
    }

    /// Takes the next item that may run. It holds a slot until [`Lanes::finish`] is called for its namespace.
    pub fn start(&mut self) -> Option<T> {
        let namespace = self.turns.remove(self.next_turn()?)?;
        let lane = self.lanes.get_mut(&namespace)?;
        let item = lane.waiting.pop_front()?;
        lane.running += 1;
        self.running += 1;
        self.waiting -= 1;
        if !lane.waiting.is_empty() {
            self.turns.push_back(namespace);
        }
        Some(item)
    }

    pub fn finish(&mut self, namespace: &str) {
        let Some(lane) = self.lanes.get_mut(namespace) else {
            return;
        };
        lane.running -= 1;
        self.running -= 1;
        if lane.running == 0 && lane.waiting.is_empty() {
            self.lanes.remove(namespace);
        }
    }

    /// The most items that all namespaces together may run.
    pub(crate) fn max_running(&self) -> usize {
        self.slots.saturating_mul(2)
    }

    pub(crate) fn can_start(&self) -> bool {
        self.next_turn().is_some()
    }

    /// Whether an item of an idle namespace would be the next to start.
    pub(crate) fn is_starved(&self) -> bool {
        self.waiting == 0 || (self.running < self.max_running() && !self.can_start())
    }

    pub(crate) fn waiting(&self) -> usize {
        self.waiting
    }

    pub(crate) fn waiting_in(&self, namespace: &str) -> usize {
        self.lanes.get(namespace).map_or(0, |lane| lane.waiting.len())
    }

    /// Only lanes with running items are passed over, so the search is short.
    fn next_turn(&self) -> Option<usize> {
        if self.waiting == 0 || self.running >= self.max_running() {
            return None;
        }
        let share = (self.slots / self.lanes.len()).max(1);
        let may_start = |namespace| self.running < self.slots || self.lanes[namespace].running < share;
        self.turns.iter().map(String::as_str).position(may_start)
    }
}

#[cfg(test)]
mod tests {
    use super::Lanes;

    fn push(lanes: &mut Lanes<char>, namespaces: &str) {
        for namespace in namespaces.chars() {
            lanes.push(&namespace.to_string(), namespace);
        }
    }

    fn started(lanes: &mut Lanes<char>) -> String {
        std::iter::from_fn(|| lanes.start()).collect()
    }

    #[test]
    fn namespaces_take_turns_and_are_forgotten_when_idle() {
        let mut lanes = Lanes::new(100);
        push(&mut lanes, "aaaabbc");
        assert_eq!(started(&mut lanes), "abcabaa");
        "aaaabbc".chars().for_each(|name| lanes.finish(&name.to_string()));
        assert!(lanes.lanes.is_empty());
    }

    #[test]
    fn a_namespace_that_holds_all_slots_leaves_the_reserve_to_others() {
        let mut lanes = Lanes::new(4);
        push(&mut lanes, "aaaaaaaa");
        assert_eq!(started(&mut lanes), "aaaa");
        push(&mut lanes, "bbb");
        assert_eq!(started(&mut lanes), "bb");
        push(&mut lanes, "cde");
        assert_eq!(started(&mut lanes), "cd");
        lanes.finish("a");
        assert_eq!(started(&mut lanes), "e");
    }
}
