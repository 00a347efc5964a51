//! What a step must lead to. Two trials without faults show what is always the same, and what is random.

mod difference;
mod leniency;
#[cfg(test)]
mod tests;

pub use difference::Difference;
pub use leniency::Leniency;

use super::State;
use super::state::{Name, Object};
use std::collections::BTreeSet;

/// Of an object that only the cluster's controllers write, these fields are compared.
const OUTLINE: [&str; 3] = [
    "metadata.deletionTimestamp",
    "status.phase",
    "status.conditions[Ready].status",
];
/// Shorter random values may be equal by chance.
const MIN_RANDOM_CHARS: usize = 8;

/// An object's name, and a path in it.
type Field = (Name, String);

#[derive(Debug, Clone, Default)]
pub struct Expectation {
    state: State,
    /// The fields whose values differ even without faults.
    random: BTreeSet<Field>,
    /// The random fields that one trial lacks.
    optional: BTreeSet<Field>,
    /// The random fields that keep their values during the step, as a password does.
    lasting: BTreeSet<Field>,
    /// The random fields that take over an earlier value, as the password in a renamed Secret does.
    inherited: BTreeSet<Field>,
    /// Pairs of random fields in which the second one contains the first.
    copies: Vec<(Field, Field)>,
    /// The objects that only one trial has replaced.
    unsteady: BTreeSet<Name>,
    /// The resources with objects whose names differ in each trial. Only their number is compared.
    unnamed: BTreeSet<String>,
    /// The names that both trials have.
    common: BTreeSet<Name>,
    /// The resources in which the cluster's controllers create different objects each time.
    erratic: BTreeSet<String>,
}

impl Expectation {
    pub fn exactly(state: &State) -> Self {
        Self {
            state: state.clone(),
            ..Self::default()
        }
    }

    /// Learns from two trials without faults.
    ///
    /// # Errors
    /// Returns what differs if the two have written different numbers of objects, so that nothing can be
    /// expected.
    pub fn new(first: &State, second: &State) -> Result<Self, Vec<Difference>> {
        let mut expectation = Self::exactly(second);
        expectation
            .state
            .passing
            .retain(|name| first.passing.contains(name));
        for name in first
            .objects
            .keys()
            .chain(second.objects.keys())
            .collect::<BTreeSet<_>>()
        {
            let [these, those] = [first, second].map(|state| state.named(name));
            if these.is_empty() || those.is_empty() {
                expectation.unnamed.insert(name.0.clone());
                continue;
            }
            expectation.common.insert(name.clone());
            let unequal = |this: &Object, that: &Object| differing(this, that).count();
            for (this, that) in paired(these, those, unequal) {
                expectation.learn(name, this, that);
            }
        }
        expectation.copies = expectation.find_copies(first);
        let differences = |expectation: &Self| expectation.differences(first, &Leniency::default());
        let erratic = differences(&expectation).into_iter();
        expectation.erratic = erratic.map(|difference| difference.resource).collect();
        match differences(&expectation) {
            left if left.is_empty() => Ok(expectation),
            left => Err(left),
        }
    }

    fn lacking_in(&self, state: &State) -> impl Iterator<Item = (&Name, &Vec<Object>)> {
        let objects = self.state.objects.iter();
        objects.filter(|(name, all)| all.len() > state.named(name).len())
    }

    fn learn(&mut self, name: &Name, this: &Object, that: &Object) {
        if (this.is_replaced, this.is_created_twice) != (that.is_replaced, that.is_created_twice) {
            self.unsteady.insert(name.clone());
        }
        for path in differing(this, that) {
            let field = (name.clone(), path.clone());
            let is_changed = this.changed.contains(path) || that.changed.contains(path);
            if this.inherited.contains(path)
                && that.inherited.contains(path)
                && is_of_contents(path)
                && is_token(&this.fields[path])
            {
                self.inherited.insert(field.clone());
            }
            match this.fields.get(path).and(that.fields.get(path)) {
                None => drop(self.optional.insert(field.clone())),
                Some(value) if is_of_contents(path) && !is_changed && is_token(value) => {
                    self.lasting.insert(field.clone());
                }
                Some(_) => {}
            }
            self.random.insert(field);
        }
    }

    fn find_copies(&self, first: &State) -> Vec<(Field, Field)> {
        let is_written = |(name, _): &&Field| self.state.named(name).iter().any(|object| object.is_written);
        let fields: Vec<_> = self
            .random
            .difference(&self.optional)
            .filter(is_written)
            .collect();
        let is_copy = |source: &Field, copy: &Field| {
            let states = [first, &self.state];
            states
                .iter()
                .all(|state| contains(state, source, copy) == Some(true))
        };
        let mut copies = Vec::new();
        for source in fields
            .iter()
            .filter(|source| value_of(&self.state, source).is_some_and(is_token))
        {
            // Of two equal values, one is the source.
            let is_new = |copy: &&&Field| is_copy(source, copy) && (source < *copy || !is_copy(copy, source));
            copies.extend(
                fields
                    .iter()
                    .filter(is_new)
                    .map(|copy| ((*source).clone(), (*copy).clone())),
            );
        }
        copies
    }

    /// Expects that the state stays as it is: nothing is replaced, and no lasting value changes.
    pub fn again(&self) -> Self {
        let mut again = self.clone();
        again.state.passing.clear();
        again.unsteady.clear();
        again.inherited.clear();
        for object in again.state.objects.values_mut().flatten() {
            (object.is_replaced, object.is_created_twice) = (false, false);
        }
        again
    }

    /// Describes what isn't compared.
    pub fn blind_spots(&self) -> impl Iterator<Item = String> {
        let is_written = |(name, _): &&Field| self.state.named(name).iter().any(|object| object.is_written);
        let fields = self.random.iter().filter(is_written);
        let fields = fields.map(|((resource, _), path)| format!("{path} of {resource}"));
        let unnamed = self.unnamed.difference(&self.erratic);
        let unnamed = unnamed.map(|resource| format!("all but the number of {resource} with random names"));
        let erratic = self.erratic.iter();
        let erratic =
            erratic.map(|resource| format!("the {resource} that only the cluster's controllers write"));
        fields.chain(unnamed).chain(erratic)
    }

    pub fn differences(&self, found: &State, leniency: &Leniency) -> Vec<Difference> {
        let mut differences = Vec::new();
        let is_unnamed = |name: &Name| self.unnamed.contains(&name.0) && !self.common.contains(name);
        for resource in &self.unnamed {
            let [expected, found] = [&self.state, found].map(|state| {
                let names = state
                    .objects
                    .keys()
                    .filter(|name| name.0 == *resource && is_unnamed(name));
                names.map(|name| self.compared(state, name).len()).sum::<usize>()
            });
            if found > expected || (found < expected && leniency.skipped.is_none()) {
                let counts = [expected, found].map(|count| format!("{count} objects"));
                differences.push(Difference::new(&(resource.clone(), "*".to_owned()), "", counts));
            }
        }
        let names: BTreeSet<_> = self.state.objects.keys().chain(found.objects.keys()).collect();
        for name in names.into_iter().filter(|name| !is_unnamed(name)) {
            differences.extend(self.differences_of(name, found, leniency));
        }
        if leniency.demands_detours() {
            let left_out = self.state.passing.difference(&found.passing);
            let left_out = left_out.filter(|name| found.named(name).len() <= self.state.named(name).len());
            let values = ["that it is created and deleted", "that it was never created"];
            differences.extend(left_out.map(|name| Difference::new(name, "", values)));
        }
        for (source, copy) in &self.copies {
            if contains(found, source, copy) == Some(false)
                && !leniency.skips(&source.0)
                && !leniency.skips(&copy.0)
            {
                let ((resource, name), path) = source;
                let expected = format!("the value of {path} in {resource} {name}");
                differences.push(Difference::new(&copy.0, &copy.1, [&*expected, "another one"]));
            }
        }
        differences
    }

    fn compared(&self, state: &State, name: &Name) -> Vec<Object> {
        let objects = state.named(name).iter();
        let objects = objects.filter(|object| object.is_written || !self.erratic.contains(&name.0));
        objects.cloned().collect()
    }

    /// Compares the objects of one name.
    fn differences_of(&self, name: &Name, found: &State, leniency: &Leniency) -> Vec<Difference> {
        let state = found;
        let [expected, found] = [&self.state, state].map(|state| self.compared(state, name));
        let mut differences = Vec::new();
        let is_skipped = leniency.skips(name);
        let between = |expected: &Object, found: &Object| {
            let mut between = self.between(name, expected, found, leniency);
            // However a skipped object has begun, it must get the changes of this step.
            between.retain(|one| {
                !is_skipped || is_of_contents(&one.path) && expected.changed.contains(&one.path)
            });
            between.retain(|one| !leniency.is_reallocated(state, name, [expected, found], &one.path));
            between
        };
        for (expected, found) in paired(&expected, &found, |this, that| between(this, that).len()) {
            differences.extend(between(expected, found));
        }
        let values = match found.len() > expected.len() {
            true if leniency.late.contains(name) => return differences,
            true => ["absent", "present"],
            false if is_skipped => return differences,
            false => ["present", "absent"],
        };
        for index in expected.len().min(found.len())..expected.len().max(found.len()) {
            let number = if index == 0 {
                String::new()
            } else {
                format!(" ({})", index + 1)
            };
            differences.push(Difference::new(
                &(name.0.clone(), name.1.clone() + &number),
                "",
                values,
            ));
        }
        differences
    }

    fn between(
        &self,
        name: &Name,
        expected: &Object,
        found: &Object,
        leniency: &Leniency,
    ) -> Vec<Difference> {
        let mut differences = Vec::new();
        // What is told against the state before the step may have happened in a missed one.
        let knows_start = !leniency.follows_missed_step;
        if knows_start && !self.unsteady.contains(name) {
            let values = match (expected.is_replaced, found.is_replaced) {
                (false, true) => Some(["that it stays", "that it was deleted and created again"]),
                (true, false) if leniency.demands_detours() => {
                    Some(["that it is deleted and created again", "that it has stayed"])
                }
                _ if found.is_created_twice && !expected.is_created_twice && leniency.demands_detours() => {
                    Some(["that it is created once", "that it was deleted and created again"])
                }
                _ => None,
            };
            differences.extend(values.map(|values| Difference::new(name, "", values)));
        }
        let is_written = expected.is_written || found.is_written;
        for path in differing(expected, found).filter(|path| is_written || OUTLINE.contains(&path.as_str())) {
            let field = (name.clone(), path.clone());
            let values = [expected.fields.get(path), found.fields.get(path)];
            // A status may record what has happened in a missed step.
            let may_lack =
                self.optional.contains(&field) || (leniency.skipped.is_some() && path.starts_with("status"));
            let is_allowed = match values[1] {
                Some(_) => self.random.contains(&field),
                None => may_lack,
            };
            if !is_allowed {
                differences.push(Difference::from_values(name, path, values));
            } else if knows_start && self.lasting.contains(&field) && found.changed.contains(path) {
                differences.push(Difference::new(
                    name,
                    path,
                    ["that it keeps its value", "a new one"],
                ));
            } else if knows_start && self.inherited.contains(&field) && !found.inherited.contains(path) {
                differences.push(Difference::new(
                    name,
                    path,
                    ["a value from before the step", "a new one"],
                ));
            }
        }
        differences
    }
}

fn is_of_contents(path: &str) -> bool {
    !path.starts_with("status") && !path.starts_with("metadata")
}

/// The paths at which two objects differ.
fn differing<'a>(this: &'a Object, that: &'a Object) -> impl Iterator<Item = &'a String> {
    let paths = this
        .fields
        .keys()
        .chain(that.fields.keys())
        .collect::<BTreeSet<_>>()
        .into_iter();
    paths.filter(|path| this.fields.get(*path) != that.fields.get(*path))
}

/// Pairs objects of one name, the most similar ones first.
fn paired<'a>(
    these: &'a [Object],
    those: &'a [Object],
    distance: impl Fn(&Object, &Object) -> usize,
) -> Vec<(&'a Object, &'a Object)> {
    let indexes = (0..these.len()).flat_map(|this| (0..those.len()).map(move |that| (this, that)));
    let mut candidates: Vec<_> = indexes.into_iter().collect();
    candidates.sort_by_cached_key(|(this, that)| distance(&these[*this], &those[*that]));
    let mut taken = [BTreeSet::new(), BTreeSet::new()];
    let mut pairs = Vec::new();
    for (this, that) in candidates {
        if !taken[0].contains(&this) && !taken[1].contains(&that) {
            taken[0].insert(this);
            taken[1].insert(that);
            pairs.push((&these[this], &those[that]));
        }
    }
    pairs
}

/// Whether a random value was drawn, as a password is. Times, counters and addresses aren't: two of them can be
/// equal without being copies, and they may change.
fn is_token(value: &str) -> bool {
    let is_time = |part: &[u8]| matches!(part, [b'0'..=b'9', b':', b'0'..=b'5', b'0'..=b'9', b':']);
    value.trim_matches('"').len() >= MIN_RANDOM_CHARS
        && value.contains(char::is_alphabetic)
        && !value.as_bytes().windows(5).any(is_time)
}

fn value_of<'a>(state: &'a State, (name, path): &Field) -> Option<&'a str> {
    let [object] = state.named(name) else { return None };
    Some(object.fields.get(path)?.trim_matches('"'))
}

/// Returns `None` if a field is missing.
fn contains(state: &State, source: &Field, copy: &Field) -> Option<bool> {
    Some(value_of(state, copy)?.contains(value_of(state, source)?))
}
