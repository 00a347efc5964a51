//! Validates audit policies, and rejects rules that could never match as written.
//!
//! Follows `apiserver/pkg/apis/audit/validation` (Kubernetes 1.36).

use super::rule::{GroupResources, Rule};
use super::{Policy, STAGES};
use apiserver_objects_core::names::dns1123_subdomain;

#[derive(Debug, thiserror::Error)]
pub enum PolicyError {
    #[error(transparent)]
    Yaml(#[from] yaml::Error),
    #[error("expected a Policy of audit.k8s.io/v1, found apiVersion {api_version:?} and kind {kind:?}")]
    Kind { api_version: String, kind: String },
    #[error("{field}: {reason}")]
    Invalid { field: String, reason: String },
}

pub(super) fn check(policy: &Policy) -> Result<(), PolicyError> {
    if policy.api_version != "audit.k8s.io/v1" || policy.kind != "Policy" {
        return Err(PolicyError::Kind {
            api_version: policy.api_version.clone(),
            kind: policy.kind.clone(),
        });
    }
    if policy.rules.is_empty() {
        return invalid("rules".to_owned(), "Required value");
    }
    each("omitStages", &policy.omit_stages, |field, stage| {
        check_stage(field, stage)
    })?;
    each("rules", &policy.rules, check_rule)
}

fn check_rule(field: String, rule: &Rule) -> Result<(), PolicyError> {
    let urls = format!("{field}.nonResourceURLs");
    if rule.is_for_resources() && !rule.non_resource_urls.is_empty() {
        return invalid(
            urls,
            "rules cannot apply to both regular resources and non-resource URLs",
        );
    }
    each(&urls, &rule.non_resource_urls, |field, url| check_url(field, url))?;
    each(&format!("{field}.resources"), &rule.resources, check_resources)?;
    each(
        &format!("{field}.omitStages"),
        &rule.omit_stages,
        |field, stage| check_stage(field, stage),
    )
}

fn check_url(field: String, url: &str) -> Result<(), PolicyError> {
    if url != "*" && !url.starts_with('/') {
        return invalid(field, "non-resource URL rules must begin with a '/' character");
    }
    if url.strip_suffix('*').unwrap_or(url).contains('*') {
        return invalid(
            field,
            "non-resource URL wildcards '*' must be the final character of the rule",
        );
    }
    Ok(())
}

fn check_resources(field: String, entry: &GroupResources) -> Result<(), PolicyError> {
    if !matches!(entry.group.as_str(), "" | "*")
        && let Some(reason) = dns1123_subdomain(&entry.group, false).first()
    {
        return invalid(format!("{field}.group"), reason);
    }
    if entry.resources.is_empty() && !entry.resource_names.is_empty() {
        return invalid(
            format!("{field}.resourceNames"),
            "using resourceNames requires at least one resource",
        );
    }
    Ok(())
}

fn check_stage(field: String, stage: &str) -> Result<(), PolicyError> {
    if STAGES.contains(&stage) {
        return Ok(());
    }
    invalid(field, &format!("allowed stages are {}", STAGES.join(",")))
}

/// Checks every item of the list at `field`.
fn each<T>(
    field: &str,
    list: &[T],
    check: impl Fn(String, &T) -> Result<(), PolicyError>,
) -> Result<(), PolicyError> {
    list.iter()
        .enumerate()
        .try_for_each(|(i, item)| check(format!("{field}[{i}]"), item))
}

fn invalid(field: String, reason: &str) -> Result<(), PolicyError> {
    Err(PolicyError::Invalid {
        field,
        reason: reason.to_owned(),
    })
}
