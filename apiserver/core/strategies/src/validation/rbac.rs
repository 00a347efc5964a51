//! Validates RBAC roles and bindings (`pkg/apis/rbac/validation/validation.go`).

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use apiserver_objects_core::label_selector;
use jsontree::Value;
use kubeview::View;
use kubeview::rbac_v1::{ClusterRole, PolicyRule, RoleBinding, Subject};

use super::check;

const RBAC: &str = "rbac.authorization.k8s.io";

pub(super) fn role(object: &Value, namespaced: bool) -> ErrorList {
    let role = ClusterRole::new(object);
    let path = FieldPath::new("rules");
    let mut errors = check::each(role.rules(), &path, |rule, path| {
        policy_rule(rule, namespaced, path)
    });
    if let Some(aggregation) = role.aggregation_rule().present() {
        let path = FieldPath::new("aggregationRule.clusterRoleSelectors");
        let selectors = aggregation.cluster_role_selectors();
        if selectors.is_empty() {
            let why = "at least one clusterRoleSelector required if aggregationRule is non-nil";
            errors.push(FieldError::required(&path, why));
        }
        for (selector, path) in check::items(selectors, &path) {
            let problems = label_selector::validate(selector, &path);
            let summary = (!problems.is_empty())
                .then(|| FieldError::invalid(&path, Value::Null, "invalid label selector."));
            errors.extend(problems.into_iter().chain(summary));
        }
    }
    errors
}

fn policy_rule(rule: PolicyRule<'_>, namespaced: bool, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    if rule.verbs().is_empty() {
        let why = "verbs must contain at least one value";
        errors.push(FieldError::required(&path.child("verbs"), why));
    }
    let urls = rule.non_resource_urls().as_slice();
    if urls.is_empty() {
        for (list, field, noun) in [
            (rule.api_groups(), "apiGroups", "api group"),
            (rule.resources(), "resources", "resource"),
        ] {
            if list.is_empty() {
                let why = format!("resource rules must supply at least one {noun}");
                errors.push(FieldError::required(&path.child(field), why));
            }
        }
        return errors;
    }
    let at = path.child("nonResourceURLs");
    if namespaced {
        let why = "namespaced rules cannot apply to non-resource URLs";
        errors.push(FieldError::invalid(&at, urls, why));
    }
    if !(rule.api_groups().is_empty() && rule.resources().is_empty() && rule.resource_names().is_empty()) {
        let why = "rules cannot apply to both regular resources and non-resource URLs";
        errors.push(FieldError::invalid(&at, urls, why));
    }
    errors
}

pub(super) fn binding(object: &Value, namespaced: bool) -> ErrorList {
    let binding = RoleBinding::new(object);
    let role = binding.role_ref();
    let path = FieldPath::new("roleRef");
    let mut errors: Vec<_> = check::supported(role.api_group(), &path.child("apiGroup"), &[RBAC])
        .into_iter()
        .collect();
    let kinds: &[&str] = if namespaced {
        &["Role", "ClusterRole"]
    } else {
        &["ClusterRole"]
    };
    errors.extend(check::supported(role.kind(), &path.child("kind"), kinds));
    errors.extend(check::non_empty(
        role.name(),
        &path.child("name"),
        check::path_segment,
    ));
    for (subject, path) in check::items(binding.subjects(), &FieldPath::new("subjects")) {
        errors.extend(role_subject(subject, namespaced, &path));
    }
    errors
}

fn role_subject(subject: Subject<'_>, namespaced: bool, path: &FieldPath) -> ErrorList {
    let mut errors: Vec<_> = check::required(subject, Subject::NAME, path)
        .into_iter()
        .collect();
    let group = |wanted| check::supported(subject.api_group(), &path.child("apiGroup"), &[wanted]);
    match subject.kind() {
        "ServiceAccount" => {
            errors.extend(check::unless_empty(
                subject.name(),
                &path.child("name"),
                check::subdomain,
            ));
            errors.extend(group(""));
            if !namespaced {
                errors.extend(check::required(subject, Subject::NAMESPACE, path));
            }
        }
        "User" | "Group" => errors.extend(group(RBAC)),
        kind => {
            let kinds = ["ServiceAccount", "User", "Group"];
            errors.push(FieldError::not_supported(&path.child("kind"), kind, &kinds));
        }
    }
    errors
}

/// Checks that an update of a binding doesn't change its `roleRef`.
pub(super) fn binding_update(new: &Value, old: &Value) -> Option<FieldError> {
    let (new, old) = (RoleBinding::new(new), RoleBinding::new(old));
    check::changed(new, old, RoleBinding::ROLE_REF).then(|| {
        let shown = new.role_ref().raw().cloned();
        FieldError::invalid(&FieldPath::new("roleRef"), shown, "cannot change roleRef")
    })
}
