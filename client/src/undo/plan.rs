//! Decides what becomes of each object, and in which order they are written.

use super::case::{Case, Extent, Role};
use super::claims::{self, Successor, Volume};
use super::manifest::{
    built_in_kind, for_creation, for_update, has_controller, has_ended, is_derived, is_own_record,
    is_terminating, owners, uid,
};
use super::programs::{Writers, writers};
use super::revert::{Conflict, revert};
use super::step::{Action, Step};
use super::{access, hazards, helm};
use crate::history::difference::remove;
use crate::history::words;
use crate::subject::text;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// What others need comes first, also before its owner, whose controller would make a new one.
/// A quota refuses everything until its controller has counted, so it comes last.
const FIRST_KINDS: [&str; 10] = [
    "Namespace",
    "LimitRange",
    "NetworkPolicy",
    "ServiceAccount",
    "Role",
    "RoleBinding",
    "Secret",
    "ConfigMap",
    "PersistentVolumeClaim",
    "Service",
];
const LAST_KIND: &str = "ResourceQuota";

#[derive(Default)]
pub struct Plan {
    pub steps: Vec<Step>,
    /// What the cluster makes again by itself, counted by resource.
    pub derived: BTreeMap<String, usize>,
    /// Objects that stay as they are, each with the reason.
    pub kept: Vec<String>,
    /// What an undo won't write, each with the reason.
    pub refused: Vec<String>,
    /// What can't be brought back, each with the reason.
    pub lost: Vec<String>,
    /// The volumes whose data is named in `lost`.
    pub doubtful_volumes: BTreeSet<String>,
    pub notes: BTreeSet<String>,
}

/// What becomes of one object. A text is the reason.
enum Fate {
    Unchanged,
    Derived,
    Kept(String),
    Refused(String),
    Lost(String),
    Written(Action, Value),
}

impl Plan {
    pub fn new(cases: &[Case]) -> Self {
        let deleted = cases.iter().filter_map(Case::deleted);
        let returning: BTreeSet<_> = deleted.filter(|object| !is_derived(object)).map(uid).collect();
        let mut plan = Self::default();
        for case in cases {
            match (&case.earlier, &case.present, &case.extent) {
                (Some(earlier), ..) => plan.add(case, earlier, &returning),
                (None, Some(present), Extent::Whole) if case.role == Role::Named || !is_derived(present) => {
                    plan.kept.push(format!("{}: it was created later", case.label));
                }
                (None, ..) => {}
            }
        }
        plan.steps.sort_by_cached_key(|step| {
            let kind = built_in_kind(&step.earlier);
            let rank = FIRST_KINDS.iter().position(|first| *first == kind);
            (kind == LAST_KIND, rank.unwrap_or(FIRST_KINDS.len()))
        });
        plan
    }

    pub fn is_complete(&self) -> bool {
        self.lost.is_empty() && self.refused.is_empty()
    }

    /// `returning` has the former UIDs of the objects that are created again.
    fn add(&mut self, case: &Case, earlier: &Value, returning: &BTreeSet<&str>) {
        let label = case.label.clone();
        if case.is_superseded {
            self.notes.extend(helm::rollback(earlier));
        }
        let (action, mut object) = match guarded(case, earlier, fate(case, earlier, returning)) {
            Fate::Unchanged => return,
            Fate::Derived => {
                *self.derived.entry(case.resource.plural.clone()).or_default() += 1;
                return;
            }
            Fate::Kept(reason) if case.role != Role::Named => {
                return self.kept.push(format!("{label}: {reason}"));
            }
            Fate::Kept(reason) | Fate::Lost(reason) => return self.lost.push(format!("{label}: {reason}")),
            Fate::Refused(reason) => return self.refused.push(format!("{label}: {reason}")),
            Fate::Written(action, object) => (action, object),
        };
        let is_confidential = case.story.iter().any(|entry| entry.without_values);
        match (&action, built_in_kind(earlier)) {
            (Action::Update(_), _) => self.notes.extend(helm::reminder(earlier)),
            (Action::Create, "Namespace" | "CustomResourceDefinition") if case.role == Role::Dependent => {
                self.lost.push(format!(
                    "what was in {label}: run `trireme undo {label}` afterwards"
                ));
            }
            (Action::Create, _)
                if access::account_of(earlier).is_some_and(|account| returning.contains(account)) =>
            {
                access::ask_for_new_token(&mut object);
                self.notes.insert(format!(
                    "{label} gets a new token, because its account has a new UID."
                ));
            }
            _ => {}
        }
        self.steps.push(Step {
            resource: case.resource.clone(),
            earlier: earlier.clone(),
            deleted_volume: None,
            takes_back: case.taken_back(),
            label,
            action,
            object,
            is_confidential,
        });
    }

    /// Settles the fate of the claims that had this volume.
    pub fn settle_volume(&mut self, name: &str, volume: &Volume) {
        self.steps.retain_mut(|step| {
            let Some(lost) = (step.volume() == Some(name))
                .then(|| step.settle_volume(volume))
                .flatten()
            else {
                return true;
            };
            self.lost.push(lost);
            self.doubtful_volumes.insert(name.to_owned());
            step.action != Action::Bind || step.deleted_volume.is_some()
        });
    }
}

fn fate(case: &Case, earlier: &Value, returning: &BTreeSet<&str>) -> Fate {
    let is_named = case.role == Role::Named;
    let kept = |reason: &str| Fate::Kept(reason.to_owned());
    let lost = |reason: &str| Fate::Lost(reason.to_owned());
    match (&case.present, &case.extent) {
        (None, _) if is_derived(earlier) && !is_named => Fate::Derived,
        _ if is_derived(earlier) && !is_named => Fate::Unchanged,
        _ if is_terminating(earlier) => kept("it was being deleted already"),
        _ if is_own_record(earlier) => {
            kept("the servers maintain it; `trireme apply` changes the cluster's settings")
        }
        _ if case.is_superseded => kept(helm::LEFT_ALONE),
        (None, Extent::Fields(_)) => lost("it has been deleted since; undo that first"),
        (None, _) if has_ended(earlier) && !is_named => kept("it had ended, and would run again"),
        (None, _) => Fate::Written(Action::Create, for_creation(earlier)),
        (Some(present), _) if is_terminating(present) => {
            lost("it is still being deleted; try again when it is gone")
        }
        (Some(present), _) => match claims::successor(earlier, present) {
            Some(Successor::Stranger(reason)) => Fate::Lost(reason),
            Some(Successor::Waiting) => Fate::Written(Action::Bind, present.clone()),
            None if needs_owners(case, earlier, present, returning) => {
                let mut object = present.clone();
                object["metadata"]["ownerReferences"] = json!(owners(earlier).collect::<Vec<_>>());
                Fate::Written(Action::Adopt(present.clone()), object)
            }
            None => fate_of_existing(case, earlier, present),
        },
    }
}

/// Whether the garbage collector is about to delete the object, or an interrupted undo has left it without owners.
fn needs_owners(case: &Case, earlier: &Value, present: &Value, returning: &BTreeSet<&str>) -> bool {
    let returns = |owner: &Value| returning.contains(text(&owner["uid"]));
    if case.deleted().is_some() {
        return case.was_brought_back() && owners(present).next().is_none() && owners(earlier).any(returns);
    }
    match case.role {
        Role::Dependent => true,
        Role::Needed => owners(present).any(|owner| owner["kind"] == "Pod" || returns(owner)),
        _ => false,
    }
}

fn fate_of_existing(case: &Case, earlier: &Value, present: &Value) -> Fate {
    let is_same_object = case.deleted().is_none();
    let after = match &case.extent {
        Extent::Fields(after) => after,
        // Its controller may have renewed a certificate, or changed a password in a database.
        Extent::Whole
            if is_same_object
                && case.role != Role::Named
                && built_in_kind(present) == "Secret"
                && has_controller(present) =>
        {
            return Fate::Derived;
        }
        Extent::Whole => present,
        Extent::Nothing
            if is_same_object || without_uids(for_update(present)) == without_uids(for_update(earlier)) =>
        {
            return Fate::Unchanged;
        }
        Extent::Nothing => {
            let reason = "it exists again, and differs; --to would overwrite it".to_owned();
            return if case.was_brought_back() {
                Fate::Kept(reason)
            } else {
                Fate::Lost(reason)
            };
        }
    };
    match revert(
        "",
        Some(&for_update(earlier)),
        Some(&for_update(after)),
        Some(present),
    ) {
        Ok(Some(object)) if without_uids(object.clone()) != without_uids(present.clone()) => {
            Fate::Written(Action::Update(present.clone()), object)
        }
        Ok(_) => Fate::Unchanged,
        Err(Conflict(path)) => Fate::Lost(format!(
            "{path} has changed again since; --to would overwrite that"
        )),
    }
}

/// Withholds a write that deceives a running program, widens access or destroys data.
fn guarded(case: &Case, earlier: &Value, fate: Fate) -> Fate {
    let Fate::Written(action @ (Action::Create | Action::Update(_)), object) = &fate else {
        return fate;
    };
    match writers(case) {
        Writers::People => {}
        Writers::Programs(user) => return Fate::Kept(format!("the running program {user} has written it")),
        Writers::Both(user) => {
            return Fate::Refused(format!(
                "the running program {user} has written it too: {}. Take one of these back with --change, or name \
                 it in the command",
                words::some_of(&case.taken_back())
            ));
        }
    }
    if access::is_withheld(case, earlier) {
        return Fate::Refused(format!(
            "it gives access that may have been revoked: {}. To bring it back, name it in the command",
            words::some_of(&case.taken_back())
        ));
    }
    let harm = match action {
        Action::Update(present) => hazards::data_loss(present, object)
            .or_else(|| access::lost_protection(case, present, object).map(str::to_owned)),
        _ => None,
    };
    harm.map_or(fate, |harm| {
        Fate::Refused(format!("{harm}. If you want that, change it with kubectl"))
    })
}

/// An owner that was brought back has a new UID, which is no difference.
fn without_uids(mut object: Value) -> Value {
    if let Some(Value::Array(owners)) = object.pointer_mut("/metadata/ownerReferences") {
        owners.iter_mut().for_each(|owner| remove(owner, "", "uid"));
    }
    object
}

#[cfg(test)]
mod tests;
