//! Validates webhook configurations (`pkg/apis/admissionregistration/validation`).

use std::collections::BTreeSet;

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath, quote};
use apiserver_objects_core::names;
use jsontree::Value;
use kubeview::admissionregistration_v1::{
    MutatingWebhook as Webhook, MutatingWebhookConfiguration, RuleWithOperations, ServiceReference,
    WebhookClientConfig,
};
use kubeview::{List, View};
use url_syntax::{Reference, UrlError};

use super::{admission_policy, check};

const MAX_PATH_ERRORS: usize = 8;

/// Validates either kind of configuration. Validating webhooks have the same fields, except
/// `reinvocationPolicy`.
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
    let versions = hook.admission_review_versions();
    let at = path.child("admissionReviewVersions");
    errors.extend(review_versions(versions, "must specify one of v1, v1beta1", &at));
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
    let env = apiserver_objects_core::admission_env::env(false);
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

/// Validates the versions of a review that a webhook understands.
/// `if_empty` is the message for an empty list.
pub(super) fn review_versions(versions: List<'_, &str>, if_empty: &str, path: &FieldPath) -> ErrorList {
    if versions.is_empty() {
        return vec![FieldError::required(path, if_empty)];
    }
    let mut seen = BTreeSet::new();
    let mut errors = check::each(versions, path, |version, path| {
        if seen.insert(version) {
            check::dns1035_label(version, path)
        } else {
            vec![FieldError::invalid(path, version, "duplicate version")]
        }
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
        let values: List<'_, &str> = rule.get_as(field);
        let path = path.child(field);
        if values.is_empty() {
            errors.push(FieldError::required(&path, ""));
        }
        if field == RuleWithOperations::RESOURCES {
            errors.extend(overlapping_resources(values, &path));
        } else {
            errors.extend(check::lone_wildcard(values, &path, noun));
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

/// Reports resources that a wildcard in the same list covers. As in upstream, the order matters.
fn overlapping_resources(resources: List<'_, &str>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let mut earlier = BTreeSet::new();
    for (text, path) in check::items(resources, path) {
        let Some((resource, subresource)) = text.split_once('/') else {
            continue;
        };
        for wildcard in [(resource, "*"), ("*", subresource)] {
            if earlier.contains(&wildcard) {
                let why = format!(
                    "if '{}/{}' is present, must not specify {text}",
                    wildcard.0, wildcard.1
                );
                errors.push(FieldError::invalid(&path, text, why));
            }
        }
        earlier.insert((resource, subresource));
    }
    if resources.len() > 1 && resources.contains("*/*") {
        let why = "if '*/*' is present, must not specify other resources";
        errors.push(FieldError::invalid(path, resources.as_slice(), why));
    }
    let last_plain = resources
        .iter()
        .rfind(|text| !text.is_empty() && !text.contains('/'));
    if resources.contains("*") && last_plain != Some("*") {
        let why = "if '*' is present, must not specify other resources without subresources";
        errors.push(FieldError::invalid(path, resources.as_slice(), why));
    }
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

fn url(text: &str, path: &FieldPath) -> ErrorList {
    const FORM: &str = "; desired format: https://host[/path]";
    let url = match Reference::parse_request(text) {
        Ok(url) => url,
        Err(UrlError::Empty | UrlError::Relative) => Reference::split(text).unwrap_or_default(),
        Err(why) => {
            let why = format!("url must be a valid URL: parse {}: {why}{FORM}", quote(text));
            return vec![FieldError::required(path, why)];
        }
    };
    let mut errors = ErrorList::new();
    let mut fail = |part: &str, why: &str| errors.push(FieldError::invalid(path, part, why));
    let scheme = url.scheme.unwrap_or_default().to_ascii_lowercase();
    if scheme != "https" {
        fail(&scheme, &format!("'https' is the only allowed URL scheme{FORM}"));
    }
    if url.host().is_empty() {
        fail("", &format!("host must be specified{FORM}"));
    }
    if let Some(user) = url.user() {
        fail(user, "user information is not permitted in the URL");
    }
    if let Some(fragment) = url.fragment.filter(|fragment| !fragment.is_empty()) {
        fail(fragment, "fragments are not permitted in the URL");
    }
    if let Some(query) = url.query.filter(|query| !query.is_empty()) {
        fail(query, "query parameters are not permitted in the URL");
    }
    errors
}

fn service(service: ServiceReference<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = check::all_required(
        service,
        &[ServiceReference::NAME, ServiceReference::NAMESPACE],
        path,
    );
    errors.extend(service_port(service, path));
    let text = service.path().unwrap_or("");
    let path = path.child("path");
    if matches!(text, "" | "/") {
        return errors;
    }
    let mut reasons: Vec<_> = (!text.starts_with('/'))
        .then(|| "must start with a '/'".to_owned())
        .into_iter()
        .collect();
    let inner = text.get(1..).unwrap_or("");
    for (i, segment) in inner.strip_suffix('/').unwrap_or(inner).split('/').enumerate() {
        if segment.is_empty() {
            reasons.push(format!("segment[{i}] may not be empty"));
        } else {
            let wrong = names::dns1123_subdomain(segment, false).into_iter();
            reasons.extend(wrong.map(|why| format!("segment[{i}]: {why}")));
        }
        // Each error repeats the whole path.
        if reasons.len() >= MAX_PATH_ERRORS {
            break;
        }
    }
    errors.extend(check::invalid(&path, text, reasons));
    errors
}

pub(super) fn service_port(service: ServiceReference<'_>, path: &FieldPath) -> Option<FieldError> {
    let port = service.port()?;
    let why = names::port_number(port).into_iter().next()?;
    Some(FieldError::invalid(
        &path.child("port"),
        port,
        format!("port is not valid: {why}"),
    ))
}
