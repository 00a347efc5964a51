//! Determines the priority level of a request (`flowcontrol/rule.go`).

use crate::authorization::Subject;
use apiserver_objects_core::request_info::RequestInfo;
use apiserver_objects_core::tree;
use jsontree::Value;
use kubeview::flowcontrol_v1::{
    self, FlowSchema, FlowSchemaSpec, PolicyRulesWithSubjects, ResourcePolicyRule,
};
use kubeview::{List, View};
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
    /// The flow's hash. Requests of one user or namespace have the same hash, and so wait in the
    /// same few queues.
    pub hash: u64,
}

#[derive(Debug, Clone, Default)]
pub struct FlowSchemas {
    /// The FlowSchemas, sorted by matching precedence.
    schemas: Vec<Value>,
    /// The subjects of all their rules in that order, each with the positions of its schema and its rule.
    subjects: Vec<(Who, usize, usize)>,
    /// The UID of each priority level, by name.
    level_uids: BTreeMap<String, String>,
}

impl FlowSchemas {
    /// Sorts the schemas by precedence. `levels` are the PriorityLevelConfigurations.
    pub fn new(mut schemas: Vec<Value>, levels: &[Value]) -> Self {
        // Ignore a schema whose priority level doesn't exist.
        // Otherwise all of its requests would be rejected.
        schemas.retain(|schema| {
            let wanted = FlowSchema::new(schema)
                .spec()
                .priority_level_configuration()
                .name();
            levels.iter().any(|level| tree::name(level) == wanted)
        });
        schemas.sort_by_key(|schema| {
            let precedence: Option<i64> = FlowSchema::new(schema)
                .spec()
                .get_as(FlowSchemaSpec::MATCHING_PRECEDENCE);
            (precedence.unwrap_or(1000), tree::name(schema).to_owned())
        });
        let uid = |level| (tree::name(level).to_owned(), tree::uid(level).to_owned());
        let mut subjects = Vec::new();
        for (at, schema) in schemas.iter().map(FlowSchema::new).enumerate() {
            for (number, rule) in schema.spec().rules().iter().enumerate() {
                subjects.extend(
                    rule.subjects()
                        .iter()
                        .filter_map(|subject| Some((Who::read(subject)?, at, number))),
                );
            }
        }
        Self {
            schemas,
            subjects,
            level_uids: levels.iter().map(uid).collect(),
        }
    }

    pub fn classify(&self, request: &FlowRequest<'_>) -> Flow {
        let mut candidates = self.subjects.iter().filter(|(who, ..)| who.is(request.user));
        let found = candidates.find_map(|(_, at, number)| {
            let schema = FlowSchema::new(&self.schemas[*at]);
            matches(schema.spec().rules().get(*number)?, request.info).then_some(schema)
        });
        let (name, level) = found.map_or((CATCH_ALL, CATCH_ALL), |schema| {
            (
                schema.metadata().name(),
                schema.spec().priority_level_configuration().name(),
            )
        });
        let schema = found.unwrap_or_default();
        let mut hash = DefaultHasher::new();
        name.hash(&mut hash);
        match schema.spec().distinguisher_method().type_() {
            "ByUser" => request.user.name.hash(&mut hash),
            "ByNamespace" => request.info.namespace.hash(&mut hash),
            _ => {}
        }
        Flow {
            schema: name.to_owned(),
            level: level.to_owned(),
            schema_uid: schema.metadata().uid().to_owned(),
            level_uid: self.level_uids.get(level).cloned().unwrap_or_default(),
            hash: hash.finish(),
        }
    }
}

fn matches(rule: PolicyRulesWithSubjects<'_>, info: &RequestInfo) -> bool {
    if info.is_resource_request {
        return rule
            .resource_rules()
            .iter()
            .any(|rule| matches_resource(rule, info));
    }
    rule.non_resource_rules().iter().any(|rule| {
        has(rule.verbs(), &info.verb)
            && rule
                .non_resource_urls()
                .iter()
                .any(|url| matches_path(url, &info.path))
    })
}

/// A subject of a rule. A name may be `*`.
#[derive(Debug, Clone)]
enum Who {
    User(String),
    Group(String),
    ServiceAccount { namespace: String, name: String },
}

impl Who {
    fn read(subject: flowcontrol_v1::Subject<'_>) -> Option<Self> {
        Some(match subject.kind() {
            "User" => Self::User(subject.user().name().to_owned()),
            "Group" => Self::Group(subject.group().name().to_owned()),
            "ServiceAccount" => Self::ServiceAccount {
                namespace: subject.service_account().namespace().to_owned(),
                name: subject.service_account().name().to_owned(),
            },
            _ => return None,
        })
    }

    fn is(&self, user: Subject<'_>) -> bool {
        match self {
            Self::User(name) => name == "*" || name == user.name,
            Self::Group(name) => name == "*" || user.in_group(name),
            Self::ServiceAccount { namespace, name } => {
                let account = user
                    .name
                    .strip_prefix(ACCOUNT)
                    .and_then(|rest| rest.split_once(':'));
                account.is_some_and(|account| account.0 == namespace && (name == "*" || account.1 == name))
            }
        }
    }
}

/// Whether `list` contains `value` or `*`.
fn has(list: List<'_, &str>, value: &str) -> bool {
    list.iter().any(|item| item == "*" || item == value)
}

fn matches_resource(rule: ResourcePolicyRule<'_>, info: &RequestInfo) -> bool {
    let is_wanted = |listed: &str| match (listed.strip_prefix(&info.resource), info.subresource.as_str()) {
        (rest, "") => rest == Some(""),
        (rest, subresource) => rest.and_then(|rest| rest.strip_prefix('/')) == Some(subresource),
    };
    let in_scope = match info.namespace.as_str() {
        "" => rule.cluster_scope(),
        namespace => has(rule.namespaces(), namespace),
    };
    in_scope
        && has(rule.verbs(), &info.verb)
        && has(rule.api_groups(), &info.api_group)
        && rule.resources().iter().any(|item| item == "*" || is_wanted(item))
}

fn matches_path(pattern: &str, path: &str) -> bool {
    match pattern.strip_suffix('*') {
        Some(start) => path.starts_with(start),
        None => path == pattern,
    }
}
