//! Validates FlowSchemas.

use super::{EXEMPT, check, mandatory};
use crate::field_error::{ErrorList, FieldError, FieldPath};
use crate::{names, tree};
use serde_json::Value;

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
const SUBJECTS: [(&str, &str); 3] = [
    ("Group", "group"),
    ("ServiceAccount", "serviceAccount"),
    ("User", "user"),
];

pub(in crate::validation) fn schema(object: &Value) -> ErrorList {
    let (spec, path) = (&object["spec"], FieldPath::new("spec"));
    let mut errors = ErrorList::new();
    let precedence = tree::int(spec, &["matchingPrecedence"]).unwrap_or(0);
    let why = match precedence {
        ..=0 => Some("must be a positive value"),
        1 if tree::name(object) != EXEMPT => {
            Some("only the schema named 'exempt' may have matchingPrecedence 1")
        }
        10_001.. => Some("must not be greater than 10000"),
        _ => None,
    };
    errors.extend(why.map(|why| FieldError::invalid(&path.child("matchingPrecedence"), precedence, why)));
    let methods = ["ByNamespace", "ByUser"];
    if let Some(method) = tree::at(spec, &["distinguisherMethod"])
        && !methods.contains(&tree::text(method, &["type"]))
    {
        errors.push(FieldError::not_supported(
            &path.child("distinguisherMethod.type"),
            method.clone(),
            &methods,
        ));
    }
    let level = path.child("priorityLevelConfiguration.name");
    match tree::text(spec, &["priorityLevelConfiguration", "name"]) {
        "" => errors.push(FieldError::required(&level, "must reference a priority level")),
        name => errors.extend(check::subdomain(name, &level)),
    }
    errors.extend(each(spec, "rules", &path, rule));
    errors.extend(mandatory("flowschemas", object));
    errors
}

fn each(
    holder: &Value,
    field: &str,
    path: &FieldPath,
    check: fn(&Value, &FieldPath) -> ErrorList,
) -> ErrorList {
    let items = tree::list(holder, &[field]).iter().enumerate();
    items
        .flat_map(|(index, item)| check(item, &path.child(field).index(index)))
        .collect()
}

fn rule(rule: &Value, path: &FieldPath) -> ErrorList {
    let mut errors = each(rule, "subjects", path, subject);
    errors.extend(not_empty(
        rule,
        "subjects",
        path,
        "subjects must contain at least one value",
    ));
    if tree::list(rule, &["resourceRules"]).is_empty() && tree::list(rule, &["nonResourceRules"]).is_empty() {
        let why = "at least one of resourceRules and nonResourceRules has to be non-empty";
        errors.push(FieldError::required(path, why));
    }
    errors.extend(each(rule, "resourceRules", path, resource_rule));
    errors.extend(each(rule, "nonResourceRules", path, url_rule));
    errors
}

fn subject(subject: &Value, path: &FieldPath) -> ErrorList {
    let (given, kinds) = (tree::text(subject, &["kind"]), SUBJECTS.map(|(kind, _)| kind));
    if !kinds.contains(&given) {
        return vec![FieldError::not_supported(&path.child("kind"), given, &kinds)];
    }
    let mut errors = ErrorList::new();
    for (kind, field) in SUBJECTS {
        let path = path.child(field);
        match (kind == given, tree::at(subject, &[field])) {
            (true, Some(account)) if kind == "ServiceAccount" => {
                errors.extend(service_account(account, &path))
            }
            (true, Some(named)) => errors.extend(check::required(named, "name", &path)),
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

fn service_account(account: &Value, path: &FieldPath) -> ErrorList {
    let mut errors = match tree::text(account, &["name"]) {
        "" => vec![FieldError::required(&path.child("name"), "")],
        "*" => ErrorList::new(),
        name => check::subdomain(name, &path.child("name")),
    };
    let path = path.child("namespace");
    match tree::text(account, &["namespace"]) {
        "" => errors.push(FieldError::required(
            &path,
            "must specify namespace for service account",
        )),
        namespace => errors.extend(check::label(namespace, &path)),
    }
    errors
}

fn resource_rule(rule: &Value, path: &FieldPath) -> ErrorList {
    let mut errors = verbs(rule, path);
    for (field, noun) in [("apiGroups", "api group"), ("resources", "resource")] {
        let why = format!("resource rules must supply at least one {noun}");
        errors.extend(not_empty(rule, field, path, &why));
        errors.extend(wildcard(rule, field, path, noun).unwrap_or_default());
    }
    if !tree::flag(rule, &["clusterScope"]) {
        let why = "resource rules that are not cluster scoped must supply at least one namespace";
        errors.extend(not_empty(rule, "namespaces", path, why));
    }
    errors.extend(
        wildcard(rule, "namespaces", path, "namespace")
            .unwrap_or_else(|| each(rule, "namespaces", path, namespace)),
    );
    errors
}

fn namespace(name: &Value, path: &FieldPath) -> ErrorList {
    let name = name.as_str().unwrap_or_default();
    let reasons = names::dns1123_label(name, false).into_iter();
    let reasons =
        reasons.map(|why| format!("each member of this list must be '*' or a DNS-1123 label; {why}"));
    check::invalid(path, name, reasons.collect())
}

fn url_rule(rule: &Value, path: &FieldPath) -> ErrorList {
    let field = "nonResourceURLs";
    let mut errors = verbs(rule, path);
    errors.extend(not_empty(
        rule,
        field,
        path,
        "nonResourceURLs must contain at least one value",
    ));
    errors.extend(
        wildcard(rule, field, path, "non-resource URL").unwrap_or_else(|| each(rule, field, path, url)),
    );
    errors
}

fn url(url: &Value, path: &FieldPath) -> ErrorList {
    let url = url.as_str().unwrap_or_default();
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

fn verbs(rule: &Value, path: &FieldPath) -> ErrorList {
    if let Some(errors) = wildcard(rule, "verbs", path, "verb") {
        return errors;
    }
    let verbs = tree::list(rule, &["verbs"]);
    if verbs
        .iter()
        .any(|verb| !VERBS.contains(&verb.as_str().unwrap_or_default()))
    {
        return vec![FieldError::not_supported(&path.child("verbs"), verbs, &VERBS)];
    }
    Vec::from_iter(not_empty(
        rule,
        "verbs",
        path,
        "verbs must contain at least one value",
    ))
}

fn not_empty(rule: &Value, field: &str, path: &FieldPath, why: &str) -> Option<FieldError> {
    tree::list(rule, &[field])
        .is_empty()
        .then(|| FieldError::required(&path.child(field), why))
}

/// Checks that `*` is the only item of a list. Returns `None` if the list doesn't contain `*`.
fn wildcard(rule: &Value, field: &str, path: &FieldPath, noun: &str) -> Option<ErrorList> {
    let items = tree::list(rule, &[field]);
    items.iter().find(|item| *item == "*")?;
    let why = format!("if '*' is present, must not specify other {noun}s");
    Some(Vec::from_iter(
        (items.len() > 1).then(|| FieldError::invalid(&path.child(field), items, why)),
    ))
}
