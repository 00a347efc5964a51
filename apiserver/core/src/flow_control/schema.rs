//! Determines the priority level of a request (`flowcontrol/rule.go`).

use crate::authorization::Subject;
use crate::request_info::RequestInfo;
use crate::tree;
use serde_json::Value;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

/// The FlowSchema and priority level for requests that match no other schema.
const CATCH_ALL: &str = "catch-all";
const ACCOUNT: &str = "system:serviceaccount:";

/// The attributes of a request that FlowSchemas match on.
#[derive(Debug, Clone, Copy)]
pub struct FlowRequest<'a> {
    pub user: Subject<'a>,
    pub info: &'a RequestInfo,
}

/// The priority level and flow of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Flow {
    pub schema: String,
    pub level: String,
    /// The FlowSchema's UID; empty while built-in defaults are used instead of stored objects.
    pub schema_uid: String,
    pub level_uid: String,
    /// The flow's hash. Requests of one user or namespace have the same hash, and so wait in the same few queues.
    pub hash: u64,
}

#[derive(Debug, Clone, Default)]
pub struct FlowSchemas {
    /// The FlowSchemas, sorted by matching precedence.
    schemas: Vec<Value>,
    /// The UID of each priority level, by name.
    level_uids: BTreeMap<String, String>,
}

impl FlowSchemas {
    /// Sorts the schemas by precedence. `levels` are the PriorityLevelConfigurations.
    pub fn new(mut schemas: Vec<Value>, levels: &[Value]) -> Self {
        // Ignore a schema whose priority level doesn't exist. Otherwise all of its requests would be rejected.
        schemas.retain(|schema| {
            let wanted = tree::text(schema, &["spec", "priorityLevelConfiguration", "name"]);
            levels.iter().any(|level| tree::name(level) == wanted)
        });
        schemas.sort_by_key(|schema| {
            let precedence = tree::int(schema, &["spec", "matchingPrecedence"]).unwrap_or(1000);
            (precedence, tree::name(schema).to_owned())
        });
        let uid = |level| (tree::name(level).to_owned(), tree::uid(level).to_owned());
        Self {
            schemas,
            level_uids: levels.iter().map(uid).collect(),
        }
    }

    pub fn classify(&self, request: &FlowRequest<'_>) -> Flow {
        let found = self.schemas.iter().find(|schema| {
            let rules = tree::list(schema, &["spec", "rules"]);
            rules.iter().any(|rule| matches(rule, request))
        });
        let name = found.map_or(CATCH_ALL, |schema| tree::name(schema));
        let by = found.map_or("", |schema| {
            tree::text(schema, &["spec", "distinguisherMethod", "type"])
        });
        let level = found.map_or(CATCH_ALL, |schema| {
            tree::text(schema, &["spec", "priorityLevelConfiguration", "name"])
        });
        let mut hash = DefaultHasher::new();
        name.hash(&mut hash);
        match by {
            "ByUser" => request.user.name.hash(&mut hash),
            "ByNamespace" => request.info.namespace.hash(&mut hash),
            _ => {}
        }
        Flow {
            schema: name.to_owned(),
            level: level.to_owned(),
            schema_uid: found.map_or("", tree::uid).to_owned(),
            level_uid: self.level_uids.get(level).cloned().unwrap_or_default(),
            hash: hash.finish(),
        }
    }
}

fn matches(rule: &Value, request: &FlowRequest<'_>) -> bool {
    let subjects = tree::list(rule, &["subjects"]);
    if !subjects
        .iter()
        .any(|subject| matches_subject(subject, request.user))
    {
        return false;
    }
    if request.info.is_resource_request {
        let rules = tree::list(rule, &["resourceRules"]);
        rules.iter().any(|rule| matches_resource(rule, request.info))
    } else {
        let rules = tree::list(rule, &["nonResourceRules"]);
        rules.iter().any(|rule| {
            let urls = tree::list(rule, &["nonResourceURLs"]).iter();
            has(rule, "verbs", &request.info.verb)
                && urls
                    .filter_map(Value::as_str)
                    .any(|url| matches_path(url, &request.info.path))
        })
    }
}

fn matches_subject(subject: &Value, user: Subject<'_>) -> bool {
    let is = |wanted: &str, name: &str| wanted == "*" || wanted == name;
    match tree::text(subject, &["kind"]) {
        "User" => is(tree::text(subject, &["user", "name"]), user.name),
        "Group" => {
            let wanted = tree::text(subject, &["group", "name"]);
            wanted == "*" || user.in_group(wanted)
        }
        "ServiceAccount" => {
            let account = user.name.strip_prefix(ACCOUNT);
            account
                .and_then(|account| account.split_once(':'))
                .is_some_and(|(namespace, name)| {
                    namespace == tree::text(subject, &["serviceAccount", "namespace"])
                        && is(tree::text(subject, &["serviceAccount", "name"]), name)
                })
        }
        _ => false,
    }
}

/// Whether the rule's `list` contains `value` or `*`.
fn has(rule: &Value, list: &str, value: &str) -> bool {
    let mut items = tree::list(rule, &[list]).iter().filter_map(Value::as_str);
    items.any(|item| item == "*" || item == value)
}

fn matches_resource(rule: &Value, info: &RequestInfo) -> bool {
    let resource = match info.subresource.as_str() {
        "" => info.resource.clone(),
        subresource => format!("{}/{subresource}", info.resource),
    };
    let in_scope = if info.namespace.is_empty() {
        tree::flag(rule, &["clusterScope"])
    } else {
        has(rule, "namespaces", &info.namespace)
    };
    in_scope
        && has(rule, "verbs", &info.verb)
        && has(rule, "apiGroups", &info.api_group)
        && has(rule, "resources", &resource)
}

fn matches_path(pattern: &str, path: &str) -> bool {
    match pattern.strip_suffix('*') {
        Some(start) => path.starts_with(start),
        None => path == pattern,
    }
}
