//! Validates FlowSchemas and PriorityLevelConfigurations. Follows `pkg/apis/flowcontrol/validation` (1.36).

mod level;
mod schema;
#[cfg(test)]
mod tests;

pub(super) use level::level;
pub(super) use schema::schema;

use super::check;
use crate::field_error::{ErrorList, FieldError, FieldPath};
use crate::tree;
use serde_json::Value;
use std::collections::BTreeSet;

pub(super) const GROUP: &str = "flowcontrol.apiserver.k8s.io";
const EXEMPT: &str = "exempt";
const CATCH_ALL: &str = "catch-all";

pub(super) fn status(object: &Value) -> ErrorList {
    let mut errors = ErrorList::new();
    let mut seen = BTreeSet::new();
    for (index, condition) in tree::list(object, &["status", "conditions"]).iter().enumerate() {
        let path = FieldPath::new("status.conditions").index(index);
        let kind = tree::text(condition, &["type"]);
        if !seen.insert(kind) {
            errors.push(FieldError::duplicate(&path.child("type"), kind));
        }
        errors.extend(check::required(condition, "type", &path));
    }
    errors
}

/// Rejects changes to `exempt` and `catch-all`, which keep administrators' access and give every request a priority
/// level.
fn mandatory(plural: &str, object: &Value) -> Option<FieldError> {
    let name = tree::name(object);
    if ![EXEMPT, CATCH_ALL].contains(&name) {
        return None;
    }
    let defaults = kubeschema::startup_objects().remove(plural)?;
    let mut fixed = defaults.into_iter().find(|known| tree::name(known) == name)?;
    let mut exception = "";
    if fixed["spec"]["type"] == "Exempt" {
        tree::restore(&mut fixed, object, &["spec", "exempt"]);
        exception = " except the 'spec.exempt' field";
    }
    let why = format!("spec of '{name}'{exception} must equal the fixed value");
    (!tree::same(fixed.get("spec"), object.get("spec")))
        .then(|| FieldError::invalid(&FieldPath::new("spec"), object["spec"].clone(), why))
}
