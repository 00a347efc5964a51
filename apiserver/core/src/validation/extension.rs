//! Validates webhook configurations (`pkg/apis/admissionregistration/validation`).

use std::collections::BTreeSet;

use kubeview::admissionregistration_v1::{
    MutatingWebhook as Webhook, MutatingWebhookConfiguration, RuleWithOperations, ServiceReference,
    WebhookClientConfig,
};
use kubeview::{List, View};
use serde_json::Value;

use super::{admission_policy, check};
use crate::field_error::{ErrorList, FieldError, FieldPath};

/// Validates either kind of configuration. Validating webhooks have the same fields, except `reinvocationPolicy`.
pub(super) fn webhooks(object: &Value) -> ErrorList {
    let mut errors = ErrorList::new();
    let mut seen = BTreeSet::new();
    let hooks = MutatingWebhookConfiguration::new(object).webhooks();
    for (hook, path) in check::items(hooks, &FieldPath::new("webhooks")) {
        errors.extend(webhook(hook, &path));
        if !hook.name().is_empty() {
            errors.extend(check::unique(&mut seen, hook.name(), &path.child("name")));
        }
    }
    errors
}

fn webhook(hook: Webhook<'_>, path: &FieldPath) -> ErrorList {
    let one_of = |field, supported: [&str; 2]| check::optional_one_of(hook, field, path, &supported);
    let mut errors = check::non_empty(hook.name(), &path.child("name"), full_name);
    errors.extend(review_versions(
        hook.admission_review_versions(),
        &path.child("admissionReviewVersions"),
    ));
    errors.extend(check::each(hook.rules(), &path.child("rules"), webhook_rule));
    errors.extend(one_of(Webhook::FAILURE_POLICY, ["Fail", "Ignore"]));
    errors.extend(one_of(Webhook::MATCH_POLICY, ["Equivalent", "Exact"]));
    if hook.side_effects().is_none() {
        let why = "must specify one of None, NoneOnDryRun";
        errors.push(FieldError::required(&path.child("sideEffects"), why));
    }
    errors.extend(one_of(Webhook::SIDE_EFFECTS, ["None", "NoneOnDryRun"]));
    if let Some(seconds) = hook.timeout_seconds().filter(|n| !(1..=30).contains(n)) {
        let why = "the timeout value must be between 1 and 30 seconds";
        errors.push(FieldError::invalid(&path.child("timeoutSeconds"), seconds, why));
    }
    errors.extend(check::selector(hook, Webhook::NAMESPACE_SELECTOR, path));
    errors.extend(check::selector(hook, Webhook::OBJECT_SELECTOR, path));
    errors.extend(client_config(hook.client_config(), &path.child("clientConfig")));
    let env = crate::admission_env::env(false);
    errors.extend(admission_policy::conditions(hook.match_conditions(), &env, path));
    errors.extend(one_of(Webhook::REINVOCATION_POLICY, ["IfNeeded", "Never"]));
    errors
}

/// Checks that a webhook's name is fully qualified, with at least three segments.
fn full_name(name: &str, path: &FieldPath) -> ErrorList {
    let mut errors = check::subdomain(name, path);
    if errors.is_empty() && name.split('.').count() < 3 {
        let why = "should be a domain with at least three segments separated by dots";
        errors.push(FieldError::invalid(path, name, why));
    }
    errors
}

fn review_versions(versions: List<'_, &str>, path: &FieldPath) -> ErrorList {
    if versions.is_empty() {
        return vec![FieldError::required(path, "must specify one of v1, v1beta1")];
    }
    let mut seen = BTreeSet::new();
    let mut errors = check::each(versions, path, |version, path| match seen.insert(version) {
        true => check::dns1035_label(version, path),
        false => vec![FieldError::invalid(path, version, "duplicate version")],
    });
    if !versions.contains("v1") && !versions.contains("v1beta1") {
        let why = "must include at least one of v1, v1beta1";
        errors.push(FieldError::invalid(path, versions.as_slice(), why));
    }
    errors
}

pub(super) fn webhook_rule(rule: RuleWithOperations<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    for (field, noun) in [
        (RuleWithOperations::OPERATIONS, "operation"),
        (RuleWithOperations::API_GROUPS, "API group"),
        (RuleWithOperations::API_VERSIONS, "API version"),
        (RuleWithOperations::RESOURCES, "resource"),
    ] {
        let (values, path): (List<'_, &str>, _) = (rule.get_as(field), path.child(field));
        if values.is_empty() {
            errors.push(FieldError::required(&path, ""));
        }
        if field != RuleWithOperations::RESOURCES {
            errors.extend(check::lone_wildcard(values, &path, noun));
        } else if values.contains("*") && values.iter().any(|value| value != "*" && !value.contains('/')) {
            let why = "if '*' is present, must not specify other resources without subresources";
            errors.push(FieldError::invalid(&path, values.as_slice(), why));
        }
        for (value, path) in check::items(values, &path) {
            if value.is_empty() && field != RuleWithOperations::API_GROUPS {
                errors.push(FieldError::required(&path, ""));
            }
            if field == RuleWithOperations::OPERATIONS {
                let operations = ["*", "CONNECT", "CREATE", "DELETE", "UPDATE"];
                errors.extend(check::supported(value, &path, &operations));
            }
        }
    }
    let scopes = ["*", "Cluster", "Namespaced"];
    errors.extend(check::optional_one_of(
        rule,
        RuleWithOperations::SCOPE,
        path,
        &scopes,
    ));
    errors
}

pub(super) fn client_config(client: WebhookClientConfig<'_>, path: &FieldPath) -> ErrorList {
    match (client.url(), client.service().present()) {
        (Some(text), None) => url(text, &path.child("url")),
        (None, Some(reference)) => service(reference, &path.child("service")),
        _ => vec![FieldError::required(
            path,
            "exactly one of url or service is required",
        )],
    }
}

fn url(url: &str, path: &FieldPath) -> ErrorList {
    let invalid = |why: &str| FieldError::invalid(path, url, why);
    let Some(rest) = url.strip_prefix("https://") else {
        let why = "'https' is the only allowed URL scheme; desired format: https://host[/path]";
        return vec![invalid(why)];
    };
    if rest.is_empty() || rest.starts_with(['/', '?', '#']) {
        return vec![invalid(
            "host must be specified; desired format: https://host[/path]",
        )];
    }
    let parts = [
        ('@', "user information"),
        ('#', "fragments"),
        ('?', "query parameters"),
    ];
    let found = parts.into_iter().filter(|(mark, _)| rest.contains(*mark));
    found
        .map(|(_, part)| invalid(&format!("{part} are not permitted in the URL")))
        .collect()
}

fn service(service: ServiceReference<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = check::all_required(
        service,
        &[ServiceReference::NAME, ServiceReference::NAMESPACE],
        path,
    );
    if let Some(port) = service.port() {
        errors.extend(check::port_number(port, &path.child("port")));
    }
    if let Some(text) = service
        .path()
        .filter(|text| !text.is_empty() && !text.starts_with('/'))
    {
        errors.push(FieldError::invalid(
            &path.child("path"),
            text,
            "must start with a '/'",
        ));
    }
    errors
}
