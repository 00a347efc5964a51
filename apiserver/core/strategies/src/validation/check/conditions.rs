//! Validates standard conditions (`ValidateConditions` in `apimachinery/pkg/apis/meta/v1/validation`).

use std::collections::BTreeSet;

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use kubeview::List;
use kubeview::meta_v1::Condition;

use super::{each, max_bytes, qualified_name, supported, unique};

const MAX_REASON: usize = 1024;
const MAX_MESSAGE: usize = 32 * 1024;

pub(in crate::validation) fn conditions(list: List<'_, Condition<'_>>, path: &FieldPath) -> ErrorList {
    let mut seen = BTreeSet::new();
    each(list, path, |condition, path| {
        let mut errors: Vec<_> = unique(&mut seen, condition.type_(), &path.child("type"))
            .into_iter()
            .collect();
        errors.extend(qualified_name(condition.type_(), &path.child("type")));
        errors.extend(supported(
            condition.status(),
            &path.child("status"),
            &["False", "True", "Unknown"],
        ));
        if let generation @ ..0 = condition.observed_generation() {
            let why = "must be greater than or equal to zero";
            errors.push(FieldError::invalid(
                &path.child("observedGeneration"),
                generation,
                why,
            ));
        }
        if condition.last_transition_time().is_none() {
            errors.push(FieldError::required(&path.child("lastTransitionTime"), ""));
        }
        errors.extend(super::non_empty(
            condition.reason(),
            &path.child("reason"),
            reason,
        ));
        errors.extend(max_bytes(
            condition.message(),
            MAX_MESSAGE,
            &path.child("message"),
        ));
        errors
    })
}

fn reason(text: &str, path: &FieldPath) -> ErrorList {
    let is_valid = text.starts_with(|c: char| c.is_ascii_alphabetic())
        && !text.ends_with([',', ':'])
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "_,:".contains(c));
    let why = "a condition reason must start with alphabetic character, optionally followed by a string of \
               alphanumeric characters or '_,:', and must end with an alphanumeric character or '_' (e.g. 'my_name',  \
               or 'MY_NAME',  or 'MyName',  or 'ReasonA,ReasonB',  or 'ReasonA:ReasonB', regex used for validation is \
               '[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?')";
    let mut errors: Vec<_> = (!is_valid)
        .then(|| FieldError::invalid(path, text, why))
        .into_iter()
        .collect();
    errors.extend(max_bytes(text, MAX_REASON, path));
    errors
}
