//! Validates FlowSchemas.

use super::{EXEMPT, check, mandatory};
use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use apiserver_objects_core::names;
use jsontree::Value;
use kubeview::flowcontrol_v1::{
    FlowSchema, NonResourcePolicyRule, PolicyRulesWithSubjects, ResourcePolicyRule, ServiceAccountSubject,
    Subject, UserSubject,
};
use kubeview::{Field, List, View};

const VERBS: [&str; 9] = [
    "create",
    "delete",
    "deletecollection",
    "get",
    "list",
    "patch",
    "proxy",
    "update",
    "watch",
];
/// The kinds of subjects, each with its field.
const SUBJECTS: [(&str, Field<Subject<'static>>); 3] = [
    ("Group", Subject::GROUP),
    ("ServiceAccount", Subject::SERVICE_ACCOUNT),
    ("User", Subject::USER),
];

pub(in crate::validation) fn schema(object: &Value) -> ErrorList {
    let schema = FlowSchema::new(object);
    let spec = schema.spec();
    let path = FieldPath::new("spec");
    let mut errors = ErrorList::new();
    let precedence = spec.matching_precedence();
    let why = match precedence {
        ..=0 => Some("must be a positive value"),
        1 if schema.metadata().name() != EXEMPT => {
            Some("only the schema named 'exempt' may have matchingPrecedence 1")
        }
        10_001.. => Some("must not be greater than 10000"),
        _ => None,
    };
    errors.extend(why.map(|why| FieldError::invalid(&path.child("matchingPrecedence"), precedence, why)));
    let methods = ["ByNamespace", "ByUser"];
    let method = spec.distinguisher_method();
    if method.is_set() && !methods.contains(&method.type_()) {
        let path = path.child("distinguisherMethod.type");
        errors.push(FieldError::not_supported(&path, method.raw().cloned(), &methods));
    }
    let level = path.child("priorityLevelConfiguration.name");
    match spec.priority_level_configuration().name() {
        "" => errors.push(FieldError::required(&level, "must reference a priority level")),
        name => errors.extend(check::subdomain(name, &level)),
    }
    errors.extend(check::each(spec.rules(), &path.child("rules"), rule));
    errors.extend(mandatory("flowschemas", object));
    errors
}

fn rule(rule: PolicyRulesWithSubjects<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = check::each(rule.subjects(), &path.child("subjects"), subject);
    if rule.subjects().is_empty() {
        let why = "subjects must contain at least one value";
        errors.push(FieldError::required(&path.child("subjects"), why));
    }
    if rule.resource_rules().is_empty() && rule.non_resource_rules().is_empty() {
        let why = "at least one of resourceRules and nonResourceRules has to be non-empty";
        errors.push(FieldError::required(path, why));
    }
    errors.extend(check::each(
        rule.resource_rules(),
        &path.child("resourceRules"),
        resource_rule,
    ));
    errors.extend(check::each(
        rule.non_resource_rules(),
        &path.child("nonResourceRules"),
        url_rule,
    ));
    errors
}

fn subject(subject: Subject<'_>, path: &FieldPath) -> ErrorList {
    if let Some(error) = check::supported(
        subject.kind(),
        &path.child("kind"),
        &SUBJECTS.map(|(kind, _)| kind),
    ) {
        return vec![error];
    }
    let mut errors = ErrorList::new();
    for (kind, field) in SUBJECTS {
        let path = path.child(field);
        match (kind == subject.kind(), subject.get(field)) {
            (true, Some(_)) if kind == "ServiceAccount" => {
                errors.extend(service_account(subject.service_account(), &path));
            }
            (true, Some(named)) => {
                errors.extend(check::required(UserSubject::new(named), UserSubject::NAME, &path))
            }
            (true, None) => errors.push(FieldError::required(
                &path,
                format!("{field} is required when subject kind is '{kind}'"),
            )),
            (false, Some(_)) => errors.push(FieldError::forbidden(
                &path,
                format!("{field} is forbidden when subject kind is not '{kind}'"),
            )),
            (false, None) => {}
        }
    }
    errors
}

fn service_account(account: ServiceAccountSubject<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = match account.name() {
        "*" => ErrorList::new(),
        name => check::non_empty(name, &path.child("name"), check::subdomain),
    };
    let path = path.child("namespace");
    match account.namespace() {
        "" => errors.push(FieldError::required(
            &path,
            "must specify namespace for service account",
        )),
        namespace => errors.extend(check::label(namespace, &path)),
    }
    errors
}

fn resource_rule(rule: ResourcePolicyRule<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = verbs(rule.verbs(), path);
    for (list, field, noun) in [
        (rule.api_groups(), "apiGroups", "api group"),
        (rule.resources(), "resources", "resource"),
    ] {
        if list.is_empty() {
            let why = format!("resource rules must supply at least one {noun}");
            errors.push(FieldError::required(&path.child(field), why));
        }
        errors.extend(wildcard(list, &path.child(field), noun).unwrap_or_default());
    }
    let list = rule.namespaces();
    let path = path.child("namespaces");
    if !rule.cluster_scope() && list.is_empty() {
        let why = "resource rules that are not cluster scoped must supply at least one namespace";
        errors.push(FieldError::required(&path, why));
    }
    errors.extend(wildcard(list, &path, "namespace").unwrap_or_else(|| check::each(list, &path, namespace)));
    errors
}

fn namespace(name: &str, path: &FieldPath) -> ErrorList {
    let reasons = names::dns1123_label(name, false).into_iter();
    let reasons =
        reasons.map(|why| format!("each member of this list must be '*' or a DNS-1123 label; {why}"));
    check::invalid(path, name, reasons.collect())
}

fn url_rule(rule: NonResourcePolicyRule<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = verbs(rule.verbs(), path);
    let urls = rule.non_resource_urls();
    let path = path.child("nonResourceURLs");
    if urls.is_empty() {
        let why = "nonResourceURLs must contain at least one value";
        errors.push(FieldError::required(&path, why));
    }
    errors.extend(wildcard(urls, &path, "non-resource URL").unwrap_or_else(|| check::each(urls, &path, url)));
    errors
}

fn url(url: &str, path: &FieldPath) -> ErrorList {
    let why = match url {
        "" => "must not be empty",
        _ if !url.starts_with('/') => "must start with slash",
        _ if url.contains(' ') => "must not contain white-space",
        _ if url.contains("//") => "must not contain double slash",
        _ if url.strip_suffix("/*").unwrap_or(url).contains('*') => "wildcard can only do suffix matching",
        _ => return ErrorList::new(),
    };
    vec![FieldError::invalid(path, url, why)]
}

fn verbs(verbs: List<'_, &str>, path: &FieldPath) -> ErrorList {
    let path = path.child("verbs");
    if verbs.is_empty() {
        vec![FieldError::required(
            &path,
            "verbs must contain at least one value",
        )]
    } else if let Some(errors) = wildcard(verbs, &path, "verb") {
        errors
    } else if verbs.iter().all(|verb| VERBS.contains(&verb)) {
        ErrorList::new()
    } else {
        vec![FieldError::not_supported(&path, verbs.as_slice(), &VERBS)]
    }
}

/// Checks that `*` is the only item of a list. Returns `None` if the list doesn't contain `*`.
fn wildcard(list: List<'_, &str>, path: &FieldPath, noun: &str) -> Option<ErrorList> {
    list.contains("*").then(|| {
        check::lone_wildcard(list, path, noun)
            .into_iter()
            .collect::<Vec<_>>()
    })
}
