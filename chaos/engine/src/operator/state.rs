//! The objects of a trial, in a form in which two trials can be compared.

use super::fields::{Fields, flatten, is_below, without_patterns};
use super::history::{Life, uid};
use super::{History, ObjectId};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

pub(super) const SECRETS: &str = "secrets";

/// A resource and a name. Generated names end with `*`, so several objects can have one.
pub(super) type Name = (String, String);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Object {
    pub fields: Fields,
    /// Whether the operator or a step has written it.
    pub is_written: bool,
    /// Whether it has taken the place of an object that was there before the step.
    pub is_replaced: bool,
    /// Whether it was created during the step, deleted, and created again.
    pub is_created_twice: bool,
    /// The paths whose values have changed during the step.
    pub changed: BTreeSet<String>,
    /// The paths that have got a value during the step which a changed or deleted object had before it.
    pub inherited: BTreeSet<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct State {
    pub(super) objects: BTreeMap<Name, Vec<Object>>,
    /// The written objects that were created during the step, and are gone again.
    pub(super) passing: BTreeSet<Name>,
    /// The ignored paths that some field is below.
    pub matched: BTreeSet<String>,
}

impl State {
    /// Fields at or below the paths in `ignored` are left out.
    pub fn new(history: &History, written: &BTreeSet<ObjectId>, ignored: &[String]) -> Self {
        let lives = history.for_trial(written);
        let names = incidental_names(history, &lives);
        let general = |text: &str| {
            let replace = |text: String, (name, general): &(String, String)| {
                if text.contains(name) {
                    text.replace(name, general)
                } else {
                    text
                }
            };
            without_patterns(&names.iter().fold(text.to_owned(), replace))
        };
        let is_source = |(id, life): &&(&ObjectId, &Life)| {
            written.contains(*id) && life.was_there && (!life.exists || life.first != life.last)
        };
        let sources = lives.iter().filter(is_source);
        let earlier: BTreeSet<_> = sources
            .flat_map(|(id, life)| fields_of(&id.resource, &life.first, &general).into_values())
            .collect();
        let mut state = Self::default();
        for (id, life) in lives {
            let name = if id.namespace.is_empty() || id.namespace == history.namespace() {
                general(&id.name)
            } else {
                general(&format!("{}/{}", id.namespace, id.name))
            };
            let name = (id.resource.clone(), name);
            let is_written = written.contains(id);
            if !life.exists {
                state
                    .passing
                    .extend((is_written && !life.was_there).then_some(name));
                continue;
            }
            let mut fields = fields_of(&id.resource, &life.last, &general);
            fields.retain(|path, _| {
                let pattern = ignored.iter().find(|pattern| is_below(path, pattern));
                state.matched.extend(pattern.cloned());
                pattern.is_none()
            });
            let mut first = if life.first == life.last {
                Fields::new()
            } else {
                fields_of(&id.resource, &life.first, &general)
            };
            first.retain(|path, value| fields.get(path).is_some_and(|now| now != value));
            let has_new_uid = uid(&life.first) != uid(&life.last);
            // How often a StatefulSet replaces a new pod depends on the timing of its template's changes.
            let is_of_controller = life.last["metadata"]["ownerReferences"][0]["apiVersion"] == "apps/v1";
            let is_inherited = |(path, value): &(&String, &String)| {
                earlier.contains(*value) && (!life.was_there || first.contains_key(*path))
            };
            state.objects.entry(name).or_default().push(Object {
                inherited: fields
                    .iter()
                    .filter(is_inherited)
                    .map(|(path, _)| path.clone())
                    .collect(),
                fields,
                is_written,
                is_replaced: life.was_there && has_new_uid,
                is_created_twice: !life.was_there && has_new_uid && is_written && !is_of_controller,
                changed: first.into_keys().collect(),
            });
        }
        state
    }

    pub(super) fn named(&self, name: &Name) -> &[Object] {
        self.objects.get(name).map_or(&[], Vec::as_slice)
    }
}

/// Returns the texts that differ in each trial, with their replacements, in the order in which to replace them.
fn incidental_names(history: &History, lives: &[(&ObjectId, &Life)]) -> Vec<(String, String)> {
    let mut names = BTreeSet::new();
    for (id, life) in lives {
        let metadata = &life.last["metadata"];
        // A StatefulSet's pods have a `generateName` too, but end with their ordinals.
        let base = metadata["generateName"]
            .as_str()
            .filter(|base| id.name.len() == base.len() + 5);
        names.extend(base.map(|base| (id.name.clone(), format!("{base}*"))));
    }
    let hashes = history
        .hashes()
        .map(|hash| (hash.to_owned(), "<hash>".to_owned()));
    let namespace = (history.namespace().to_owned(), "<namespace>".to_owned());
    // A generated name may begin with another one.
    names.into_iter().rev().chain(hashes).chain([namespace]).collect()
}

/// The values of a Secret are decoded, so that they can be found in other objects.
fn fields_of(resource: &str, object: &Value, general: &impl Fn(&str) -> String) -> Fields {
    let mut fields = Fields::new();
    if resource != SECRETS {
        flatten(object, "", general, &mut fields);
        return fields;
    }
    let mut secret = object.clone();
    for value in secret["data"]
        .as_object_mut()
        .into_iter()
        .flat_map(|data| data.values_mut())
    {
        let bytes = value.as_str().and_then(|text| STANDARD.decode(text).ok());
        if let Some(text) = bytes.and_then(|bytes| String::from_utf8(bytes).ok()) {
            *value = text.into();
        }
    }
    flatten(&secret, "", general, &mut fields);
    fields
}
