//! Validates PodDisruptionBudgets, PriorityClasses, ResourceQuotas and LimitRanges
//! (`pkg/apis/{policy,scheduling}/validation`, `ValidateResourceQuota`, `ValidateLimitRange`).

use std::collections::{BTreeMap, BTreeSet};

use kubeview::core_v1::{
    LimitRange, LimitRangeItem as Limit, ResourceQuota, ResourceQuotaSpec, ScopedResourceSelectorRequirement,
};
use kubeview::policy_v1::{
    PodDisruptionBudget, PodDisruptionBudgetSpec as BudgetSpec, PodDisruptionBudgetStatus as BudgetStatus,
};
use kubeview::scheduling_v1::PriorityClass;
use kubeview::{Field, Map, View};
use quantity::Quantity;
use serde_json::Value;

use super::{check, pod};
use crate::field_error::{ErrorList, FieldError, FieldPath};

pub(super) fn disruption_budget(object: &Value) -> ErrorList {
    let (spec, path) = (PodDisruptionBudget::new(object).spec(), FieldPath::new("spec"));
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
    let (field, policies) = (
        BudgetSpec::UNHEALTHY_POD_EVICTION_POLICY,
        ["AlwaysAllow", "IfHealthyBudget"],
    );
    errors.extend(check::optional_one_of(spec, field, &path, &policies));
    errors
}

pub(super) fn disruption_budget_status(object: &Value) -> ErrorList {
    let status = PodDisruptionBudget::new(object).status();
    let numbers = [
        BudgetStatus::DISRUPTIONS_ALLOWED,
        BudgetStatus::CURRENT_HEALTHY,
        BudgetStatus::DESIRED_HEALTHY,
        BudgetStatus::EXPECTED_PODS,
    ];
    check::not_negative(status, &numbers, &FieldPath::new("status"))
}

const SYSTEM_PREFIX: &str = "system-";
const MAX_USER_PRIORITY: i64 = 1_000_000_000;
const SYSTEM_CLASSES: [(&str, i64); 2] = [
    ("system-node-critical", 2_000_001_000),
    ("system-cluster-critical", 2_000_000_000),
];

pub(super) fn priority_class(object: &Value) -> ErrorList {
    let mut errors = ErrorList::new();
    let (class, root) = (PriorityClass::new(object), FieldPath::default());
    let (name, value) = (class.metadata().name(), class.value());
    if name.starts_with(SYSTEM_PREFIX) {
        let problem = match SYSTEM_CLASSES.iter().find(|(known, _)| *known == name) {
            None => Some(format!("{name} is not a known system priority class")),
            Some((_, wanted)) if *wanted != value => {
                Some(format!("value of {name} PriorityClass must be {wanted}"))
            }
            Some(_) if class.global_default() => {
                Some(format!("globalDefault of {name} PriorityClass must be false"))
            }
            Some(_) => None,
        };
        if let Some(problem) = problem {
            let why = format!(
                "priority class names with '{SYSTEM_PREFIX}' prefix are reserved for system use only. error: {problem}"
            );
            errors.push(FieldError::forbidden(&FieldPath::new("metadata.name"), why));
        }
    } else if value > MAX_USER_PRIORITY {
        let why = format!("maximum allowed value of a user defined priority is {MAX_USER_PRIORITY}");
        errors.push(FieldError::forbidden(&FieldPath::new("value"), why));
    }
    let policies = ["PreemptLowerPriority", "Never"];
    errors.extend(check::optional_one_of(
        class,
        PriorityClass::PREEMPTION_POLICY,
        &root,
        &policies,
    ));
    errors
}

pub(super) fn priority_class_update(new: &Value, old: &Value) -> ErrorList {
    let (new, old, root) = (
        PriorityClass::new(new),
        PriorityClass::new(old),
        FieldPath::default(),
    );
    let mut errors = ErrorList::new();
    if new.value() != old.value() {
        let why = "may not be changed in an update.";
        errors.push(FieldError::forbidden(&root.child("value"), why));
    }
    errors.extend(check::immutable(
        new,
        old,
        &[PriorityClass::PREEMPTION_POLICY],
        &root,
    ));
    errors
}

fn amounts(amounts: Map<'_, &Value>, path: &FieldPath) -> ErrorList {
    let mut errors = Vec::from_iter(
        amounts
            .keys()
            .flat_map(|name| pod::resource_name(name, &path.key(name))),
    );
    errors.extend(pod::quantities(amounts, path));
    errors
}

pub(super) fn quota(object: &Value) -> ErrorList {
    let (spec, path) = (ResourceQuota::new(object).spec(), FieldPath::new("spec"));
    let mut errors = amounts(spec.hard(), &path.child("hard"));
    errors.extend(quota_scopes(spec, &path.child("scopes")));
    let path = path.child("scopeSelector.matchExpressions");
    for expression in spec.scope_selector().match_expressions() {
        errors.extend(scope_expression(expression, spec, &path));
    }
    errors
}

pub(super) fn quota_status(object: &Value) -> ErrorList {
    let status = ResourceQuota::new(object).status();
    let mut errors = amounts(status.hard(), &FieldPath::new("status.hard"));
    errors.extend(amounts(status.used(), &FieldPath::new("status.used")));
    errors
}

const SCOPES: [&str; 7] = [
    "Terminating",
    "NotTerminating",
    "BestEffort",
    "NotBestEffort",
    "PriorityClass",
    "CrossNamespacePodAffinity",
    "VolumeAttributesClass",
];

/// Whether a quota with `scope` may limit `resource`. `BestEffort` allows only `pods`, `VolumeAttributesClass` allows
/// PVC resources, and the other scopes allow pod resources.
fn scope_fits(scope: &str, resource: &str) -> bool {
    let of_claims = matches!(
        resource,
        "persistentvolumeclaims" | "requests.storage" | "storage"
    );
    let of_pods = matches!(
        resource,
        "pods"
            | "cpu"
            | "memory"
            | "requests.cpu"
            | "requests.memory"
            | "limits.cpu"
            | "limits.memory"
            | "ephemeral-storage"
            | "requests.ephemeral-storage"
            | "limits.ephemeral-storage"
    ) || resource.contains("hugepages-");
    match scope {
        "BestEffort" => resource == "pods",
        "VolumeAttributesClass" => of_claims,
        _ => of_pods,
    }
}

/// Whether `scope` fits every resource in `spec.hard`. Names with a domain are skipped, because their meaning is unknown.
fn scope_fits_all(scope: &str, spec: ResourceQuotaSpec<'_>) -> bool {
    spec.hard()
        .keys()
        .all(|name| name.contains('/') || scope_fits(scope, name))
}

fn quota_scopes(spec: ResourceQuotaSpec<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let scopes = spec.scopes();
    let mut fail = |why: &str| errors.push(FieldError::invalid(path, scopes.as_slice(), why));
    for scope in scopes {
        if !SCOPES.contains(&scope) {
            fail("unsupported scope");
        } else if !scope_fits_all(scope, spec) {
            fail("unsupported scope applied to resource");
        }
    }
    for (one, other) in [("BestEffort", "NotBestEffort"), ("Terminating", "NotTerminating")] {
        if scopes.contains(one) && scopes.contains(other) {
            fail("conflicting scopes");
        }
    }
    errors
}

fn scope_expression(
    expression: ScopedResourceSelectorRequirement<'_>,
    spec: ResourceQuotaSpec<'_>,
    path: &FieldPath,
) -> ErrorList {
    let mut errors = ErrorList::new();
    let (scope, operator) = (expression.scope_name(), expression.operator());
    let values = expression.values().as_slice();
    if !SCOPES.contains(&scope) {
        errors.push(FieldError::invalid(
            &path.child("scopeName"),
            scope,
            "unsupported scope",
        ));
    } else if !scope_fits_all(scope, spec) {
        let why = "unsupported scope applied to resource";
        errors.push(FieldError::invalid(
            path,
            spec.scope_selector().raw().cloned(),
            why,
        ));
    }
    if !matches!(scope, "PriorityClass" | "VolumeAttributesClass") && operator != "Exists" {
        let why = "must be 'Exists' when scope is any of ResourceQuotaScopeTerminating, \
                   ResourceQuotaScopeNotTerminating, ResourceQuotaScopeBestEffort, ResourceQuotaScopeNotBestEffort \
                   or ResourceQuotaScopeCrossNamespacePodAffinity";
        errors.push(FieldError::invalid(&path.child("operator"), operator, why));
    }
    match operator {
        "In" | "NotIn" if values.is_empty() => {
            let why = "must be at least one value when `operator` is 'In' or 'NotIn' for scope selector";
            errors.push(FieldError::required(&path.child("values"), why));
        }
        "Exists" | "DoesNotExist" if !values.is_empty() => {
            let why = "must be no value when `operator` is 'Exist' or 'DoesNotExist' for scope selector";
            errors.push(FieldError::invalid(&path.child("values"), values.to_vec(), why));
        }
        "In" | "NotIn" | "Exists" | "DoesNotExist" => {}
        other => errors.push(FieldError::invalid(
            &path.child("operator"),
            other,
            "not a valid selector operator",
        )),
    }
    errors
}

pub(super) fn quota_update(new: &Value, old: &Value) -> Option<FieldError> {
    let [new, old] = [new, old].map(|quota| ResourceQuota::new(quota).spec().scopes());
    (BTreeSet::from_iter(new) != BTreeSet::from_iter(old))
        .then(|| FieldError::invalid(&FieldPath::new("spec.scopes"), new.as_slice(), check::IMMUTABLE))
}

/// One of the maps of quantities in an item of a LimitRange.
type Side = Field<Limit<'static>>;

const MIN: Side = Limit::MIN;
const MAX: Side = Limit::MAX;
const DEFAULT: Side = Limit::DEFAULT;
const REQUEST: Side = Limit::DEFAULT_REQUEST;
const RATIO: Side = Limit::MAX_LIMIT_REQUEST_RATIO;

pub(super) fn limit_range(object: &Value) -> ErrorList {
    let mut errors = ErrorList::new();
    let mut kinds = BTreeSet::new();
    for (limit, path) in check::items(
        LimitRange::new(object).spec().limits(),
        &FieldPath::new("spec.limits"),
    ) {
        let kind = limit.type_();
        let problems = check::qualified_name(kind, &path.child("type"));
        let known = ["Pod", "Container", "PersistentVolumeClaim"];
        if problems.is_empty() && !kind.contains('/') && !known.contains(&kind) {
            let why = "must be a standard limit type or fully qualified";
            errors.push(FieldError::invalid(&path.child("type"), kind, why));
        }
        errors.extend(problems);
        errors.extend(check::unique(&mut kinds, kind, &path.child("type")));
        for (side, amounts) in [(DEFAULT, limit.default()), (REQUEST, limit.default_request())] {
            if kind == "Pod" && !amounts.is_empty() {
                let why = "may not be specified when `type` is 'Pod'";
                errors.push(FieldError::forbidden(&path.child(side), why));
            }
        }
        let bounded = limit.min().contains_key("storage") || limit.max().contains_key("storage");
        if kind == "PersistentVolumeClaim" && !bounded {
            let why = "either minimum or maximum storage value is required, but neither was provided";
            errors.push(FieldError::required(&path.child("limits"), why));
        }
        errors.extend(limit_amounts(limit, kind, &path));
    }
    errors
}

fn limit_amounts(limit: Limit<'_>, kind: &str, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let mut by_name: BTreeMap<&str, BTreeMap<&str, Quantity>> = BTreeMap::new();
    for side in [MAX, MIN, DEFAULT, REQUEST, RATIO] {
        if kind == "Pod" && [DEFAULT, REQUEST].contains(&side) {
            continue;
        }
        for (name, value) in limit.get_as::<Map<'_, &Value>>(side).iter() {
            let at = path.child(side).key(name);
            errors.extend(if matches!(kind, "Pod" | "Container") {
                pod::container_name(name, &at)
            } else {
                pod::resource_name(name, &at)
            });
            match check::quantity(value, &at) {
                Ok(amount) => drop(by_name.entry(name).or_default().insert(side.name(), amount)),
                Err(error) => errors.push(error),
            }
        }
    }
    for (name, amounts) in by_name {
        errors.extend(limit_order(name, &amounts, path));
    }
    errors
}

/// Checks that `min <= defaultRequest <= default <= max` for one resource, and validates its ratio.
fn limit_order(name: &str, amounts: &BTreeMap<&str, Quantity>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let get = |side: Side| amounts.get(side.name());
    // Each row lists: the field that must be smaller, the field that must be larger, the field to report, the field
    // whose value to report, and the names of the first two fields in the message.
    let orders = [
        (MIN, MAX, MIN, MIN, "min", "max"),
        (MIN, REQUEST, REQUEST, REQUEST, "min", "default request"),
        (REQUEST, MAX, REQUEST, REQUEST, "default request", "max"),
        (
            REQUEST,
            DEFAULT,
            REQUEST,
            REQUEST,
            "default request",
            "default limit",
        ),
        (MIN, DEFAULT, DEFAULT, MIN, "min", "default"),
        (DEFAULT, MAX, DEFAULT, MAX, "default", "max"),
    ];
    for (small, large, side, shown, small_word, large_word) in orders {
        if let (Some(a), Some(b)) = (get(small), get(large))
            && a > b
        {
            let why = format!("{small_word} value {a} is greater than {large_word} value {b}");
            let at = path.child(side).key(name);
            errors.push(FieldError::invalid(&at, amounts[shown.name()].to_string(), why));
        }
    }
    if let Some(ratio) = get(RATIO) {
        let at = path.child(RATIO).key(name);
        if *ratio < Quantity::from_int(1) {
            let why = format!("ratio {ratio} is less than 1");
            errors.push(FieldError::invalid(&at, ratio.to_string(), why));
        }
        if let (Some(min), Some(max)) = (get(MIN), get(MAX))
            && let Some(most) = quotient(*max, *min)
            && quotient(*ratio, Quantity::from_int(1)).is_some_and(|ratio| ratio > most)
        {
            let why = format!("ratio {ratio} is greater than max/min = {most:.6}");
            errors.push(FieldError::invalid(&at, ratio.to_string(), why));
        }
    }
    if let (Some(limit), Some(request)) = (get(DEFAULT), get(REQUEST))
        && limit != request
        && !pod::allows_overcommit(name)
    {
        let why = format!("default value {limit} must equal to defaultRequest value {request} in {name}");
        let at = path.child("defaultRequest").key(name);
        errors.push(FieldError::invalid(&at, request.to_string(), why));
    }
    errors
}

/// Divides two quantities as floats, as upstream does. The result is only compared and printed.
#[expect(
    clippy::cast_precision_loss,
    reason = "a ratio of amounts is an estimate, as upstream"
)]
fn quotient(a: Quantity, b: Quantity) -> Option<f64> {
    (!b.is_zero()).then(|| a.milli_value() as f64 / b.milli_value() as f64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn texts(errors: impl IntoIterator<Item = FieldError>) -> Vec<String> {
        errors.into_iter().map(|error| error.to_string()).collect()
    }

    #[test]
    fn names_and_values_of_the_system_are_reserved() {
        let class = |name: &str, value: i64| {
            texts(priority_class(
                &json!({"metadata": {"name": name}, "value": value}),
            ))
        };
        assert_eq!(class("high", 1_000_000_000), Vec::<String>::new());
        assert_eq!(class("system-node-critical", 2_000_001_000), Vec::<String>::new());
        assert_eq!(
            class("high", 1_000_000_001),
            ["value: Forbidden: maximum allowed value of a user defined priority is 1000000000"]
        );
        assert_eq!(
            class("system-x", 1),
            [
                "metadata.name: Forbidden: priority class names with 'system-' prefix are reserved for system use \
                 only. error: system-x is not a known system priority class"
            ]
        );
    }

    #[test]
    fn limits_come_in_order() {
        let limits = |limit: Value| texts(limit_range(&json!({"spec": {"limits": [limit]}})));
        let good = json!({"type": "Container", "min": {"cpu": "100m"}, "max": {"cpu": "2"}, "default": {"cpu": "1"},
            "defaultRequest": {"cpu": "500m"}, "maxLimitRequestRatio": {"cpu": "10"}});
        assert_eq!(limits(good), Vec::<String>::new());
        assert_eq!(
            limits(json!({"type": "Container", "min": {"cpu": "2"}, "max": {"cpu": "1"}})),
            ["spec.limits[0].min[cpu]: Invalid value: \"2\": min value 2 is greater than max value 1"]
        );
        assert_eq!(
            limits(json!({"type": "Pod", "default": {"cpu": "1"}})),
            ["spec.limits[0].default: Forbidden: may not be specified when `type` is 'Pod'"]
        );
    }

    #[test]
    fn scopes_fit_what_they_are_applied_to() {
        let quota_of =
            |scopes: Value, hard: Value| texts(quota(&json!({"spec": {"scopes": scopes, "hard": hard}})));
        assert_eq!(
            quota_of(json!(["Terminating"]), json!({"pods": "1", "example.com/a": "1"})),
            Vec::<String>::new()
        );
        assert_eq!(
            quota_of(json!(["BestEffort"]), json!({"cpu": "1"})),
            ["spec.scopes: Invalid value: [\"BestEffort\"]: unsupported scope applied to resource"]
        );
        assert_eq!(
            quota_of(json!([]), json!({"pods": "1500m"})),
            ["spec.hard[pods]: Invalid value: \"1500m\": must be an integer"]
        );
    }
}
