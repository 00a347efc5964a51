//! An RBAC `PolicyRule`, and the requests that it allows.

use crate::authorization::Attributes;
use jsontree::{Value, json};
use kubeview::rbac_v1::{PolicyRule, Role};
use kubeview::{List, View};

const ALL: &str = "*";

/// A `PolicyRule`, for either resources or non-resource URLs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Rule {
    pub verbs: Vec<String>,
    pub api_groups: Vec<String>,
    pub resources: Vec<String>,
    /// If empty, the rule applies to all names.
    pub resource_names: Vec<String>,
    pub non_resource_urls: Vec<String>,
}

/// The rules of a role, in the shape of `SelfSubjectRulesReview.status`.
#[derive(Debug, Clone, Default)]
pub struct RuleSet {
    pub resource_rules: Vec<Value>,
    pub non_resource_rules: Vec<Value>,
}

impl RuleSet {
    pub fn from_rules(rules: &[Rule]) -> Self {
        let mut set = Self::default();
        for rule in rules {
            if !rule.resources.is_empty() {
                let mut shown = json!({
                    "verbs": rule.verbs, "apiGroups": rule.api_groups, "resources": rule.resources,
                });
                if !rule.resource_names.is_empty() {
                    shown["resourceNames"] = json!(rule.resource_names);
                }
                set.resource_rules.push(shown);
            }
            if !rule.non_resource_urls.is_empty() {
                set.non_resource_rules
                    .push(json!({ "verbs": rule.verbs, "nonResourceURLs": rule.non_resource_urls }));
            }
        }
        set
    }
}

/// The rules of a Role or ClusterRole object.
pub fn rules_of(role: &Value) -> Vec<Rule> {
    Role::new(role).rules().iter().map(Rule::read).collect()
}

impl Rule {
    /// Returns the rule that allows every request.
    pub fn everything() -> Self {
        let all = || vec![ALL.to_owned()];
        Self {
            verbs: all(),
            api_groups: all(),
            resources: all(),
            resource_names: Vec::new(),
            non_resource_urls: all(),
        }
    }

    fn read(rule: PolicyRule<'_>) -> Self {
        let texts = |list: List<'_, &str>| list.iter().map(str::to_owned).collect();
        Self {
            verbs: texts(rule.verbs()),
            api_groups: texts(rule.api_groups()),
            resources: texts(rule.resources()),
            resource_names: texts(rule.resource_names()),
            non_resource_urls: texts(rule.non_resource_urls()),
        }
    }

    pub fn allows(&self, attributes: &Attributes<'_>) -> bool {
        if !has(&self.verbs, attributes.verb) {
            return false;
        }
        if !attributes.resource_request {
            return self
                .non_resource_urls
                .iter()
                .any(|url| url_matches(url, attributes.path));
        }
        has(&self.api_groups, attributes.api_group)
            && self
                .resources
                .iter()
                .any(|r| resource_matches(r, attributes.resource, attributes.subresource))
            && (self.resource_names.is_empty() || self.resource_names.iter().any(|n| n == attributes.name))
    }
}

/// Formats the rule as upstream's messages do: `{APIGroups:[""], Resources:["pods"], Verbs:["get" "list"]}`.
impl std::fmt::Display for Rule {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut parts = Vec::new();
        for (name, values) in [
            ("APIGroups", &self.api_groups),
            ("Resources", &self.resources),
            ("NonResourceURLs", &self.non_resource_urls),
            ("ResourceNames", &self.resource_names),
            ("Verbs", &self.verbs),
        ] {
            if !values.is_empty() {
                let quoted: Vec<String> = values.iter().map(|value| format!("{value:?}")).collect();
                parts.push(format!("{name}:[{}]", quoted.join(" ")));
            }
        }
        write!(f, "{{{}}}", parts.join(", "))
    }
}

pub(super) fn has(list: &[String], wanted: &str) -> bool {
    list.iter().any(|item| item == ALL || item == wanted)
}

/// Matches a resource against a pattern such as `pods`, `pods/log`, `*` or `*/scale`.
fn resource_matches(rule: &str, resource: &str, subresource: &str) -> bool {
    if rule == ALL {
        return true;
    }
    // The audience of a token is checked as a resource, and may contain slashes.
    if subresource.is_empty() {
        return rule == resource;
    }
    rule.split_once('/')
        .is_some_and(|(parent, child)| child == subresource && (parent == ALL || parent == resource))
}

/// Matches a path exactly, or by prefix if the rule ends in `*`.
pub(super) fn url_matches(rule: &str, path: &str) -> bool {
    rule == ALL
        || rule == path
        || rule
            .strip_suffix('*')
            .is_some_and(|prefix| path.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use super::{resource_matches, url_matches};

    #[test]
    fn wildcards_cover_what_they_say() {
        assert!(resource_matches("*", "pods", "exec"));
        assert!(resource_matches("*/scale", "deployments", "scale"));
        assert!(!resource_matches("pods", "pods", "exec"));
        assert!(!resource_matches("*/scale", "deployments", ""));
        assert!(url_matches("/livez/*", "/livez/ping"));
        assert!(!url_matches("/livez", "/livez/ping"));
    }
}
