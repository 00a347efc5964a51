//! The differences from a trial without faults that are no bugs.

use super::Expectation;
use crate::operator::State;
use crate::operator::state::{Name, Object};
use std::collections::{BTreeMap, BTreeSet};

/// What may differ, because a correct operator needn't have seen every version of an object, nor the objects in
/// one order.
#[derive(Debug, Clone, Default)]
pub struct Leniency {
    /// The step's own command has written an object twice.
    pub has_passing_versions: bool,
    /// The operator has missed the step before this one.
    pub follows_missed_step: bool,
    /// The objects that missed steps create, if there were such steps.
    pub(super) skipped: Option<BTreeSet<Name>>,
    /// The objects that the cluster's controllers had yet to create when a step was cut short. They may appear just
    /// after the operator's clean-up, as a StatefulSet's claim does.
    pub(super) late: BTreeSet<Name>,
    /// For a resource and a path, the names of the objects that have each value in any step without faults.
    pub(super) holders: BTreeMap<(String, String), BTreeMap<String, BTreeSet<String>>>,
}

impl Leniency {
    /// Takes the expectations of all steps.
    pub fn new<'a>(steps: impl IntoIterator<Item = &'a Expectation>) -> Self {
        let mut leniency = Self::default();
        for ((resource, name), objects) in steps.into_iter().flat_map(|step| &step.state.objects) {
            for (path, value) in objects.iter().flat_map(|object| &object.fields) {
                let values = leniency
                    .holders
                    .entry((resource.clone(), path.clone()))
                    .or_default();
                values.entry(value.clone()).or_default().insert(name.clone());
            }
        }
        leniency
    }

    /// Whether an object has another allocated value than the `expected` one, alone and since it got that field.
    /// Which object gets which port or address depends on the order in which the operator meets them.
    pub(super) fn is_reallocated(
        &self,
        state: &State,
        name: &Name,
        [expected, found]: [&Object; 2],
        path: &String,
    ) -> bool {
        let values = self.holders.get(&(name.0.clone(), path.clone()));
        let (Some(values), Some(expected), Some(value)) =
            (values, expected.fields.get(path), found.fields.get(path))
        else {
            return false;
        };
        let is_plausible = match values.get(value) {
            Some(holders) => !holders.contains(&name.1),
            // After a missed step, a value may not have been free yet.
            None => {
                let [this, that] = [expected, value].map(|text| text.replace(char::is_numeric, ""));
                self.skipped.is_some()
                    && this == that
                    && values.values().any(|holders| !holders.contains(&name.1))
            }
        };
        let peers = state
            .objects
            .iter()
            .filter(|(other, _)| other.0 == name.0)
            .flat_map(|(_, all)| all);
        is_plausible
            && !found.changed.contains(path)
            && peers.filter(|peer| peer.fields.get(path) == Some(value)).count() == 1
    }

    /// Notes that the operator has missed the step from `before` to `after`.
    pub fn miss(&mut self, before: Option<&Expectation>, after: &Expectation) {
        self.skip(before.map_or(&State::default(), |before| &before.state), after);
    }

    /// Notes that the next step has come when the one from `before` to `after` had only `reached` a state.
    pub fn cut_short(&mut self, before: Option<&Expectation>, reached: &State, after: &Expectation) {
        let is_written = |(_, all): &(&Name, &Vec<Object>)| all.iter().any(|one| one.is_written);
        let (written_by_operator, written_by_cluster): (Vec<_>, Vec<_>) =
            after.lacking_in(reached).partition(is_written);
        self.late
            .extend(written_by_cluster.into_iter().map(|(name, _)| name.clone()));
        // An object that the operator has yet to create may follow the next step, and others may repeat its values.
        if written_by_operator.is_empty() {
            self.skip(reached, after)
        } else {
            self.miss(before, after)
        }
    }

    fn skip(&mut self, reached: &State, after: &Expectation) {
        let lacking = after.lacking_in(reached).map(|(name, _)| name.clone());
        self.skipped.get_or_insert_default().extend(lacking);
        self.follows_missed_step = true;
    }

    pub(super) fn skips(&self, name: &Name) -> bool {
        self.skipped
            .as_ref()
            .is_some_and(|skipped| skipped.contains(name))
    }

    pub(super) fn demands_detours(&self) -> bool {
        !self.has_passing_versions && !self.follows_missed_step
    }
}
