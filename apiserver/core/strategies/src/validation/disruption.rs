//! Validates PodDisruptionBudgets (`pkg/apis/policy/validation`).

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use jsontree::Value;
use kubeview::View;
use kubeview::policy_v1::{
    PodDisruptionBudget, PodDisruptionBudgetSpec as BudgetSpec, PodDisruptionBudgetStatus as BudgetStatus,
};

use super::check;

pub(super) fn budget(object: &Value) -> ErrorList {
    let spec = PodDisruptionBudget::new(object).spec();
    let path = FieldPath::new("spec");
    let mut errors = ErrorList::new();
    if spec.min_available().is_some() && spec.max_unavailable().is_some() {
        let why = "minAvailable and maxUnavailable cannot be both set";
        errors.push(FieldError::invalid(&path, spec.raw().cloned(), why));
    }
    for field in [BudgetSpec::MIN_AVAILABLE, BudgetSpec::MAX_UNAVAILABLE] {
        errors.extend(check::int_or_percent(spec, field, &path));
        errors.extend(check::at_most_100_percent(spec, field, &path));
    }
    errors.extend(check::selector(spec, BudgetSpec::SELECTOR, &path));
    let field = BudgetSpec::UNHEALTHY_POD_EVICTION_POLICY;
    let policies = ["AlwaysAllow", "IfHealthyBudget"];
    errors.extend(check::optional_one_of(spec, field, &path, &policies));
    errors
}

pub(super) fn budget_status(object: &Value) -> ErrorList {
    let status = PodDisruptionBudget::new(object).status();
    let numbers = [
        BudgetStatus::DISRUPTIONS_ALLOWED,
        BudgetStatus::CURRENT_HEALTHY,
        BudgetStatus::DESIRED_HEALTHY,
        BudgetStatus::EXPECTED_PODS,
    ];
    let mut errors = check::conditions(status.conditions(), &FieldPath::new("status.conditions"));
    errors.extend(check::not_negative(status, &numbers, &FieldPath::new("status")));
    errors
}
