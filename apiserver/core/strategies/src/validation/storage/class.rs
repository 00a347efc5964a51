//! Validates StorageClasses (`pkg/apis/storage/validation`).

use std::collections::{BTreeMap, BTreeSet};

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use jsontree::Value;
use kubeview::core_v1::TopologySelectorTerm;
use kubeview::storage_v1::StorageClass;
use kubeview::{List, Map, View};

use super::check;

const MAX_PARAMETERS: usize = 512;
const MAX_PARAMETERS_BYTES: usize = 256 * 1024;

pub(in crate::validation) fn class(object: &Value) -> ErrorList {
    let class = StorageClass::new(object);
    let root = FieldPath::default();
    let provisioner = class.provisioner().to_lowercase();
    let mut errors = check::non_empty(&provisioner, &root.child("provisioner"), check::qualified_name);
    errors.extend(parameters(class.parameters(), &root.child("parameters")));
    if let Some(policy) = class.reclaim_policy().filter(|policy| !policy.is_empty()) {
        errors.extend(check::supported(
            policy,
            &root.child("reclaimPolicy"),
            &["Delete", "Retain"],
        ));
    }
    let field = StorageClass::VOLUME_BINDING_MODE;
    let modes = ["Immediate", "WaitForFirstConsumer"];
    if !class.has(field) {
        errors.push(FieldError::required(&root.child(field), ""));
    }
    errors.extend(check::optional_one_of(class, field, &root, &modes));
    errors.extend(topologies(
        class.allowed_topologies(),
        &root.child("allowedTopologies"),
    ));
    errors
}

pub(in crate::validation) fn parameters(parameters: Map<'_, &str>, path: &FieldPath) -> ErrorList {
    // Upstream reports too many parameters as too long.
    if parameters.len() > MAX_PARAMETERS {
        return vec![FieldError::too_long(path, MAX_PARAMETERS)];
    }
    let mut errors = ErrorList::new();
    if parameters.contains_key("") {
        errors.push(FieldError::invalid(path, "", "field can not be empty."));
    }
    let size: usize = parameters
        .iter()
        .map(|(key, value)| key.len() + value.len())
        .sum();
    if size > MAX_PARAMETERS_BYTES {
        errors.push(FieldError::too_long(path, MAX_PARAMETERS_BYTES));
    }
    errors
}

fn topologies(terms: List<'_, TopologySelectorTerm<'_>>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let mut seen = BTreeSet::new();
    for (term, path) in check::items(terms, path) {
        let mut labels = BTreeMap::new();
        let path = path.child("matchLabelExpressions");
        for (expression, path) in check::items(term.match_label_expressions(), &path) {
            let key = expression.key();
            let values = expression.values();
            if values.is_empty() {
                errors.push(FieldError::required(&path.child("values"), ""));
            }
            errors.extend(check::duplicates(values, &path.child("values")));
            errors.extend(check::qualified_name(key, &path.child("key")));
            if labels
                .insert(key, values.into_iter().collect::<BTreeSet<_>>())
                .is_some()
            {
                errors.push(FieldError::duplicate(&path.child("key"), key));
            }
        }
        // Upstream counts an empty term as a duplicate.
        if labels.is_empty() || !seen.insert(labels) {
            errors.push(FieldError::duplicate(&path, ""));
        }
    }
    errors
}

pub(in crate::validation) fn class_update(new: &Value, old: &Value) -> ErrorList {
    let fields = [
        StorageClass::PARAMETERS,
        StorageClass::PROVISIONER,
        StorageClass::RECLAIM_POLICY,
        StorageClass::VOLUME_BINDING_MODE,
    ];
    check::immutable(
        StorageClass::new(new),
        StorageClass::new(old),
        &fields,
        &FieldPath::default(),
    )
}
