//! Determines to which requests a webhook or policy applies, by its rules and selectors.
//!
//! Follows `admission/plugin/webhook/generic/webhook.go` (`ShouldCallHook`) and
//! `admission/plugin/policy/matching` of `k8s.io/apiserver` 1.36.

use super::Operation;
use super::review::{Matched, Review};
use apiserver_objects_core::label_selector::LabelSelector;
use apiserver_objects_core::resource::Resource;
use apiserver_objects_core::status::ApiError;
use apiserver_objects_core::{GroupResource, tree};
use jsontree::Value;
use kubeview::admissionregistration_v1::{MatchResources, MutatingWebhook, NamedRuleWithOperations};
use kubeview::{List, View};
use std::sync::Arc;

/// Lists the other served versions of the requested resource.
/// Called only if no rule matches the request exactly.
pub type Equivalents<'a> = &'a dyn Fn() -> Vec<Arc<Resource>>;

#[derive(Debug, Clone, Default)]
pub(super) struct Matcher {
    rules: Vec<Rule>,
    excluded: Vec<Rule>,
    /// Whether an empty list of rules matches all requests.
    /// This is true for policies; a webhook without rules matches nothing.
    match_all: bool,
    /// Whether to also match requests for other versions of a resource (`matchPolicy: Equivalent`).
    equivalent: bool,
    namespaces: LabelSelector,
    objects: LabelSelector,
}

#[derive(Debug, Clone)]
struct Rule {
    operations: Vec<String>,
    groups: Vec<String>,
    versions: Vec<String>,
    /// Pairs of resource and subresource.
    resources: Vec<(String, String)>,
    namespaced: Option<bool>,
    /// The rule's `resourceNames`, which only policies have. Empty matches all names.
    names: Vec<String>,
}

impl Matcher {
    /// Parses the rules and selectors of a policy or a binding.
    pub(super) fn for_policy(resources: MatchResources<'_>) -> Self {
        let selector = |selector: Option<&Value>| match selector {
            Some(_) => LabelSelector::from_object(selector),
            None => LabelSelector::everything(),
        };
        Self {
            rules: resources.resource_rules().iter().map(Rule::read).collect(),
            excluded: resources
                .exclude_resource_rules()
                .iter()
                .map(Rule::read)
                .collect(),
            match_all: resources.resource_rules().is_empty(),
            equivalent: resources.match_policy() != Some("Exact"),
            namespaces: selector(resources.namespace_selector().raw()),
            objects: selector(resources.object_selector().raw()),
        }
    }

    /// Parses the rules and selectors of a webhook.
    /// Its selectors and `matchPolicy` have the same form as a policy's.
    pub(super) fn for_webhook(hook: MutatingWebhook<'_>) -> Self {
        Self {
            rules: hook.rules().iter().map(|rule| Rule::read(rule.cast())).collect(),
            match_all: false,
            ..Self::for_policy(hook.cast())
        }
    }

    /// # Errors
    /// Returns 404 if a namespace selector needs the request's namespace and it doesn't exist.
    pub(super) fn matches(
        &self,
        review: &Review<'_>,
        equivalents: Equivalents<'_>,
    ) -> Result<Option<Matched>, ApiError> {
        let Some(matched) = self.by_rules(review, equivalents) else {
            return Ok(None);
        };
        if !self.objects.is_empty() {
            let fits = |object: Option<&Value>| object.is_some_and(|object| self.objects.matches(object));
            // The options of a connection can't have labels, so they match no selector.
            if review.operation == Operation::Connect || !(fits(review.object) || fits(review.old)) {
                return Ok(None);
            }
        }
        if self.namespaces.is_empty() || (review.namespace.is_empty() && !review.is_namespace()) {
            return Ok(Some(matched));
        }
        match review.namespace_labels() {
            Some(labels) => Ok(self.namespaces.matches_map(labels).then_some(matched)),
            None => Err(ApiError::not_found(
                &GroupResource::new("", "namespaces"),
                review.namespace,
            )),
        }
    }

    fn by_rules(&self, review: &Review<'_>, equivalents: Equivalents<'_>) -> Option<Matched> {
        if self.match_rules(&self.excluded, review, equivalents).is_some() {
            return None;
        }
        if self.match_all {
            return Some(review.own());
        }
        self.match_rules(&self.rules, review, equivalents)
    }

    fn match_rules(
        &self,
        rules: &[Rule],
        review: &Review<'_>,
        equivalents: Equivalents<'_>,
    ) -> Option<Matched> {
        if rules.is_empty() {
            return None;
        }
        if rules.iter().any(|rule| rule.matches(review, review.resource)) {
            return Some(review.own());
        }
        // Skip the lookup of equivalent versions if no rule matches the operation.
        if !self.equivalent || !rules.iter().any(|rule| rule.may_match(review.operation)) {
            return None;
        }
        let mut others = equivalents();
        others
            .retain(|other| review.subresource.is_empty() || other.subresource(review.subresource).is_some());
        let found = rules
            .iter()
            .flat_map(|rule| others.iter().filter(move |other| rule.matches(review, other)))
            .next()?;
        let kind = if review.subresource.is_empty() || *review.kind == review.resource.gvk() {
            found.gvk()
        } else {
            let subresource = found.subresource(review.subresource);
            subresource.map_or_else(|| review.kind.clone(), |subresource| subresource.kind.clone())
        };
        Some(Matched {
            resource: found.gvr.clone(),
            kind,
            other: Some(Arc::clone(found)),
        })
    }
}

impl Rule {
    fn read<'a>(rule: NamedRuleWithOperations<'a>) -> Self {
        let owned = |list: List<'a, &'a str>| list.iter().map(str::to_owned).collect();
        Self {
            operations: owned(rule.operations()),
            groups: owned(rule.api_groups()),
            versions: owned(rule.api_versions()),
            resources: rule
                .resources()
                .iter()
                .map(|text| text.split_once('/').unwrap_or((text, "")))
                .map(|(resource, subresource)| (resource.to_owned(), subresource.to_owned()))
                .collect(),
            namespaced: match rule.scope() {
                Some("Namespaced") => Some(true),
                Some("Cluster") => Some(false),
                _ => None,
            },
            names: owned(rule.resource_names()),
        }
    }

    fn may_match(&self, operation: Operation) -> bool {
        any(&self.operations, operation.as_str())
    }

    fn matches(&self, review: &Review<'_>, resource: &Resource) -> bool {
        let gvr = &resource.gvr;
        let in_scope = self.namespaced.is_none_or(|namespaced| {
            let within = !review.namespace.is_empty() && !review.is_namespace();
            namespaced == within
        });
        in_scope
            && self.may_match(review.operation)
            && any(&self.groups, &gvr.group)
            && any(&self.versions, &gvr.version)
            && self.resources.iter().any(|(name, subresource)| {
                (name == "*" || *name == gvr.resource)
                    && (subresource == "*" || subresource == review.subresource)
            })
            && (self.names.is_empty() || self.names.iter().any(|name| name == name_of(review)))
    }
}

/// The deletion of a collection has no name, but must not get past a rule that names one of its objects.
fn name_of<'a>(review: &Review<'a>) -> &'a str {
    match review.old {
        Some(old) if review.name.is_empty() => tree::name(old),
        _ => review.name,
    }
}

fn any(items: &[String], wanted: &str) -> bool {
    items.iter().any(|item| item == "*" || item == wanted)
}

/// Webhooks see neither their own configurations nor policies, so that a bad one can always be removed.
pub(super) fn is_exempt_from_webhooks(resource: &Resource) -> bool {
    resource.gvr.group == "admissionregistration.k8s.io" && !resource.custom
}

/// Policies don't see policies and their bindings. They do see the configurations of webhooks.
pub(super) fn is_exempt_from_policies(resource: &Resource) -> bool {
    is_exempt_from_webhooks(resource) && !resource.kind.ends_with("WebhookConfiguration")
}
