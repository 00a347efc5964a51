//! Checks what an update of a pod's `resize` subresource may change (`ValidatePodResize`).

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use apiserver_objects_core::pod::qos_class;
use apiserver_objects_core::zero_values::same_as;
use jsontree::Value;
use kubeview::core_v1::{Container, Pod, PodSpec, ResourceRequirements};
use kubeview::{List, Map, View};

use super::{MIRROR, whole_pod};
use crate::validation::check::items;

/// Checks that only CPU and memory change.
pub(in super::super) fn resize(new: &Value, old: &Value) -> ErrorList {
    let changes_class = qos_class(new) != qos_class(old);
    let (new, old, path) = (Pod::new(new), Pod::new(old), FieldPath::new("spec"));
    if old.metadata().annotations().contains_key(MIRROR) {
        return vec![whole_pod("static pods cannot be resized")];
    }
    if old.spec().os().name() == "windows" {
        return vec![whole_pod("windows pods cannot be resized")];
    }
    let mut errors = ErrorList::new();
    if changes_class {
        let why = "Pod QOS Class may not change as a result of resizing";
        errors.push(FieldError::invalid(&path, new.status().qos_class(), why));
    }
    // A node that supports resizing reports the resources of its running containers.
    let mut statuses = old.status().container_statuses().iter();
    let running = statuses.find(|status| status.state().running().is_set());
    if running.is_some_and(|status| !status.resources().is_set()) {
        errors.push(FieldError::forbidden(
            &path,
            "Pod running on node without support for resize",
        ));
    }
    let new = new.spec();
    let old = old.spec();
    errors.extend(pod_level(new.resources(), old.resources(), &path));
    let reordered = order(new, old, &path);
    if reordered.is_empty() {
        errors.extend(containers(new, old, &path));
    }
    errors.extend(reordered);
    errors
}

fn pod_level<'a>(
    now: ResourceRequirements<'a>,
    before: ResourceRequirements<'a>,
    path: &FieldPath,
) -> ErrorList {
    if before.is_set() && !now.is_set() {
        let why = "pod-level resources cannot be removed";
        return vec![FieldError::forbidden(&path.child("resources"), why)];
    }
    let mut errors = removed(now, before, path, "pod-level resource");
    if changes_others(now, before) {
        let why = "only cpu and memory resources are mutable at pod-level";
        errors.push(FieldError::forbidden(path, why));
    }
    errors
}

fn order<'a>(new: PodSpec<'a>, old: PodSpec<'a>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    for list in [PodSpec::CONTAINERS, PodSpec::INIT_CONTAINERS] {
        let [now, before] = [new, old].map(|spec| spec.get_as::<List<Container>>(list));
        let path = path.child(list);
        if now.len() != before.len() {
            let why = format!("{list} may not be added or removed on resize");
            errors.push(FieldError::forbidden(&path, why));
            continue;
        }
        for ((now, path), before) in items(now, &path).zip(before) {
            if now.name() != before.name() {
                let why = format!("{list} may not be renamed or reordered on resize");
                errors.push(FieldError::forbidden(&path.child("name"), why));
            }
        }
    }
    errors
}

fn containers<'a>(new: PodSpec<'a>, old: PodSpec<'a>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let changes_more = |now: Container<'a>, before: Container<'a>| {
        changes_others(now.resources(), before.resources())
            || now.resize_policy().as_slice() != before.resize_policy().as_slice()
    };
    let init_path = path.child("initContainers");
    for ((now, path), before) in items(new.init_containers(), &init_path).zip(old.init_containers()) {
        errors.extend(removed(now.resources(), before.resources(), &path, "resource"));
        if changes_more(now, before) {
            let why = "only cpu and memory resources for init or sidecar containers are mutable";
            errors.push(FieldError::forbidden(&path, why));
        }
        let mut policies = now.resize_policy().iter();
        let restarts = policies.any(|policy| policy.restart_policy() == "RestartContainer");
        if restarts && !before.is_sidecar() && !same_as(now, before.raw()) {
            let why =
                "non-sidecar init containers with a resize policy of RestartContainer cannot be resized";
            errors.push(FieldError::forbidden(&path, why));
        }
    }
    for ((now, at), before) in items(new.containers(), &path.child("containers")).zip(old.containers()) {
        errors.extend(removed(now.resources(), before.resources(), &at, "resource"));
        if changes_more(now, before) {
            errors.push(FieldError::forbidden(
                path,
                "only cpu and memory resources are mutable",
            ));
        }
    }
    errors
}

/// Reports requests and limits that a resize removed from the pod or container at `path`.
/// `what` starts the message.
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
