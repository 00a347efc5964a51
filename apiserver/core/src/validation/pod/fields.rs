//! Visits and validates the fields of pods and workloads.

use kubeview::core_v1::{Container, PodSpec};
use kubeview::meta_v1::LabelSelector;
use kubeview::{List, Map, Read, View};
use serde_json::Value;

use super::super::check;
use crate::field_error::{ErrorList, FieldError, FieldPath};
use crate::{metadata, names};

/// Returns the items of the list at `path`, each with its own path.
pub fn indexed<'a, T: Read<'a>>(list: List<'a, T>, path: &FieldPath) -> impl Iterator<Item = (T, FieldPath)> {
    list.iter().enumerate().map(|(i, item)| (item, path.index(i)))
}

/// Returns the init, regular and ephemeral containers of the spec at `path`, each with its own path.
pub fn all_containers<'a>(spec: PodSpec<'a>, path: &FieldPath) -> Vec<(Container<'a>, FieldPath)> {
    let mut all = Vec::new();
    for list in [
        PodSpec::INIT_CONTAINERS,
        PodSpec::CONTAINERS,
        PodSpec::EPHEMERAL_CONTAINERS,
    ] {
        all.extend(indexed(spec.get_as::<List<Container>>(list), &path.child(list)));
    }
    all
}

/// Returns the tree of a struct, or null if it is absent.
pub fn tree_of<'a>(view: impl View<'a>) -> &'a Value {
    Read::read(view.raw())
}

/// Checks that `value` is one of `values`. An empty string is reported as unsupported, not as missing.
pub fn supported(value: &str, path: &FieldPath, values: &[&str]) -> Option<FieldError> {
    (!values.contains(&value)).then(|| FieldError::not_supported(path, value, values))
}

/// Checks that `value` isn't empty, and that `problems` finds none in it.
pub fn required_name(value: &str, path: &FieldPath, problems: fn(&str) -> Vec<String>) -> ErrorList {
    if value.is_empty() {
        return vec![FieldError::required(path, "")];
    }
    check::invalid(path, value, problems(value))
}

pub fn required_label(value: &str, path: &FieldPath) -> ErrorList {
    required_name(value, path, |name| names::dns1123_label(name, false))
}

pub fn at_most(length: usize, max: usize, path: &FieldPath) -> Option<FieldError> {
    (length > max).then(|| FieldError::too_many(path, length, max))
}

pub fn labels<'a>(labels: Map<'a, &'a str>, path: &FieldPath) -> ErrorList {
    metadata::validate_labels(labels, path)
}

/// Validates a label selector, which may be absent.
pub fn label_selector(selector: LabelSelector<'_>, path: &FieldPath) -> ErrorList {
    crate::label_selector::validate(tree_of(selector), path)
}
