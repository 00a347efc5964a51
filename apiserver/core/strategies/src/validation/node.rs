//! Validates Nodes (`ValidateNode` and `ValidateNodeUpdate` in `pkg/apis/core/validation`).

use std::collections::BTreeSet;

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use apiserver_objects_core::names;
use jsontree::Value;
use kubeview::core_v1::{Node, NodeSpec, NodeStatus, Taint};
use kubeview::{List, Read, View};

use super::{check, pod};

const TAINTS: &str = "scheduler.alpha.kubernetes.io/taints";

pub(super) fn node(object: &Value) -> ErrorList {
    let node = Node::new(object);
    let mut errors = status_and_annotations(node);
    // Upstream reports taints below `metadata`.
    errors.extend(taints(node.spec().taints(), &FieldPath::new("metadata.taints")));
    if let Some(bytes @ ..=0) = node.status().node_info().swap().capacity() {
        let path = FieldPath::new("metadata.nodeSwapStatus.capacity");
        errors.push(FieldError::invalid(&path, bytes, "must be greater than zero"));
    }
    let ranges = node.spec().pod_cidrs();
    let path = FieldPath::new("spec.podCIDRs");
    errors.extend(check::each(ranges, &path, check::cidr));
    let sixes = ranges.iter().filter(|range| range.contains(':')).count();
    if ranges.len() > 2 || (ranges.len() == 2 && sixes != 1) {
        let why = "may specify no more than one CIDR for each IP family";
        errors.push(FieldError::invalid(&path, ranges.as_slice(), why));
    }
    errors
}

/// Validates what an update of the status can change.
pub(super) fn status(object: &Value) -> ErrorList {
    let node = Node::new(object);
    let mut errors = status_and_annotations(node);
    let mut seen = BTreeSet::new();
    for (i, address) in node.status().addresses().iter().enumerate() {
        if !seen.insert((address.type_(), address.address())) {
            let path = FieldPath::new("status.addresses").index(i);
            errors.push(FieldError::duplicate(&path, address.raw().cloned()));
        }
    }
    errors
}

fn status_and_annotations(node: Node<'_>) -> ErrorList {
    let mut errors = ErrorList::new();
    if let Some(text) = node
        .metadata()
        .annotations()
        .get(TAINTS)
        .filter(|text| !text.is_empty())
    {
        let path = FieldPath::new("metadata.annotations");
        match jsontree::parse(text.as_bytes()) {
            Ok(list) if list.is_array() || list.is_null() => {
                errors.extend(taints(List::read(Some(&list)), &path.child(TAINTS)));
            }
            _ => errors.push(FieldError::invalid(
                &path,
                TAINTS,
                "must be a JSON list of taints",
            )),
        }
    }
    for field in [NodeStatus::CAPACITY, NodeStatus::ALLOCATABLE] {
        let path = FieldPath::new("status").child(field);
        for mut error in pod::quantities(node.status().get_as(field), &path) {
            // Upstream writes `status.capacity.cpu` here, and `[cpu]` everywhere else.
            let dotted = error.field.as_str().replacen('[', ".", 1);
            error.field = FieldPath::new(dotted.strip_suffix(']').unwrap_or(&dotted));
            errors.push(error);
        }
    }
    errors.extend(declared_features(node.status().declared_features()));
    errors
}

fn declared_features(features: List<'_, &str>) -> ErrorList {
    let mut errors = ErrorList::new();
    let mut previous = None;
    for (i, name) in features.iter().enumerate() {
        let path = || FieldPath::new("status.declaredFeatures").index(i);
        let is_word = |word: &str| {
            word.starts_with(|c: char| c.is_ascii_alphabetic())
                && word.chars().all(|c| c.is_ascii_alphanumeric())
        };
        let problem = if name.len() > names::SUBDOMAIN_MAX {
            Some("must be no more than 253 characters")
        } else if !name.starts_with(|c: char| c.is_ascii_uppercase()) || !name.split('/').all(is_word) {
            Some(
                "must start with an UpperCamelCase segment, with subsequent segments separated by '/' (e.g., MyFeature \
                 or MyFeature/mySubFeature), and contain only alphanumeric characters and slashes",
            )
        } else {
            None
        };
        errors.extend(
            problem.map(|why| {
                FieldError::invalid(&path(), name, format!("invalid feature name {name:?}: {why}"))
            }),
        );
        if previous == Some(name) {
            errors.push(FieldError::duplicate(&path(), name));
        } else if previous > Some(name) {
            errors.push(FieldError::invalid(
                &path(),
                name,
                "list must be sorted alphabetically",
            ));
        }
        previous = Some(name);
    }
    errors
}

fn taints(taints: List<'_, Taint<'_>>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let mut seen = BTreeSet::new();
    for (taint, path) in check::items(taints, path) {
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

/// Checks the fields that are set only once.
pub(super) fn update(new: &Value, old: &Value) -> ErrorList {
    let (new, old) = (Node::new(new).spec(), Node::new(old).spec());
    let fields = [
        (
            NodeSpec::POD_CIDRS,
            !old.pod_cidrs().is_empty(),
            "node updates may not change podCIDR except from \"\" to valid",
        ),
        (
            NodeSpec::PROVIDER_ID,
            !old.provider_id().is_empty(),
            "node updates may not change providerID except from \"\" to valid",
        ),
        (NodeSpec::EXTERNAL_ID, true, "may not be updated"),
    ];
    let changed = fields
        .into_iter()
        .filter(|&(field, is_fixed, _)| is_fixed && check::changed(new, old, field));
    changed
        .map(|(field, _, why)| FieldError::forbidden(&FieldPath::new("spec").child(field), why))
        .collect()
}
