//! The ABAC authorizer, whose policy is a file with one JSON object on each line.
//!
//! Follows `pkg/auth/authorizer/abac` of Kubernetes 1.36. But an unknown field is an error, because a line
//! without a version grants more for each field that it lacks.

use super::{Attributes, Decision, Rule, Subject};
use serde::Deserialize;

const ALL: &str = "*";
const AUTHENTICATED: &str = "system:authenticated";
const READS: [&str; 3] = ["get", "list", "watch"];
const V0: &str = "abac.authorization.kubernetes.io/v0";
const V1BETA1: &str = "abac.authorization.kubernetes.io/v1beta1";

#[derive(Debug, thiserror::Error)]
pub enum AbacError {
    #[error("line {line} is invalid")]
    Invalid { line: usize, source: serde_json::Error },
    #[error("line {line} isn't a Policy of {V1BETA1}")]
    NotAPolicy { line: usize },
}

#[derive(Debug, Clone)]
pub struct AbacPolicy {
    grants: Vec<Grant>,
}

/// What one line allows. An empty field matches only an empty value, except for `user` and `group`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
struct Grant {
    user: String,
    group: String,
    readonly: bool,
    api_group: String,
    resource: String,
    namespace: String,
    non_resource_path: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Versioned {
    #[serde(default)]
    spec: Grant,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Unversioned {
    user: String,
    group: String,
    readonly: bool,
    resource: String,
    namespace: String,
}

impl AbacPolicy {
    /// Reads a policy file. Empty lines and those that begin with `#` are skipped.
    ///
    /// # Errors
    /// When a line isn't a policy.
    pub fn read(text: &str) -> Result<Self, AbacError> {
        let lines = text.lines().map(str::trim).zip(1..);
        let lines = lines.filter(|(text, _)| !text.is_empty() && !text.starts_with('#'));
        let grants = lines.map(|(text, line)| Grant::read(text, line));
        Ok(Self {
            grants: grants.collect::<Result<_, _>>()?,
        })
    }

    pub fn authorize(&self, attributes: &Attributes<'_>) -> Decision {
        if self.grants.iter().any(|grant| grant.allows(attributes)) {
            Decision::Allow(String::new())
        } else {
            Decision::NoOpinion("No policy matched.".to_owned())
        }
    }

    /// Returns the user's permissions in a namespace, as a rules review shows them.
    pub fn rules_for(&self, user: Subject<'_>, namespace: &str) -> Vec<Rule> {
        let grants = self.grants.iter();
        let grants = grants.filter(|grant| grant.is_for(user) && covers(&grant.namespace, namespace));
        grants.map(Grant::rule).collect()
    }
}

fn covers(pattern: &str, value: &str) -> bool {
    pattern == ALL || pattern == value
}

impl Grant {
    fn read(text: &str, line: usize) -> Result<Self, AbacError> {
        let invalid = |source| AbacError::Invalid { line, source };
        let mut fields: serde_json::Map<_, _> = serde_json::from_str(text).map_err(invalid)?;
        let [version, kind] = ["apiVersion", "kind"].map(|name| fields.remove(name));
        if kind.is_some_and(|kind| kind != "Policy") {
            return Err(AbacError::NotAPolicy { line });
        }
        let fields = serde_json::Value::Object(fields);
        let mut grant = match version.as_ref().map(serde_json::Value::as_str) {
            Some(Some(V1BETA1)) => Versioned::deserialize(fields).map_err(invalid)?.spec,
            None | Some(Some(V0)) => Unversioned::deserialize(fields).map_err(invalid)?.into(),
            Some(_) => return Err(AbacError::NotAPolicy { line }),
        };
        // A star in either field stands for all authenticated users, whatever the other one says.
        if grant.user == ALL || grant.group == ALL {
            grant.user.clear();
            AUTHENTICATED.clone_into(&mut grant.group);
        }
        Ok(grant)
    }

    fn is_for(&self, user: Subject<'_>) -> bool {
        match (self.user.as_str(), self.group.as_str()) {
            ("", "") => false,
            (name, "") => name == user.name,
            ("", group) => user.in_group(group),
            (name, group) => name == user.name && user.in_group(group),
        }
    }

    fn allows(&self, request: &Attributes<'_>) -> bool {
        if !self.is_for(request.user) || (self.readonly && !READS.contains(&request.verb)) {
            return false;
        }
        if request.resource_request {
            return covers(&self.namespace, request.namespace)
                && covers(&self.resource, request.resource)
                && covers(&self.api_group, request.api_group);
        }
        match self.non_resource_path.strip_suffix(ALL) {
            Some(prefix) => request.path.starts_with(prefix.trim_end_matches(ALL)),
            None => self.non_resource_path == request.path,
        }
    }

    fn rule(&self) -> Rule {
        let verbs: &[&str] = if self.readonly { &READS } else { &[ALL] };
        let unless_empty = |text: &str| {
            (!text.is_empty())
                .then(|| text.to_owned())
                .into_iter()
                .collect::<Vec<_>>()
        };
        Rule {
            verbs: verbs.iter().map(|&verb| verb.to_owned()).collect(),
            api_groups: vec![self.api_group.clone()],
            resources: unless_empty(&self.resource),
            resource_names: Vec::new(),
            non_resource_urls: unless_empty(&self.non_resource_path),
        }
    }
}

impl From<Unversioned> for Grant {
    /// In the old format, a missing field matches everything.
    fn from(old: Unversioned) -> Self {
        let or_all = |text: String| if text.is_empty() { ALL.to_owned() } else { text };
        let has_paths = old.namespace.is_empty() && old.resource.is_empty();
        Self {
            group: if old.user.is_empty() {
                or_all(old.group)
            } else {
                old.group
            },
            user: old.user,
            readonly: old.readonly,
            api_group: ALL.to_owned(),
            resource: or_all(old.resource),
            namespace: or_all(old.namespace),
            non_resource_path: if has_paths { ALL.to_owned() } else { String::new() },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{AbacPolicy, V1BETA1};
    use crate::authorization::{Attributes, Subject};

    /// Returns which of five requests the line allows to ann, who is in `group`.
    fn allowed(line: &str, group: &str) -> String {
        let policy = AbacPolicy::read(&format!("# A comment.\n\n{line}")).expect(line);
        let groups = [group.to_owned()];
        let user = Subject {
            name: "ann",
            groups: &groups,
        };
        let request = |verb, api_group, resource, namespace| Attributes {
            api_group,
            namespace,
            ..Attributes::for_resource(user, verb, resource)
        };
        let path = Attributes {
            resource_request: false,
            path: "/apis/apps",
            ..request("get", "", "", "")
        };
        let requests = [
            ("read", request("list", "", "pods", "a")),
            ("write", request("create", "", "pods", "a")),
            ("apps", request("list", "apps", "deployments", "a")),
            ("nodes", request("list", "", "nodes", "")),
            ("path", path),
        ];
        let allowed = requests
            .iter()
            .filter(|(_, request)| policy.authorize(request).allowed());
        allowed.map(|(name, _)| *name).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_versioned_line_allows_only_what_it_names() {
        for (spec, expected) in [
            (
                r#""user": "ann", "namespace": "a", "resource": "*""#,
                "read write",
            ),
            (
                r#""group": "dev", "namespace": "*", "resource": "*", "apiGroup": "*", "readonly": true"#,
                "read apps nodes",
            ),
            (r#""user": "ann", "resource": "*""#, "nodes"),
            (r#""user": "ann", "nonResourcePath": "/apis/*""#, "path"),
            (r#""user": "ann", "nonResourcePath": "/apis""#, ""),
            (r#""user": "ann", "group": "ops", "resource": "*""#, ""),
            (r#""user": "*", "resource": "*""#, ""),
            (r#""resource": "*""#, ""),
        ] {
            let line = format!(r#"{{"apiVersion": "{V1BETA1}", "kind": "Policy", "spec": {{{spec}}}}}"#);
            assert_eq!(allowed(&line, "dev"), expected, "{spec}");
        }
    }

    #[test]
    fn an_unversioned_line_allows_authenticated_users_what_it_does_not_exclude() {
        for (line, expected) in [
            (r#"{"readonly": true}"#, "read apps nodes path"),
            (r#"{"namespace": "a"}"#, "read write apps"),
            (r#"{"resource": "nodes"}"#, "nodes"),
            (r#"{"user": "bob"}"#, ""),
        ] {
            assert_eq!(allowed(line, "system:authenticated"), expected, "{line}");
            assert_eq!(allowed(line, "system:unauthenticated"), "", "{line}");
        }
    }

    #[test]
    fn a_misspelt_line_is_an_error() {
        for line in [
            r#"{"usr": "ann"}"#,
            r#"{"spec": {}}"#,
            r#"{"apiVersion": "v1"}"#,
            r#"{"kind": "Pod"}"#,
            "[]",
        ] {
            let error = AbacPolicy::read(&format!("\n{line}")).expect_err(line);
            assert!(error.to_string().starts_with("line 2 "), "{error}");
        }
    }
}
