//! Checks what updates of a pod and of its subresources may change (`ValidatePodUpdate`, `ValidatePodStatusUpdate`,
//! `ValidatePodEphemeralContainersUpdate`, `ValidatePodResize`).

use std::collections::BTreeSet;

use kubeview::core_v1::{
    Affinity, Container, ContainerStatus, Pod, PodSpec, PodStatus, ResourceRequirements, Toleration,
};
use kubeview::{Edit, Field, List, Map, View};
use serde_json::{Value, json};

use super::super::check;
use super::{APP_ARMOR, MIRROR, affinity, any};
use crate::field_error::{ErrorList, FieldError, FieldPath};
use crate::pod::qos_class;
use crate::tree;
use crate::validation::check::{items, tree_of};

const MAY_CHANGE: &str = "pod updates may not change fields other than `spec.containers[*].image`,\
                          `spec.initContainers[*].image`,`spec.activeDeadlineSeconds`,\
                          `spec.tolerations` (only additions to existing tolerations),\
                          `spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative)";

/// Validates an update of the main pod resource.
pub(in super::super) fn update(new: &Value, old: &Value) -> ErrorList {
    let (new, old, path) = (Pod::new(new), Pod::new(old), FieldPath::new("spec"));
    let mut errors = any(new);
    errors.extend(fixed_annotations(new, old));
    let (new, old) = (new.spec(), old.spec());
    for list in [PodSpec::CONTAINERS, PodSpec::INIT_CONTAINERS] {
        if new.get_as::<List<Container>>(list).len() != old.get_as::<List<Container>>(list).len() {
            let why = "pod updates may not add or remove containers";
            errors.push(FieldError::forbidden(&path.child(list), why));
            return errors;
        }
    }
    if let Some(error) = deadline(new, old, &path) {
        errors.push(error);
        // As in upstream, an invalid new deadline ends the validation early, but removing the deadline doesn't.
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
    let was_negative = old.termination_grace_period_seconds().is_some_and(|n| n < 0);
    if was_negative && new.termination_grace_period_seconds() == Some(1) {
        spec.copy_from(old, PodSpec::TERMINATION_GRACE_PERIOD_SECONDS);
    }
    if !old.scheduling_gates().is_empty() {
        errors.extend(gated_changes(spec, old, &path));
    }
    if !crate::zero_values::same_as(old, Some(&rest)) {
        let changes = check::differences(tree_of(old), &rest, &path);
        errors.push(FieldError::forbidden(&path, format!("{MAY_CHANGE}\n{changes}")));
    }
    errors
}

/// Rejects changes to the mirror pod and AppArmor annotations, which admission checks only when the pod is created.
fn fixed_annotations(new: Pod<'_>, old: Pod<'_>) -> ErrorList {
    let (new, old) = (new.metadata().annotations(), old.metadata().annotations());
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
    let before: BTreeSet<&str> = old.scheduling_gates().iter().map(|gate| gate.name()).collect();
    let mut errors = ErrorList::new();
    for (gate, path) in items(new.scheduling_gates(), path) {
        let name = gate.name();
        if !before.contains(name) {
            let why = format!("only deletion is allowed, but found new scheduling gate '{name}'");
            errors.push(FieldError::forbidden(&path.child("name"), why));
        }
    }
    errors
}

/// Checks that a pod with scheduling gates only narrows its node selection. Then resets the node selection in `spec` to
/// that of `old`.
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
    let (now, before) = (
        spec.view().affinity().node_affinity(),
        old.affinity().node_affinity(),
    );
    if tree::same(now.raw(), before.raw()) {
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

/// Validates an update of a pod's `status` subresource.
pub(in super::super) fn status(new: &Value, old: &Value) -> ErrorList {
    let (new, old, path) = (Pod::new(new), Pod::new(old), FieldPath::new("status"));
    let mut errors = fixed_annotations(new, old);
    let status = new.status();
    for (condition, path) in items(status.conditions(), &FieldPath::new("metadata.conditions")) {
        errors.extend(check::qualified_name(condition.type_(), &path.child("Type")));
    }
    let nominated = status.nominated_node_name();
    if !nominated.is_empty() && nominated != old.status().nominated_node_name() {
        errors.extend(check::subdomain(nominated, &path.child("nominatedNodeName")));
    }
    for list in [
        PodStatus::CONTAINER_STATUSES,
        PodStatus::INIT_CONTAINER_STATUSES,
        PodStatus::EPHEMERAL_CONTAINER_STATUSES,
    ] {
        errors.extend(state_transitions(status, old, list, &path.child(list)));
    }
    let pod_ips: Vec<&str> = status.pod_ips().iter().map(|item| item.ip()).collect();
    errors.extend(addresses(&pod_ips, &path.child("podIPs")));
    let host_ips: Vec<&str> = status.host_ips().iter().map(|item| item.ip()).collect();
    if let Some(&first) = host_ips.first().filter(|first| **first != status.host_ip()) {
        let path = path.child("hostIPs[0].ip");
        errors.push(FieldError::invalid(&path, first, "must be equal to `hostIP`"));
    }
    errors.extend(addresses(&host_ips, &path.child("hostIPs")));
    errors
}

/// Checks that a terminated container stays terminated unless its restart policy allows a restart.
fn state_transitions(new: PodStatus, old: Pod, list: Field<PodStatus>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let now: List<ContainerStatus> = new.get_as(list);
    let ended = |status: ContainerStatus| status.state().terminated().is_set();
    let is_ephemeral = list == PodStatus::EPHEMERAL_CONTAINER_STATUSES;
    for (before, path) in items(old.status().get_as(list), path) {
        if ended(before)
            && (is_ephemeral || !may_restart(old.spec(), before))
            && now.iter().any(|now| now.name() == before.name() && !ended(now))
        {
            let why = "may not be transitioned to non-terminated state";
            errors.push(FieldError::forbidden(&path.child("state"), why));
        }
    }
    errors
}

fn may_restart(spec: PodSpec<'_>, status: ContainerStatus<'_>) -> bool {
    let all = || spec.containers().iter().chain(spec.init_containers());
    // A `RestartAllContainers` rule of any container can restart this one too.
    let mut rules = all().flat_map(Container::restart_policy_rules);
    let restarts_all = rules.any(|rule| rule.action() == "RestartAllContainers");
    let own = all().find(|container| container.name() == status.name());
    let own = own.unwrap_or_default();
    let policy = own.restart_policy().unwrap_or(spec.restart_policy());
    restarts_all
        || !own.restart_policy_rules().is_empty()
        || policy == "Always"
        || (policy == "OnFailure" && status.state().terminated().exit_code() != 0)
}

fn addresses(addresses: &[&str], path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let mut seen = BTreeSet::new();
    for (i, address) in addresses.iter().enumerate() {
        errors.extend(check::ip(address, &path.index(i)));
        if !seen.insert(address) {
            errors.push(FieldError::duplicate(&path.index(i), json!({"ip": address})));
        }
    }
    let ipv6 = addresses.iter().filter(|address| address.contains(':')).count();
    if addresses.len() > 2 || (addresses.len() == 2 && ipv6 != 1) {
        let why = "may specify no more than one IP for each IP family";
        errors.push(FieldError::invalid(path, addresses, why));
    }
    errors
}

/// Validates an update of the `ephemeralcontainers` subresource, which may only add containers.
pub(in super::super) fn ephemeral_containers(new: &Value, old: &Value) -> ErrorList {
    let (new, old) = (Pod::new(new), Pod::new(old));
    if old.metadata().annotations().contains_key(MIRROR) {
        let why = "static pods do not support ephemeral containers";
        return vec![FieldError::forbidden(&FieldPath::default(), why)];
    }
    let mut errors = any(new);
    let path = FieldPath::new("spec.ephemeralContainers");
    let now = new.spec().ephemeral_containers();
    for before in old.spec().ephemeral_containers() {
        let name = before.name();
        let why = match now.iter().find(|container| container.name() == name) {
            None => format!("existing ephemeral containers \"{name}\" may not be removed\n"),
            Some(now) if !crate::zero_values::same_as(now, before.raw()) => {
                let changes = check::differences(tree_of(before), tree_of(now), &FieldPath::new(name));
                format!("existing ephemeral containers \"{name}\" may not be changed\n{changes}")
            }
            Some(_) => continue,
        };
        errors.push(FieldError::forbidden(&path, why));
    }
    errors
}

/// Validates an update of the `resize` subresource, which may only change CPU and memory.
pub(in super::super) fn resize(new: &Value, old: &Value) -> ErrorList {
    let changes_class = qos_class(new) != qos_class(old);
    let (new, old, path) = (Pod::new(new), Pod::new(old), FieldPath::new("spec"));
    let rejection = |why| vec![FieldError::forbidden(&FieldPath::default(), why)];
    if old.metadata().annotations().contains_key(MIRROR) {
        return rejection("static pods cannot be resized");
    }
    if old.spec().os().name() == "windows" {
        return rejection("windows pods cannot be resized");
    }
    let mut errors = any(new);
    if changes_class {
        let why = "Pod QOS Class may not change as a result of resizing";
        errors.push(FieldError::invalid(&path, new.status().qos_class(), why));
    }
    let (new, old) = (new.spec(), old.spec());
    if old.resources().is_set() && !new.resources().is_set() {
        let why = "pod-level resources cannot be removed";
        errors.push(FieldError::forbidden(&path.child("resources"), why));
        return errors;
    }
    let what = "pod-level resource";
    errors.extend(removed(new.resources(), old.resources(), &path, what));
    if changes_others(new.resources(), old.resources()) {
        let why = "only cpu and memory resources are mutable at pod-level";
        errors.push(FieldError::forbidden(&path, why));
    }
    let init_path = path.child("initContainers");
    for ((now, path), before) in items(new.init_containers(), &init_path).zip(old.init_containers()) {
        errors.extend(removed(now.resources(), before.resources(), &path, "resource"));
        if changes_others(now.resources(), before.resources()) {
            let why = "only cpu and memory resources for init or sidecar containers are mutable";
            errors.push(FieldError::forbidden(&path, why));
        }
        let mut policies = now.resize_policy().iter();
        let restarts = policies.any(|policy| policy.restart_policy() == "RestartContainer");
        if restarts && !before.is_sidecar() && !tree::same(now.raw(), before.raw()) {
            let why =
                "non-sidecar init containers with a resize policy of RestartContainer cannot be resized";
            errors.push(FieldError::forbidden(&path, why));
        }
    }
    for ((now, at), before) in items(new.containers(), &path.child("containers")).zip(old.containers()) {
        errors.extend(removed(now.resources(), before.resources(), &at, "resource"));
        if changes_others(now.resources(), before.resources()) {
            let why = "only cpu and memory resources are mutable";
            errors.push(FieldError::forbidden(&path, why));
        }
    }
    errors
}

/// Reports requests and limits that a resize removed from the pod or container at `path`. `what` starts the message.
fn removed(
    now: ResourceRequirements,
    before: ResourceRequirements,
    path: &FieldPath,
    what: &str,
) -> ErrorList {
    let mut errors = ErrorList::new();
    for (side, now, before) in [
        ("requests", now.requests(), before.requests()),
        ("limits", now.limits(), before.limits()),
    ] {
        if before.keys().any(|name| now.get(name).is_none_or(Value::is_null)) {
            let why = format!("{what} {side} cannot be removed");
            errors.push(FieldError::forbidden(&path.child("resources").child(side), why));
        }
    }
    errors
}

/// Whether `now` and `before` differ in their claims, or in any resource other than CPU and memory.
fn changes_others<'a>(now: ResourceRequirements<'a>, before: ResourceRequirements<'a>) -> bool {
    let is_other = |&(name, _): &(&str, &Value)| !matches!(name, "cpu" | "memory");
    let others = |amounts: Map<'a, &'a Value>| amounts.iter().filter(is_other);
    others(now.requests()).ne(others(before.requests()))
        || others(now.limits()).ne(others(before.limits()))
        || now.claims().as_slice() != before.claims().as_slice()
}
