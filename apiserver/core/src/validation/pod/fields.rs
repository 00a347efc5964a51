//! Visits and validates the fields of pods and workloads.

use kubeview::core_v1::{Container, PodSpec};
use kubeview::meta_v1::LabelSelector;
use kubeview::{List, Map, View};

use super::super::check::{self, items, tree_of};
use crate::field_error::{ErrorList, FieldError, FieldPath};
use crate::{metadata, names};

/// Returns the init, regular and ephemeral containers of the spec at `path`, each with its own path.
pub fn all_containers<'a>(spec: PodSpec<'a>, path: &FieldPath) -> Vec<(Container<'a>, FieldPath)> {
    let mut all = Vec::new();
    for list in [
        PodSpec::INIT_CONTAINERS,
        PodSpec::CONTAINERS,
        PodSpec::EPHEMERAL_CONTAINERS,
    ] {
        all.extend(items(spec.get_as::<List<Container>>(list), &path.child(list)));
    }
    all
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

pub fn labels<'a>(labels: Map<'a, &'a str>, path: &FieldPath) -> ErrorList {
    metadata::validate_labels(labels, path)
}

/// Validates a label selector, which may be absent.
pub fn label_selector(selector: LabelSelector<'_>, path: &FieldPath) -> ErrorList {
    crate::label_selector::validate(tree_of(selector), path)
}
