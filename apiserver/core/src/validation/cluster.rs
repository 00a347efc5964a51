//! Validates Namespaces, Nodes, Events and Leases (`pkg/apis/core/validation`, `pkg/apis/coordination/validation`).

use std::collections::BTreeSet;

use kubeview::coordination_v1::{Lease, LeaseSpec};
use kubeview::core_v1::{Event, Namespace, Node, NodeSpec, NodeStatus, Taint};
use kubeview::{List, View, events_v1};
use serde_json::Value;

use super::{check, pod};
use crate::field_error::{ErrorList, FieldError, FieldPath};
use crate::names;

/// Checks the finalizers of a namespace: names with a domain, or `kubernetes` itself.
pub(super) fn namespace(object: &Value) -> ErrorList {
    let mut errors = ErrorList::new();
    let finalizers = Namespace::new(object).spec().finalizers();
    for (name, path) in check::items(finalizers, &FieldPath::new("spec.finalizers")) {
        errors.extend(check::qualified_name(name, &path));
        errors.extend(super::finalizer(name, &path));
    }
    errors
}

pub(super) fn namespace_status(object: &Value) -> Option<FieldError> {
    let namespace = Namespace::new(object);
    let phase = namespace.status().phase();
    let (wanted, when) = match namespace.metadata().deletion_timestamp() {
        None => ("Active", "empty"),
        Some(_) => ("Terminating", "not empty"),
    };
    let why = format!("may only be '{wanted}' if `deletionTimestamp` is {when}");
    (phase != wanted).then(|| FieldError::invalid(&FieldPath::new("status.Phase"), phase, why))
}

pub(super) fn node(object: &Value) -> ErrorList {
    let node = Node::new(object);
    let mut errors = taints(node.spec().taints());
    for field in [NodeStatus::CAPACITY, NodeStatus::ALLOCATABLE] {
        let path = FieldPath::new("status").child(field);
        errors.extend(pod::quantities(node.status().get_as(field), &path));
    }
    let (ranges, path) = (node.spec().pod_cidrs(), FieldPath::new("spec.podCIDRs"));
    let mut seen = BTreeSet::new();
    for (range, path) in check::items(ranges, &path) {
        errors.extend(check::cidr(range, &path));
        errors.extend(check::unique(&mut seen, range, &path));
    }
    let sixes = ranges.iter().filter(|range| range.contains(':')).count();
    if ranges.len() > 2 || (ranges.len() == 2 && sixes != 1) {
        let why = "may specify no more than one CIDR for each IP family";
        errors.push(FieldError::invalid(&path, ranges.as_slice(), why));
    }
    errors
}

/// Validates a node's taints. As in upstream, errors have the path `metadata.taints`.
fn taints(taints: List<'_, Taint<'_>>) -> ErrorList {
    let mut errors = ErrorList::new();
    let mut seen = BTreeSet::new();
    for (taint, path) in check::items(taints, &FieldPath::new("metadata.taints")) {
        errors.extend(check::qualified_name(taint.key(), &path.child("key")));
        let why = names::label_value(taint.value()).join(";");
        if !why.is_empty() {
            errors.push(FieldError::invalid(&path.child("value"), taint.value(), why));
        }
        errors.extend(pod::taint_effect(check::tree_of(taint), &path));
        if !seen.insert((taint.key(), taint.effect())) {
            let mut error = FieldError::duplicate(&path, taint.raw().cloned());
            "taints must be unique by key and effect pair".clone_into(&mut error.detail);
            errors.push(error);
        }
    }
    errors
}

pub(super) fn node_update(new: &Value, old: &Value) -> ErrorList {
    let (new, old) = (Node::new(new), Node::new(old));
    let mut errors = ErrorList::new();
    let mut seen = BTreeSet::new();
    for (address, path) in check::items(new.status().addresses(), &FieldPath::new("status.addresses")) {
        if !seen.insert((address.type_(), address.address())) {
            errors.push(FieldError::duplicate(&path, address.raw().cloned()));
        }
    }
    for (field, shown, was_empty) in [
        (NodeSpec::POD_CIDRS, "podCIDR", old.spec().pod_cidrs().is_empty()),
        (
            NodeSpec::PROVIDER_ID,
            "providerID",
            old.spec().provider_id().is_empty(),
        ),
    ] {
        if !was_empty && check::changed(new.spec(), old.spec(), field) {
            let why = format!("node updates may not change {shown} except from \"\" to valid");
            errors.push(FieldError::forbidden(&FieldPath::new("spec").child(field), why));
        }
    }
    errors
}

/// Validates an Event of either API group: its object's namespace and, if it has an `eventTime`, required fields and
/// lengths.
pub(super) fn event(object: &Value) -> ErrorList {
    // Events of `events.k8s.io` use other names for some fields.
    let (event, renamed) = (Event::new(object), events_v1::Event::new(object));
    let mut errors = ErrorList::new();
    let (subject, path) = match renamed.regarding().present() {
        Some(subject) => (subject, "regarding.namespace"),
        None => (event.involved_object(), "involvedObject.namespace"),
    };
    let namespaces = (subject.namespace(), event.metadata().namespace());
    if namespaces.0 != namespaces.1 && namespaces != ("", "default") {
        let why = "does not match event.namespace";
        errors.push(FieldError::invalid(
            &FieldPath::new(path),
            subject.namespace(),
            why,
        ));
    }
    if event.event_time().is_none() {
        return errors;
    }
    let root = FieldPath::default();
    let (controller, field) = match renamed.reporting_controller() {
        "" if event.has(Event::REPORTING_COMPONENT) => (event.reporting_component(), "reportingComponent"),
        controller => (controller, "reportingController"),
    };
    errors.extend(check::non_empty(
        controller,
        &root.child(field),
        check::qualified_name,
    ));
    let too_long = |text: &str, field: &str, max: usize| {
        let why = || format!("can have at most {max} characters");
        (text.len() > max).then(|| FieldError::invalid(&root.child(field), "", why()))
    };
    for field in [Event::REPORTING_INSTANCE, Event::ACTION, Event::REASON] {
        errors.extend(check::required(event, field, &root));
        errors.extend(too_long(event.get_as(field), field.name(), 128));
    }
    errors.extend(too_long(event.message(), "message", 1024));
    errors.extend(too_long(renamed.note(), "note", 1024));
    errors
}

pub(super) fn lease(object: &Value) -> ErrorList {
    let (spec, path) = (Lease::new(object).spec(), FieldPath::new("spec"));
    let mut errors = ErrorList::new();
    if let Some(seconds @ ..=0) = spec.lease_duration_seconds() {
        let path = path.child("leaseDurationSeconds");
        errors.push(FieldError::invalid(&path, seconds, "must be greater than 0"));
    }
    errors.extend(check::not_negative(spec, &[LeaseSpec::LEASE_TRANSITIONS], &path));
    errors
}
