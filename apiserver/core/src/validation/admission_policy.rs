//! Validates admission policies and bindings (`pkg/apis/admissionregistration/validation`). Expressions are compiled,
//! so that errors in a policy are reported when it is written.

use std::collections::BTreeSet;

use apiserver_cel::{Env, Type, escape};
use serde_json::Value;

use super::{check, extension};
use crate::admission::{expression_env, patch_env};
use crate::field_error::{ErrorList, FieldError, FieldPath};
use crate::{label_selector, names, tree};

const MAX_CONDITIONS: usize = 64;
const MAX_ANNOTATIONS: usize = 20;
const MAX_ANNOTATION_BYTES: usize = 5 << 10;

pub(super) fn validating(policy: &Value) -> ErrorList {
    let path = FieldPath::new("spec");
    let spec = policy.get("spec").unwrap_or(&Value::Null);
    let (mut errors, env) = common(spec, &path);
    let validations = tree::list(spec, &["validations"]);
    let annotations = tree::list(spec, &["auditAnnotations"]);
    if validations.is_empty() && annotations.is_empty() {
        let why = "validations or auditAnnotations must contain at least one item";
        errors.push(FieldError::required(&path.child("validations"), why));
        errors.push(FieldError::required(&path.child("auditAnnotations"), why));
    }
    for (i, validation) in validations.iter().enumerate() {
        errors.extend(one_validation(
            validation,
            &env,
            &path.child("validations").index(i),
        ));
    }
    let path = path.child("auditAnnotations");
    if annotations.len() > MAX_ANNOTATIONS {
        let why = format!("must not have more than {MAX_ANNOTATIONS} auditAnnotations");
        errors.push(FieldError::invalid(&path, annotations.to_vec(), why));
    }
    let mut keys = BTreeSet::new();
    for (i, annotation) in annotations.iter().enumerate() {
        let path = path.index(i);
        let key = tree::text(annotation, &["key"]);
        let full = format!("{}/{key}", tree::name(policy));
        errors.extend(check::qualified_name(&full, &path.child("key")));
        if !keys.insert(key) {
            errors.push(FieldError::duplicate(&path.child("key"), key));
        }
        let value = tree::text(annotation, &["valueExpression"]);
        if value.trim().len() > MAX_ANNOTATION_BYTES {
            let why = format!("must not exceed {MAX_ANNOTATION_BYTES} bytes in length");
            errors.push(FieldError::required(&path.child("valueExpression"), why));
        } else {
            let types = [Type::String, Type::Null];
            errors.extend(expression(annotation, "valueExpression", &env, &types, &path));
        }
    }
    errors
}

pub(super) fn mutating(policy: &Value) -> ErrorList {
    let path = FieldPath::new("spec");
    let spec = policy.get("spec").unwrap_or(&Value::Null);
    let (mut errors, env) = common(spec, &path);
    for rule in tree::list(spec, &["matchConstraints", "resourceRules"]) {
        for operation in tree::list(rule, &["operations"]).iter().filter_map(Value::as_str) {
            if !matches!(operation, "CREATE" | "UPDATE") {
                let path = path
                    .child("matchConstraints")
                    .child("resourceRules")
                    .child("operations");
                errors.push(FieldError::not_supported(&path, operation, &["CREATE", "UPDATE"]));
            }
        }
    }
    let env = patch_env(env);
    let mutations = tree::list(spec, &["mutations"]);
    if mutations.is_empty() {
        let why = "mutations must contain at least one item";
        errors.push(FieldError::required(&path.child("mutations"), why));
    }
    for (i, mutation) in mutations.iter().enumerate() {
        let path = path.child("mutations").index(i);
        let (field, other, ty) = match tree::text(mutation, &["patchType"]) {
            "JSONPatch" => (
                "jsonPatch",
                "applyConfiguration",
                Type::list(Type::object("JSONPatch")),
            ),
            "ApplyConfiguration" => ("applyConfiguration", "jsonPatch", Type::object("Object")),
            "" => {
                errors.push(FieldError::required(&path.child("patchType"), ""));
                continue;
            }
            unknown => {
                let known = ["ApplyConfiguration", "JSONPatch"];
                errors.push(FieldError::not_supported(
                    &path.child("patchType"),
                    unknown,
                    &known,
                ));
                continue;
            }
        };
        let kind = tree::text(mutation, &["patchType"]);
        match tree::at(mutation, &[field]) {
            Some(patch) => errors.extend(expression(patch, "expression", &env, &[ty], &path.child(field))),
            None => {
                let why = format!("must be specified when patchType is {kind}");
                errors.push(FieldError::required(&path.child(field), why));
            }
        }
        if tree::at(mutation, &[other]).is_some() {
            let why = format!("must not be specified when patchType is {kind}");
            errors.push(FieldError::invalid(
                &path.child(other),
                format!("{{{other}}}"),
                why,
            ));
        }
    }
    if tree::text(spec, &["reinvocationPolicy"]).is_empty() {
        errors.push(FieldError::required(&path.child("reinvocationPolicy"), ""));
    } else {
        let policies = ["IfNeeded", "Never"];
        errors.extend(check::optional_one_of(
            spec,
            "reinvocationPolicy",
            &path,
            &policies,
        ));
    }
    errors
}

/// Validates the fields that validating and mutating policies share. Also returns the CEL environment with the policy's
/// variables.
fn common(spec: &Value, path: &FieldPath) -> (ErrorList, Env) {
    let mut errors = ErrorList::new();
    let policies = ["Fail", "Ignore"];
    errors.extend(check::optional_one_of(spec, "failurePolicy", path, &policies));
    let params = tree::at(spec, &["paramKind"]);
    errors.extend(params.map_or_else(ErrorList::new, |kind| param_kind(kind, &path.child("paramKind"))));
    let constraints = path.child("matchConstraints");
    match tree::at(spec, &["matchConstraints"]) {
        None => errors.push(FieldError::required(&constraints, "")),
        Some(resources) => {
            errors.extend(match_resources(resources, &constraints));
            if tree::list(resources, &["resourceRules"]).is_empty() {
                errors.push(FieldError::required(&constraints.child("resourceRules"), ""));
            }
        }
    }
    let mut env = expression_env(params.is_some());
    errors.extend(conditions(spec, &env, path));
    for (i, variable) in tree::list(spec, &["variables"]).iter().enumerate() {
        let path = path.child("variables").index(i);
        let name = tree::text(variable, &["name"]);
        if name.trim().is_empty() {
            errors.push(FieldError::required(&path.child("name"), "name is not specified"));
        } else if !is_identifier(name) {
            let why = "must be a valid CEL identifier";
            errors.push(FieldError::invalid(&path.child("name"), name, why));
        }
        errors.extend(expression(variable, "expression", &env, &[], &path));
        let compiled = env.compile(tree::text(variable, &["expression"]));
        env.computed(name, compiled.map_or(Type::Dyn, |program| program.ty().clone()));
    }
    (errors, env)
}

fn is_identifier(name: &str) -> bool {
    let plain = name
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    // `escape` turns a reserved CEL word into `__word__`, and such words aren't valid identifiers.
    plain && escape(name).is_some_and(|escaped| escaped != format!("__{name}__"))
}

/// Validates the `matchConditions` of a webhook or policy.
pub(super) fn conditions(holder: &Value, env: &Env, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let path = path.child("matchConditions");
    let conditions = tree::list(holder, &["matchConditions"]);
    if conditions.len() > MAX_CONDITIONS {
        errors.push(FieldError::too_many(&path, conditions.len(), MAX_CONDITIONS));
    }
    let mut seen = BTreeSet::new();
    for (i, condition) in conditions.iter().enumerate() {
        let path = path.index(i);
        errors.extend(expression(condition, "expression", env, &[Type::Bool], &path));
        let name = tree::text(condition, &["name"]);
        if name.is_empty() {
            errors.push(FieldError::required(&path.child("name"), ""));
        } else {
            errors.extend(check::qualified_name(name, &path.child("name")));
            if !seen.insert(name) {
                errors.push(FieldError::duplicate(&path.child("name"), name));
            }
        }
    }
    errors
}

/// Checks a required expression whose value must have one of `types` (any type if it is empty).
fn expression(
    holder: &Value,
    field: &str,
    env: &Env,
    types: &[Type],
    path: &FieldPath,
) -> Option<FieldError> {
    let path = path.child(field);
    let text = tree::text(holder, &[field]);
    if text.trim().is_empty() {
        return Some(FieldError::required(&path, format!("{field} is not specified")));
    }
    let program = match env.compile(text) {
        Ok(program) => program,
        Err(error) => {
            return Some(FieldError::invalid(
                &path,
                text,
                format!("compilation failed: {error}"),
            ));
        }
    };
    if types.is_empty() || types.contains(program.ty()) {
        return None;
    }
    let wanted: Vec<String> = types.iter().map(Type::to_string).collect();
    let why = match wanted.as_slice() {
        [only] => format!("must evaluate to {only} but got {}", program.ty()),
        several => format!(
            "must evaluate to one of [{}] but got {}",
            several.join(" "),
            program.ty()
        ),
    };
    Some(FieldError::invalid(&path, text, why))
}

fn one_validation(validation: &Value, env: &Env, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    errors.extend(expression(validation, "expression", env, &[Type::Bool], path));
    if tree::at(validation, &["messageExpression"]).is_some() {
        errors.extend(expression(
            validation,
            "messageExpression",
            env,
            &[Type::String],
            path,
        ));
    }
    let message = tree::text(validation, &["message"]);
    if !message.is_empty() && message.trim().is_empty() {
        let why = "must be non-empty if specified";
        errors.push(FieldError::invalid(&path.child("message"), message, why));
    } else if message.trim().contains('\n') {
        errors.push(FieldError::invalid(
            &path.child("message"),
            message,
            "must not contain line breaks",
        ));
    }
    let reasons = ["Forbidden", "Invalid", "RequestEntityTooLarge", "Unauthorized"];
    errors.extend(check::optional_one_of(validation, "reason", path, &reasons));
    errors
}

fn param_kind(kind: &Value, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let version = tree::text(kind, &["apiVersion"]);
    let at = path.child("apiVersion");
    if version.is_empty() {
        errors.push(FieldError::required(&at, ""));
    } else {
        let (group, version) = version.split_once('/').unwrap_or(("", version));
        if !group.is_empty() {
            errors.extend(check::subdomain(group, &at));
        }
        errors.extend(check::invalid(&at, version, names::dns1035_label(version, false)));
    }
    errors.extend(check::required(kind, "kind", path));
    errors
}

fn match_resources(resources: &Value, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let policies = ["Equivalent", "Exact"];
    errors.extend(check::optional_one_of(resources, "matchPolicy", path, &policies));
    for field in ["namespaceSelector", "objectSelector"] {
        if let Some(selector) = tree::at(resources, &[field]) {
            errors.extend(label_selector::validate(selector, &path.child(field)));
        }
    }
    for field in ["resourceRules", "excludeResourceRules"] {
        for (i, rule) in tree::list(resources, &[field]).iter().enumerate() {
            let path = path.child(field).index(i);
            errors.extend(extension::webhook_rule(rule, &path));
            let mut seen = BTreeSet::new();
            for (i, name) in tree::list(rule, &["resourceNames"])
                .iter()
                .filter_map(Value::as_str)
                .enumerate()
            {
                let path = path.child("resourceNames").index(i);
                errors.extend(check::invalid(&path, name, names::path_segment(name, false)));
                if !seen.insert(name) {
                    errors.push(FieldError::duplicate(&path, name));
                }
            }
        }
    }
    errors
}

/// Validates a policy binding. If `validating` is true, `validationActions` is required.
pub(super) fn binding(binding: &Value, validating: bool) -> ErrorList {
    let path = FieldPath::new("spec");
    let spec = binding.get("spec").unwrap_or(&Value::Null);
    let mut errors = ErrorList::new();
    let policy = tree::text(spec, &["policyName"]);
    if policy.is_empty() {
        errors.push(FieldError::required(&path.child("policyName"), ""));
    } else {
        errors.extend(check::subdomain(policy, &path.child("policyName")));
    }
    if let Some(reference) = tree::at(spec, &["paramRef"]) {
        errors.extend(param_ref(reference, &path.child("paramRef")));
    }
    if let Some(resources) = tree::at(spec, &["matchResources"]) {
        errors.extend(match_resources(resources, &path.child("matchResources")));
    }
    if validating {
        errors.extend(actions(
            tree::list(spec, &["validationActions"]),
            &path.child("validationActions"),
        ));
    }
    errors
}

fn param_ref(reference: &Value, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let name = tree::text(reference, &["name"]);
    let selector = tree::at(reference, &["selector"]);
    if !name.is_empty() {
        errors.extend(check::invalid(
            &path.child("name"),
            name,
            names::path_segment(name, false),
        ));
    }
    if let Some(selector) = selector {
        errors.extend(label_selector::validate(selector, &path.child("selector")));
    }
    match (name.is_empty(), selector.is_some()) {
        (false, true) => {
            for field in ["name", "selector"] {
                let why = "name and selector are mutually exclusive";
                errors.push(FieldError::forbidden(&path.child(field), why));
            }
        }
        (true, false) => errors.push(FieldError::required(
            path,
            "one of name or selector must be specified",
        )),
        _ => {}
    }
    let actions = ["Deny", "Allow"];
    errors.extend(check::optional_one_of(
        reference,
        "parameterNotFoundAction",
        path,
        &actions,
    ));
    errors
}

fn actions(actions: &[Value], path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let mut seen = BTreeSet::new();
    for (i, action) in actions.iter().filter_map(Value::as_str).enumerate() {
        if !matches!(action, "Audit" | "Deny" | "Warn") {
            errors.push(FieldError::not_supported(
                &path.index(i),
                action,
                &["Audit", "Deny", "Warn"],
            ));
        }
        if !seen.insert(action) {
            errors.push(FieldError::duplicate(&path.index(i), action));
        }
    }
    if seen.contains("Deny") && seen.contains("Warn") {
        let why = "must not contain both Deny and Warn (repeating the same validation failure information in the API \
                   response and headers serves no purpose)";
        errors.push(FieldError::invalid(path, actions.to_vec(), why));
    }
    if seen.is_empty() {
        errors.push(FieldError::required(
            path,
            "at least one validation action is required",
        ));
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn policy(change: &Value) -> Vec<String> {
        let mut policy = json!({"metadata": {"name": "p"}, "spec": {"failurePolicy": "Fail",
            "matchConstraints": {"resourceRules": [{"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"],
                "resources": ["pods"]}]},
            "validations": [{"expression": "object.spec.hostNetwork != true"}]}});
        for (field, value) in change.as_object().expect("fields") {
            policy["spec"][field] = value.clone();
        }
        validating(&policy).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn expressions_are_compiled_and_have_the_right_type() {
        assert_eq!(policy(&json!({})), Vec::<String>::new());
        let variables =
            json!([{"name": "a", "expression": "1"}, {"name": "b", "expression": "variables.a + 1"}]);
        let right = json!({"variables": variables, "validations": [{"expression": "variables.b == 2"}]});
        assert_eq!(policy(&right), Vec::<String>::new());
        for (change, expected) in [
            (
                json!({"validations": [{"expression": "1"}]}),
                "must evaluate to bool but got int",
            ),
            (
                json!({"validations": [{"expression": "nothing"}]}),
                "undeclared reference to 'nothing'",
            ),
            (
                json!({"validations": [{"expression": "params.a == 1"}]}),
                "undeclared reference to 'params'",
            ),
            (
                json!({"validations": [{"expression": "variables.c == 1"}], "variables": variables}),
                "undefined field 'c'",
            ),
            (
                json!({"matchConditions": [{"name": "m", "expression": "request.none"}]}),
                "undefined field 'none'",
            ),
            (
                json!({"validations": [{"expression": "true", "message": "a\nb"}]}),
                "must not contain line breaks",
            ),
        ] {
            let errors = policy(&change);
            assert!(
                errors.len() == 1 && errors[0].contains(expected),
                "{change}: {errors:?}"
            );
        }
    }

    #[test]
    fn bindings_name_a_policy_and_what_a_failure_means() {
        let errors = |spec: Value| binding(&json!({"spec": spec}), true).len();
        assert_eq!(
            errors(json!({"policyName": "p", "validationActions": ["Deny"]})),
            0
        );
        assert_eq!(
            errors(json!({"policyName": "p", "validationActions": ["Deny", "Warn"]})),
            1
        );
        assert_eq!(errors(json!({"policyName": "p", "validationActions": []})), 1);
        assert_eq!(
            errors(json!({"policyName": "p", "validationActions": ["Deny"], "paramRef": {}})),
            1
        );
    }
}
