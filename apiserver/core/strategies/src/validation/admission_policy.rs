//! Validates admission policies and bindings (`pkg/apis/admissionregistration/validation`).
//! Expressions are compiled, so that errors in a policy are reported when it is written.

use std::collections::BTreeSet;

use apiserver_objects_core::admission_env;
use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use jsontree::Value;
use kubecel::{Env, Type, escape};
use kubeview::admissionregistration_v1::{
    ApplyConfiguration, AuditAnnotation, ExpressionWarning, MatchCondition, MatchResources,
    MutatingAdmissionPolicy, MutatingAdmissionPolicySpec, Mutation, ParamKind, ParamRef,
    ValidatingAdmissionPolicy, ValidatingAdmissionPolicyBinding, ValidatingAdmissionPolicySpec, Validation,
    Variable,
};
use kubeview::{Field, List, View};

use super::{check, extension};

const MAX_CONDITIONS: usize = 64;
const MAX_ANNOTATIONS: usize = 20;
const MAX_ANNOTATION_BYTES: usize = 5 << 10;

pub(super) fn validating(object: &Value) -> ErrorList {
    let policy = ValidatingAdmissionPolicy::new(object);
    let spec = policy.spec();
    let path = FieldPath::new("spec");
    let (mut errors, env) = common(spec, &path);
    let annotations = spec.audit_annotations();
    if spec.validations().is_empty() && annotations.is_empty() {
        let why = "validations or auditAnnotations must contain at least one item";
        errors.push(FieldError::required(&path.child("validations"), why));
        errors.push(FieldError::required(&path.child("auditAnnotations"), why));
    }
    let message_env = env
        .clone()
        .without("authorizer")
        .without("authorizer.requestResource");
    for (item, path) in check::items(spec.validations(), &path.child("validations")) {
        errors.extend(validation(item, &env, &message_env, &path));
    }
    let path = path.child("auditAnnotations");
    if annotations.len() > MAX_ANNOTATIONS {
        let why = format!("must not have more than {MAX_ANNOTATIONS} auditAnnotations");
        errors.push(FieldError::invalid(&path, annotations.as_slice(), why));
    }
    let mut keys = BTreeSet::new();
    for (annotation, path) in check::items(annotations, &path) {
        let full = format!("{}/{}", policy.metadata().name(), annotation.key());
        if policy.metadata().name().is_empty() {
            errors.push(FieldError::invalid(
                &path.child("key"),
                annotation.key(),
                "requires metadata.name be non-empty",
            ));
        } else {
            errors.extend(check::qualified_name(&full, &path.child("key")));
        }
        errors.extend(check::unique(&mut keys, annotation.key(), &path.child("key")));
        let field = AuditAnnotation::VALUE_EXPRESSION;
        if annotation.value_expression().trim().len() > MAX_ANNOTATION_BYTES {
            let why = format!("must not exceed {MAX_ANNOTATION_BYTES} bytes in length");
            errors.push(FieldError::required(&path.child(field), why));
        } else {
            errors.extend(expression(
                annotation,
                field,
                &env,
                &[Type::String, Type::Null],
                &path,
            ));
        }
    }
    errors
}

pub(super) fn mutating(object: &Value) -> ErrorList {
    let spec = MutatingAdmissionPolicy::new(object).spec();
    let path = FieldPath::new("spec");
    let (mut errors, env) = common(spec.cast(), &path);
    errors.extend(no_deletions(
        spec.match_constraints(),
        &path.child("matchConstraints"),
    ));
    let env = env.mutations();
    if spec.mutations().is_empty() {
        let why = "mutations must contain at least one item";
        errors.push(FieldError::required(&path.child("mutations"), why));
    }
    for (item, path) in check::items(spec.mutations(), &path.child("mutations")) {
        errors.extend(mutation(item, &env, &path));
    }
    let field = MutatingAdmissionPolicySpec::REINVOCATION_POLICY;
    errors.extend(check::one_of(spec, field, &path, &["IfNeeded", "Never"]));
    errors
}

/// Checks the operations that a mutating policy or its binding matches.
fn no_deletions(resources: MatchResources<'_>, path: &FieldPath) -> ErrorList {
    let path = path.child("resourceRules.operations");
    let operations = resources
        .resource_rules()
        .iter()
        .flat_map(|rule| rule.operations());
    operations
        .filter_map(|operation| check::supported(operation, &path, &["*", "CONNECT", "CREATE", "UPDATE"]))
        .collect()
}

pub(super) fn status(object: &Value) -> ErrorList {
    let status = ValidatingAdmissionPolicy::new(object).status();
    let path = FieldPath::new("status.typeChecking.expressionWarnings");
    let mut errors = check::each(
        status.type_checking().expression_warnings(),
        &path,
        |warning, path| {
            let unnamed = warning
                .field_ref()
                .trim()
                .is_empty()
                .then(|| FieldError::required(&path.child("fieldRef"), ""));
            check::required(warning, ExpressionWarning::WARNING, path)
                .into_iter()
                .chain(unnamed)
        },
    );
    errors.extend(check::conditions(
        status.conditions(),
        &FieldPath::new("status.conditions"),
    ));
    errors
}

fn mutation(mutation: Mutation<'_>, env: &Env, path: &FieldPath) -> ErrorList {
    let kinds = ["ApplyConfiguration", "JSONPatch"];
    if let Some(error) = check::one_of(mutation, Mutation::PATCH_TYPE, path, &kinds) {
        return vec![error];
    }
    let kind = mutation.patch_type();
    let patch = Mutation::JSON_PATCH;
    let apply = Mutation::APPLY_CONFIGURATION;
    let (field, other, ty) = match kind {
        "JSONPatch" => (patch, apply, Type::list(Type::object("JSONPatch"))),
        _ => (apply, patch, Type::object("Object")),
    };
    let at = path.child(field);
    // A JSON patch and an apply configuration both have only an `expression`, so one type reads both.
    let mut errors: Vec<_> = (match mutation.get(field).map(ApplyConfiguration::new) {
        Some(patch) => expression(patch, ApplyConfiguration::EXPRESSION, env, &[ty], &at),
        None => Some(FieldError::required(
            &at,
            format!("must be specified when patchType is {kind}"),
        )),
    })
    .into_iter()
    .collect();
    if mutation.has(other) {
        let why = format!("must not be specified when patchType is {kind}");
        errors.push(FieldError::invalid(
            &path.child(other),
            format!("{{{other}}}"),
            why,
        ));
    }
    errors
}

/// Validates the fields that validating and mutating policies share.
/// Also returns the CEL environment with the policy's variables.
fn common(spec: ValidatingAdmissionPolicySpec<'_>, path: &FieldPath) -> (ErrorList, Env) {
    let field = ValidatingAdmissionPolicySpec::FAILURE_POLICY;
    let mut errors: Vec<_> = check::optional_one_of(spec, field, path, &["Fail", "Ignore"])
        .into_iter()
        .collect();
    if let Some(kind) = spec.param_kind().present() {
        errors.extend(param_kind(kind, &path.child("paramKind")));
    }
    let constraints = spec.match_constraints();
    let at = path.child("matchConstraints");
    errors.extend(match_resources(constraints, &at));
    if !constraints.is_set() {
        errors.push(FieldError::required(&at, ""));
    } else if constraints.resource_rules().is_empty() {
        errors.push(FieldError::required(&at.child("resourceRules"), ""));
    }
    let mut env = admission_env::env(spec.param_kind().is_set());
    errors.extend(conditions(spec.match_conditions(), &env, path));
    for (variable, path) in check::items(spec.variables(), &path.child("variables")) {
        let name = variable.name();
        if name.trim().is_empty() {
            errors.push(FieldError::required(&path.child("name"), "name is not specified"));
        } else if !is_identifier(name) {
            let why = "must be a valid CEL identifier";
            errors.push(FieldError::invalid(&path.child("name"), name, why));
        }
        errors.extend(expression(variable, Variable::EXPRESSION, &env, &[], &path));
        if variable.expression().trim().is_empty() {
            continue;
        }
        let compiled = env.compile(variable.expression());
        env.computed(
            name,
            compiled.map_or(Type::Dyn, |program| declared_type(program.ty())),
        );
    }
    (errors, env)
}

/// Returns the type with which upstream declares a variable. It only knows scalars, lists and maps.
fn declared_type(ty: &Type) -> Type {
    match ty {
        Type::List(of) => Type::list(declared_type(of)),
        Type::Map(of) => Type::map(declared_type(&of.0), declared_type(&of.1)),
        Type::Object(_) | Type::Opaque(_) | Type::Optional(_) | Type::Type => Type::Dyn,
        scalar => scalar.clone(),
    }
}

fn is_identifier(name: &str) -> bool {
    let plain = name
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    // `escape` turns a reserved CEL word into `__word__`, and such words aren't valid identifiers.
    plain && escape(name).is_some_and(|escaped| escaped != format!("__{name}__"))
}

/// Validates the `matchConditions` of a webhook or policy.
pub(super) fn conditions(conditions: List<'_, MatchCondition<'_>>, env: &Env, path: &FieldPath) -> ErrorList {
    let path = path.child("matchConditions");
    let mut errors: Vec<_> = check::at_most(conditions.len(), MAX_CONDITIONS, &path)
        .into_iter()
        .collect();
    let mut seen = BTreeSet::new();
    for (condition, path) in check::items(conditions, &path) {
        errors.extend(expression(
            condition,
            MatchCondition::EXPRESSION,
            env,
            &[Type::Bool],
            &path,
        ));
        let name = condition.name();
        let path = path.child("name");
        errors.extend(check::non_empty(name, &path, check::qualified_name));
        if !name.is_empty() {
            errors.extend(check::unique(&mut seen, name, &path));
        }
    }
    errors
}

/// Checks a required expression whose value must have one of `types` (any type if it is empty).
fn expression<'a, V: View<'a>>(
    holder: V,
    field: Field<V>,
    env: &Env,
    types: &[Type],
    path: &FieldPath,
) -> Option<FieldError> {
    let text: &str = holder.get_as(field);
    let path = path.child(field);
    if text.trim().is_empty() {
        return Some(FieldError::required(&path, format!("{field} is not specified")));
    }
    let why = match (env.compile_new(text), types) {
        (Err(error), _) => format!("compilation failed: {error}"),
        (Ok(program), _) if types.is_empty() || types.contains(program.ty()) => return None,
        (Ok(program), [only]) => format!("must evaluate to {only} but got {}", program.ty()),
        (Ok(program), _) => {
            let types = types.iter().map(Type::to_string).collect::<Vec<_>>().join(" ");
            format!("must evaluate to one of [{types}] but got {}", program.ty())
        }
    };
    Some(FieldError::invalid(&path, text, why))
}

fn validation(validation: Validation<'_>, env: &Env, message_env: &Env, path: &FieldPath) -> ErrorList {
    let mut errors: Vec<_> = expression(validation, Validation::EXPRESSION, env, &[Type::Bool], path)
        .into_iter()
        .collect();
    let field = Validation::MESSAGE_EXPRESSION;
    let text = validation.message_expression();
    if !text.is_empty() && text.trim().is_empty() {
        errors.push(FieldError::invalid(
            &path.child(field),
            text,
            "must be non-empty if specified",
        ));
    } else if !text.is_empty() {
        errors.extend(expression(validation, field, message_env, &[Type::String], path));
    }
    let message = validation.message();
    let at = path.child("message");
    if !message.is_empty() && message.trim().is_empty() {
        errors.push(FieldError::invalid(
            &at,
            message,
            "must be non-empty if specified",
        ));
    } else if message.trim().contains(['\n', '\r']) {
        errors.push(FieldError::invalid(&at, message, "must not contain line breaks"));
    }
    let reasons = ["Forbidden", "Invalid", "RequestEntityTooLarge"];
    errors.extend(check::optional_one_of(
        validation,
        Validation::REASON,
        path,
        &reasons,
    ));
    errors
}

fn param_kind(kind: ParamKind<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = check::non_empty(kind.api_version(), &path.child("apiVersion"), |text, path| {
        let (group, version) = text.split_once('/').unwrap_or(("", text));
        let mut errors = check::unless_empty(group, path, check::subdomain);
        errors.extend(check::dns1035_label(version, path));
        errors
    });
    errors.extend(check::non_empty(
        kind.kind(),
        &path.child("kind"),
        |kind, path| super::crd::kind_name(kind, path).into_iter().collect::<Vec<_>>(),
    ));
    errors
}

fn match_resources(resources: MatchResources<'_>, path: &FieldPath) -> ErrorList {
    let field = MatchResources::MATCH_POLICY;
    let mut errors: Vec<_> = check::optional_one_of(resources, field, path, &["Equivalent", "Exact"])
        .into_iter()
        .collect();
    errors.extend(check::selector(
        resources,
        MatchResources::NAMESPACE_SELECTOR,
        path,
    ));
    errors.extend(check::selector(resources, MatchResources::OBJECT_SELECTOR, path));
    let included = check::items(resources.resource_rules(), &path.child("resourceRules"));
    let excluded = check::items(
        resources.exclude_resource_rules(),
        &path.child("excludeResourceRules"),
    );
    for (rule, path) in included.chain(excluded) {
        errors.extend(extension::webhook_rule(rule.cast(), &path));
        let mut seen = BTreeSet::new();
        for (name, path) in check::items(rule.resource_names(), &path.child("resourceNames")) {
            errors.extend(check::path_segment(name, &path));
            errors.extend(check::unique(&mut seen, name, &path));
        }
    }
    errors
}

/// Validates a policy binding. If `validating` is true, `validationActions` is required.
pub(super) fn binding(object: &Value, validating: bool) -> ErrorList {
    let spec = ValidatingAdmissionPolicyBinding::new(object).spec();
    let path = FieldPath::new("spec");
    let mut errors = check::non_empty(spec.policy_name(), &path.child("policyName"), check::subdomain);
    if let Some(reference) = spec.param_ref().present() {
        errors.extend(param_ref(reference, &path.child("paramRef")));
    }
    errors.extend(match_resources(
        spec.match_resources(),
        &path.child("matchResources"),
    ));
    if validating {
        errors.extend(actions(
            spec.validation_actions(),
            &path.child("validationActions"),
        ));
    } else {
        errors.extend(no_deletions(
            spec.match_resources(),
            &path.child("matchResources"),
        ));
    }
    errors
}

fn param_ref(reference: ParamRef<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = check::unless_empty(reference.name(), &path.child("name"), check::path_segment);
    errors.extend(check::selector(reference, ParamRef::SELECTOR, path));
    if reference.name().is_empty() && !reference.selector().is_set() {
        errors.push(FieldError::required(
            path,
            "one of name or selector must be specified",
        ));
    } else if !reference.name().is_empty() && reference.selector().is_set() {
        let why = "name and selector are mutually exclusive";
        errors.extend(["name", "selector"].map(|field| FieldError::forbidden(&path.child(field), why)));
    }
    let field = ParamRef::PARAMETER_NOT_FOUND_ACTION;
    errors.extend(check::one_of(reference, field, path, &["Deny", "Allow"]));
    errors
}

fn actions(actions: List<'_, &str>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let mut seen = BTreeSet::new();
    for (action, path) in check::items(actions, path) {
        errors.extend(check::supported(action, &path, &["Audit", "Deny", "Warn"]));
        errors.extend(check::unique(&mut seen, action, &path));
    }
    if seen.contains("Deny") && seen.contains("Warn") {
        let why = "must not contain both Deny and Warn (repeating the same validation failure information in the API \
                   response and headers serves no purpose)";
        errors.push(FieldError::invalid(path, actions.as_slice(), why));
    }
    if actions.is_empty() {
        let why = "at least one validation action is required";
        errors.push(FieldError::required(path, why));
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;
    use jsontree::json;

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
            errors(json!({"policyName": "p", "validationActions": ["Deny"], "paramRef": {"name": "a"}})),
            1
        );
    }
}
