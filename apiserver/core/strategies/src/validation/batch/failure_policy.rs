//! Validates a Job's `podFailurePolicy` and `successPolicy` (`validatePodFailurePolicy`,
//! `validateSuccessPolicy`).

use std::collections::BTreeSet;

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use kubeview::View;
use kubeview::batch_v1::{
    JobSpec, PodFailurePolicyOnExitCodesRequirement as ExitCodes,
    PodFailurePolicyOnPodConditionsPattern as Pattern, PodFailurePolicyRule as Rule, SuccessPolicyRule,
};

use super::super::check;
use super::indexes;
use crate::validation::check::{at_most, items};

const MAX_RULES: usize = 20;
const MAX_EXIT_CODES: usize = 255;
const MAX_PATTERNS: usize = 20;
const MAX_INDEXES: usize = 64 * 1024;

pub(super) fn failure_policy(spec: JobSpec<'_>, path: &FieldPath) -> ErrorList {
    let rules = spec.pod_failure_policy().rules();
    let path = path.child("rules");
    let mut errors: Vec<_> = at_most(rules.len(), MAX_RULES, &path).into_iter().collect();
    for (rule, path) in items(rules, &path) {
        let actions = ["Count", "FailIndex", "FailJob", "Ignore"];
        errors.extend(check::one_of(rule, Rule::ACTION, &path, &actions));
        if rule.action() == "FailIndex" && spec.backoff_limit_per_index().is_none() {
            let why = "requires the backoffLimitPerIndex to be set";
            errors.push(FieldError::invalid(&path.child("action"), "FailIndex", why));
        }
        let codes = rule.on_exit_codes();
        let patterns = rule.on_pod_conditions();
        if codes.is_set() && !patterns.is_empty() {
            let why = "specifying both OnExitCodes and OnPodConditions is not supported";
            errors.push(FieldError::invalid_without_value(&path, why));
        } else if !codes.is_set() && patterns.is_empty() {
            let why = "specifying one of OnExitCodes and OnPodConditions is required";
            errors.push(FieldError::invalid_without_value(&path, why));
        }
        if codes.is_set() {
            errors.extend(exit_codes(codes, spec, &path.child("onExitCodes")));
        }
        let path = path.child("onPodConditions");
        errors.extend(at_most(patterns.len(), MAX_PATTERNS, &path));
        for (pattern, path) in items(patterns, &path) {
            errors.extend(check::qualified_name(pattern.type_(), &path.child("type")));
            let states = ["False", "True", "Unknown"];
            errors.extend(check::one_of(pattern, Pattern::STATUS, &path, &states));
        }
    }
    errors
}

fn exit_codes(codes: ExitCodes<'_>, spec: JobSpec<'_>, path: &FieldPath) -> ErrorList {
    let mut errors: Vec<_> = check::one_of(codes, ExitCodes::OPERATOR, path, &["In", "NotIn"])
        .into_iter()
        .collect();
    let pod = spec.template().spec();
    let mut containers = pod.containers().iter().chain(pod.init_containers());
    if let Some(name) = codes.container_name()
        && !containers.any(|container| container.name() == name)
    {
        let why = "must be one of the container or initContainer names in the pod template";
        errors.push(FieldError::invalid(&path.child("containerName"), name, why));
    }
    let values = codes.values();
    let path = path.child("values");
    if values.is_empty() {
        let why = "at least one value is required";
        errors.push(FieldError::invalid(&path, values.to_vec(), why));
    }
    errors.extend(at_most(values.len(), MAX_EXIT_CODES, &path));
    let mut seen = BTreeSet::new();
    for (value, path) in items(values, &path) {
        if codes.operator() == "In" && value == 0 {
            let why = "must not be 0 for the In operator";
            errors.push(FieldError::invalid(&path, value, why));
        }
        if !seen.insert(value) {
            errors.push(FieldError::duplicate(&path, value));
        }
    }
    if !values.iter().is_sorted() {
        errors.push(FieldError::invalid(&path, values.to_vec(), "must be ordered"));
    }
    errors
}

pub(super) fn success_policy(spec: JobSpec<'_>, path: &FieldPath) -> ErrorList {
    let Some(policy) = spec.success_policy().present() else {
        return ErrorList::new();
    };
    if !super::is_indexed(spec) {
        let why = "requires indexed completion mode";
        return vec![FieldError::invalid(path, policy.raw().cloned(), why)];
    }
    let path = path.child("rules");
    let rules = policy.rules();
    let mut errors: Vec<_> = at_most(rules.len(), MAX_RULES, &path).into_iter().collect();
    if rules.is_empty() {
        let why = "at least one rules must be specified when the successPolicy is specified";
        errors.push(FieldError::required(&path, why));
    }
    let completions = spec.completions().unwrap_or(0);
    for (rule, path) in items(rules, &path) {
        errors.extend(success_rule(rule, completions, &path));
    }
    errors
}

fn success_rule(rule: SuccessPolicyRule<'_>, completions: i64, path: &FieldPath) -> ErrorList {
    let count = rule.succeeded_count();
    if count.is_none() && rule.succeeded_indexes().is_none() {
        let why = "at least one of succeededCount or succeededIndexes must be specified";
        return vec![FieldError::required(path, why)];
    }
    let mut errors = check::not_negative(rule, &[SuccessPolicyRule::SUCCEEDED_COUNT], path);
    let above = |total: i64, what: &str| {
        let count = count.filter(|count| *count > total)?;
        let why = format!("must be less than or equal to {total} (the number of {what})");
        Some(FieldError::invalid(&path.child("succeededCount"), count, why))
    };
    errors.extend(above(completions, "specified completions"));
    if let Some(text) = rule.succeeded_indexes() {
        let path = path.child("succeededIndexes");
        if text.len() > MAX_INDEXES {
            errors.push(FieldError::too_long(&path, MAX_INDEXES));
        }
        let total = indexes::count(text, completions).unwrap_or_else(|why| {
            errors.push(FieldError::invalid(
                &path,
                text,
                format!("error parsing succeededIndexes: {why}"),
            ));
            0
        });
        errors.extend(above(total, "indexes in the specified succeededIndexes field"));
    }
    errors
}
