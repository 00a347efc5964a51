//! Validates FlowSchemas and PriorityLevelConfigurations. Follows `pkg/apis/flowcontrol/validation` (1.36).

mod level;
mod schema;
#[cfg(test)]
mod tests;

pub(super) use level::level;
pub(super) use schema::schema;

use super::check;
use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use apiserver_objects_core::{tree, zero_values};
use jsontree::Value;
use kubeview::View;
use kubeview::flowcontrol_v1::{
    FlowSchema, FlowSchemaCondition, FlowSchemaSpec, PriorityLevelConfiguration,
    PriorityLevelConfigurationSpec,
};
use std::collections::BTreeSet;

pub(super) const GROUP: &str = "flowcontrol.apiserver.k8s.io";
const EXEMPT: &str = "exempt";
const CATCH_ALL: &str = "catch-all";

/// Validates the status of either kind, whose conditions have the same fields.
pub(super) fn status(object: &Value) -> ErrorList {
    let mut errors = ErrorList::new();
    let mut seen = BTreeSet::new();
    let conditions = FlowSchema::new(object).status().conditions();
    for (condition, path) in check::items(conditions, &FieldPath::new("status.conditions")) {
        errors.extend(check::unique(&mut seen, condition.type_(), &path.child("type")));
        errors.extend(check::required(condition, FlowSchemaCondition::TYPE, &path));
    }
    errors
}

/// Rejects changes to the mandatory objects `exempt` and `catch-all`.
/// They ensure that administrators keep their access and that every request has a priority level.
fn mandatory(plural: &str, object: &Value) -> Option<FieldError> {
    let name = tree::name(object);
    if ![EXEMPT, CATCH_ALL].contains(&name) {
        return None;
    }
    let defaults = kubeschema::startup_objects().remove(plural)?;
    let mut fixed = defaults.into_iter().find(|known| tree::name(known) == name)?;
    // This also works for a FlowSchema: it has no `spec.type`, so its spec is only compared as a whole.
    let spec = PriorityLevelConfiguration::new(object).spec();
    let mut fixed = PriorityLevelConfiguration::edit(&mut fixed);
    let mut exception = "";
    if fixed.view().spec().type_() == "Exempt" {
        fixed
            .spec()
            .copy_from(spec, PriorityLevelConfigurationSpec::EXEMPT);
        exception = " except the 'spec.exempt' field";
    }
    let wanted = fixed.view().spec();
    let is_same = match plural {
        "flowschemas" => zero_values::same_as(wanted.cast::<FlowSchemaSpec<'_>>(), spec.raw()),
        _ => zero_values::same_as(wanted, spec.raw()),
    };
    let why = format!("spec of '{name}'{exception} must equal the fixed value");
    (!is_same).then(|| FieldError::invalid(&FieldPath::new("spec"), spec.raw().cloned(), why))
}
