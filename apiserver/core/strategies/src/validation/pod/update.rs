//! Checks what updates of a pod and of its ephemeral containers may change (`ValidatePodUpdate`,
//! `ValidatePodEphemeralContainersUpdate`).

use std::collections::{BTreeMap, BTreeSet};

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use apiserver_objects_core::pod::app_armor::ANNOTATION as APP_ARMOR;
use apiserver_objects_core::tree;
use jsontree::Value;
use kubeview::core_v1::{Affinity, Container, Pod, PodSpec, Toleration};
use kubeview::{Edit, List, View};

use super::super::check;
use super::{MIRROR, affinity};
use crate::validation::check::tree_of;

const MAY_CHANGE: &str = "pod updates may not change fields other than `spec.containers[*].image`,\
                          `spec.initContainers[*].image`,`spec.activeDeadlineSeconds`,\
                          `spec.tolerations` (only additions to existing tolerations),\
                          `spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative)";

/// Checks what an update of the main pod resource changes.
pub(in super::super) fn update(new: &Value, old: &Value) -> ErrorList {
    let (new, old, path) = (Pod::new(new), Pod::new(old), FieldPath::new("spec"));
    let mut errors = fixed_annotations(new, old);
    let new = new.spec();
    let old = old.spec();
    for list in [PodSpec::CONTAINERS, PodSpec::INIT_CONTAINERS] {
        if new.get_as::<List<Container>>(list).len() != old.get_as::<List<Container>>(list).len() {
            let why = "pod updates may not add or remove containers";
            errors.push(FieldError::forbidden(&path.child(list), why));
            return errors;
        }
    }
    if let Some(error) = deadline(new, old, &path) {
        errors.push(error);
        // As in upstream, an invalid new deadline ends the validation early, but removing the
        // deadline doesn't.
        if new.active_deadline_seconds().is_some() {
            return errors;
        }
    }
    errors.extend(only_added_tolerations(new, old, &path.child("tolerations")));
    errors.extend(only_removed_gates(new, old, &path.child("schedulingGates")));
    // Revert the allowed changes in a copy. Whatever still differs is forbidden.
    let mut rest = tree_of(new).clone();
    let mut spec = PodSpec::edit(&mut rest);
    for (mut container, before) in spec.containers().zip(old.containers()) {
        container.copy_from(before, Container::IMAGE);
    }
    for (mut container, before) in spec.init_containers().zip(old.init_containers()) {
        container.copy_from(before, Container::IMAGE);
    }
    spec.copy_from(old, PodSpec::ACTIVE_DEADLINE_SECONDS);
    spec.copy_from(old, PodSpec::SCHEDULING_GATES);
    spec.copy_from(old, PodSpec::TOLERATIONS);
    if !old.scheduling_gates().is_empty() {
        errors.extend(gated_changes(spec, old, &path));
    }
    if !apiserver_objects_core::zero_values::same_as(old, Some(&rest)) {
        let changes = check::differences(tree_of(old), &rest, &path);
        errors.push(FieldError::forbidden(&path, format!("{MAY_CHANGE}\n{changes}")));
    }
    errors
}

/// Rejects changes to the mirror pod and AppArmor annotations, which admission checks only when
/// the pod is created.
pub(in super::super) fn fixed_annotations(new: Pod<'_>, old: Pod<'_>) -> ErrorList {
    let new = new.metadata().annotations();
    let old = old.metadata().annotations();
    let changed = old.iter().filter(|&(key, value)| new.get(key) != Some(value));
    let changed = changed.map(|(key, _)| (key, "remove or update"));
    let added = new.keys().filter(|key| !old.contains_key(key));
    let added = added.map(|key| (key, "add"));
    let rejection = |(key, action): (&str, &str)| {
        let what = match key {
            MIRROR => "mirror pod annotation",
            _ if key.starts_with(APP_ARMOR) => "AppArmor annotations",
            _ => return None,
        };
        let path = FieldPath::new("metadata.annotations").key(key);
        Some(FieldError::forbidden(&path, format!("may not {action} {what}")))
    };
    changed.chain(added).filter_map(rejection).collect()
}

/// Checks that `activeDeadlineSeconds` is only set or reduced.
fn deadline(new: PodSpec<'_>, old: PodSpec<'_>, path: &FieldPath) -> Option<FieldError> {
    let seconds = new.active_deadline_seconds();
    let why = match (seconds, old.active_deadline_seconds()) {
        (None, Some(_)) => "must not update from a positive integer to nil value",
        (Some(now), _) if !(0..=i64::from(i32::MAX)).contains(&now) => {
            "must be between 0 and 2147483647, inclusive"
        }
        (Some(now), Some(before)) if before < now => "must be less than or equal to previous value",
        _ => return None,
    };
    let path = path.child("activeDeadlineSeconds");
    Some(FieldError::invalid(&path, seconds, why))
}

fn only_added_tolerations<'a>(new: PodSpec<'a>, old: PodSpec<'a>, path: &FieldPath) -> Option<FieldError> {
    let identity = |it: Toleration<'a>| (it.key(), it.operator(), it.value(), it.effect());
    let now: BTreeSet<_> = new.tolerations().iter().map(identity).collect();
    let kept = |before| now.contains(&identity(before));
    let why = "existing toleration can not be modified except its tolerationSeconds";
    (!old.tolerations().iter().all(kept)).then(|| FieldError::forbidden(path, why))
}

fn only_removed_gates(new: PodSpec<'_>, old: PodSpec<'_>, path: &FieldPath) -> ErrorList {
    // A name that is added twice is reported at its last place.
    let names = new.scheduling_gates().iter().map(|gate| gate.name());
    let mut added: BTreeMap<&str, usize> = names.zip(0..).collect();
    for gate in old.scheduling_gates() {
        added.remove(gate.name());
    }
    let rejection = |(name, i): (&str, usize)| {
        let why = format!("only deletion is allowed, but found new scheduling gate '{name}'");
        FieldError::forbidden(&path.index(i).child("name"), why)
    };
    added.into_iter().map(rejection).collect()
}

/// Checks that a pod with scheduling gates only narrows its node selection.
/// Then resets the node selection in `spec` to that of `old`.
fn gated_changes(mut spec: Edit<'_, PodSpec<'static>>, old: PodSpec<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let selector = spec.view().node_selector();
    let kept = |(key, value)| selector.get(key).unwrap_or("") == value;
    if !old.node_selector().iter().all(kept) {
        let why = "only additions to spec.nodeSelector are allowed (no mutations or deletions)";
        let path = path.child("nodeSelector");
        errors.push(FieldError::invalid(&path, selector.raw().cloned(), why));
    }
    spec.copy_from(old, PodSpec::NODE_SELECTOR);
    let now = spec.view().affinity().node_affinity();
    let before = old.affinity().node_affinity();
    if apiserver_objects_core::zero_values::same_as(now, before.raw()) {
        return errors;
    }
    let path = path.child("affinity.nodeAffinity");
    errors.extend(affinity::narrowed(now, before, &path));
    spec.affinity().copy_from(old.affinity(), Affinity::NODE_AFFINITY);
    if !old.affinity().is_set() && spec.view().affinity().raw().is_some_and(tree::is_empty) {
        spec.remove(PodSpec::AFFINITY);
    }
    errors
}

/// Validates an update of the `ephemeralcontainers` subresource, which may only add containers.
pub(in super::super) fn ephemeral_containers(new: &Value, old: &Value) -> ErrorList {
    let (new, old) = (Pod::new(new), Pod::new(old));
    if old.metadata().annotations().contains_key(MIRROR) {
        let why = "static pods do not support ephemeral containers";
        return vec![super::whole_pod(why)];
    }
    let mut errors = ErrorList::new();
    let path = FieldPath::new("spec.ephemeralContainers");
    let now = new.spec().ephemeral_containers();
    for before in old.spec().ephemeral_containers() {
        let name = before.name();
        let why = match now.iter().find(|container| container.name() == name) {
            None => format!("existing ephemeral containers \"{name}\" may not be removed\n"),
            Some(now) if !apiserver_objects_core::zero_values::same_as(now, before.raw()) => {
                let changes = check::differences(tree_of(before), tree_of(now), &FieldPath::new(name));
                format!("existing ephemeral containers \"{name}\" may not be changed\n{changes}")
            }
            Some(_) => continue,
        };
        errors.push(FieldError::forbidden(&path, why));
    }
    errors
}
