//! Validates ResourceQuotas (`ValidateResourceQuota` in `pkg/apis/core/validation`).

use std::collections::BTreeSet;

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use jsontree::Value;
use kubeview::core_v1::{ResourceQuota, ResourceQuotaSpec, ScopedResourceSelectorRequirement};
use kubeview::{Map, View};

use super::{check, pod};

/// The resources without a domain that a quota can limit, apart from huge pages.
const RESOURCES: [&str; 19] = [
    "configmaps",
    "cpu",
    "ephemeral-storage",
    "limits.cpu",
    "limits.ephemeral-storage",
    "limits.memory",
    "memory",
    "persistentvolumeclaims",
    "pods",
    "replicationcontrollers",
    "requests.cpu",
    "requests.ephemeral-storage",
    "requests.memory",
    "requests.storage",
    "resourcequotas",
    "secrets",
    "services",
    "services.loadbalancers",
    "services.nodeports",
];

fn is_standard(name: &str) -> bool {
    RESOURCES.contains(&name) || name.starts_with("hugepages-") || name.starts_with("requests.hugepages-")
}

fn amounts(amounts: Map<'_, &Value>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    for name in amounts.keys() {
        let path = path.key(name);
        errors.extend(pod::resource_name(name, &path));
        if !name.contains('/') && !is_standard(name) {
            errors.push(FieldError::invalid(
                &path,
                name,
                "must be a standard resource for quota",
            ));
        }
    }
    errors.extend(pod::quantities(amounts, path));
    errors
}

pub(super) fn quota(object: &Value) -> ErrorList {
    let spec = ResourceQuota::new(object).spec();
    let path = FieldPath::new("spec");
    let mut errors = amounts(spec.hard(), &path.child("hard"));
    errors.extend(quota_scopes(spec, &path.child("scopes")));
    let path = path.child("scopeSelector.matchExpressions");
    for expression in spec.scope_selector().match_expressions() {
        errors.extend(scope_expression(expression, spec, &path));
    }
    let expressions = spec.scope_selector().match_expressions();
    if conflict(|scope| {
        expressions
            .iter()
            .any(|expression| expression.scope_name() == scope)
    }) {
        errors.push(FieldError::invalid(
            &path,
            spec.scopes().raw().cloned(),
            "conflicting scopes",
        ));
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

/// Whether a quota with `scope` may limit `resource`. `BestEffort` allows only `pods`,
/// `VolumeAttributesClass` allows PVC resources, and the other scopes allow pod resources.
fn scope_fits(scope: &str, resource: &str) -> bool {
    let is_claim_resource = matches!(resource, "persistentvolumeclaims" | "requests.storage");
    let is_pod_resource = matches!(
        resource,
        "pods" | "cpu" | "memory" | "requests.cpu" | "requests.memory" | "limits.cpu" | "limits.memory"
    );
    match scope {
        "BestEffort" => resource == "pods",
        "VolumeAttributesClass" => is_claim_resource,
        _ => is_pod_resource,
    }
}

/// Whether `scope` fits every resource in `spec.hard`.
/// Names with a domain are skipped, because their meaning is unknown.
fn scope_fits_all(scope: &str, spec: ResourceQuotaSpec<'_>) -> bool {
    spec.hard()
        .keys()
        .all(|name| !is_standard(name) || scope_fits(scope, name))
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
    if conflict(|scope| scopes.contains(scope)) {
        fail("conflicting scopes");
    }
    errors
}

/// Whether a quota has a scope and its opposite.
fn conflict(has: impl Fn(&str) -> bool) -> bool {
    (has("BestEffort") && has("NotBestEffort")) || (has("Terminating") && has("NotTerminating"))
}

fn scope_expression(
    expression: ScopedResourceSelectorRequirement<'_>,
    spec: ResourceQuotaSpec<'_>,
    path: &FieldPath,
) -> ErrorList {
    let mut errors = ErrorList::new();
    let scope = expression.scope_name();
    let operator = expression.operator();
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
    if SCOPES.contains(&scope)
        && !matches!(scope, "PriorityClass" | "VolumeAttributesClass")
        && operator != "Exists"
    {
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
    (new.into_iter().collect::<BTreeSet<_>>() != old.into_iter().collect::<BTreeSet<_>>())
        .then(|| FieldError::invalid(&FieldPath::new("spec.scopes"), new.as_slice(), check::IMMUTABLE))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::validation::tests::texts;
    use jsontree::json;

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
