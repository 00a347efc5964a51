use super::mutating::{MutatingPolicy, mutate};
use super::validating::{Evaluation, ValidatingPolicy, evaluate};
use super::*;
use crate::admission::Reinvocation;
use crate::admission::webhook::tests::with as reviewed;
use crate::registry::test_resource;
use jsontree::json;
use kubecel::{Check, Decision};

/// A fake cluster with one ConfigMap, whose authorizer allows only the verb `use` on `privileges`.
struct World;

impl Params for World {
    fn find(
        &self,
        kind: &GroupVersionKind,
        reference: &ParamRef,
        _: &str,
    ) -> Result<Vec<Arc<Value>>, ParamsError> {
        let known = kind.kind == "ConfigMap" && reference.name == "limits";
        let object = json!({"metadata": {"name": "limits", "uid": "p"}, "data": {"max": "3"}});
        Ok(known.then(|| Arc::new(object)).into_iter().collect())
    }
}

impl Authorizer for World {
    fn authorize(&self, check: &Check<'_>) -> Decision {
        Decision {
            allowed: check.verb == "use" && check.resource == "privileges",
            ..Decision::default()
        }
    }
}

fn with<T>(object: &Value, work: impl FnOnce(&Review<'_>, &PolicyContext<'_>) -> T) -> T {
    let resource = test_resource("deployments");
    let namespace = json!({"metadata": {"name": "shop", "labels": {"env": "prod"}}});
    let context = PolicyContext {
        equivalents: &Vec::new,
        params: &World,
        authorizer: &World,
        convert: &|object, _| Ok(object.clone()),
    };
    reviewed(&resource, object, Some(&namespace), |review| {
        work(review, &context)
    })
}

fn constraints() -> Value {
    json!({"resourceRules": [{"operations": ["CREATE"], "apiGroups": ["apps"], "apiVersions": ["v1"],
        "resources": ["deployments"]}]})
}

fn binding(actions: &[&str]) -> Arc<Value> {
    Arc::new(
        json!({"metadata": {"name": "b"}, "spec": {"policyName": "p", "validationActions": actions,
        "paramRef": {"name": "limits", "parameterNotFoundAction": "Deny"}}}),
    )
}

fn evaluated(spec: &Value, actions: &[&str]) -> Evaluation {
    let mut policy = json!({"metadata": {"name": "p"}, "spec": spec});
    policy["spec"]["matchConstraints"] = constraints();
    let policies = [ValidatingPolicy::read(&policy, &[binding(actions)])];
    let object = json!({"metadata": {"name": "web", "namespace": "shop"}, "spec": {"replicas": 5}});
    with(&object, |review, context| evaluate(&policies, review, context))
}

#[test]
fn a_policy_checks_with_parameters_variables_and_the_authorizer() {
    let config_map = json!({"apiVersion": "v1", "kind": "ConfigMap"});
    let spec = json!({"paramKind": config_map,
        "variables": [{"name": "max", "expression": "int(params.data.max)"},
            {"name": "fits", "expression": "object.spec.replicas <= variables.max"}],
        "validations": [{"expression": "variables.fits || !authorizer.group('').resource('privileges').check('use').allowed()",
            "messageExpression": "'at most ' + string(variables.max) + ' in ' + namespaceObject.metadata.labels.env"}],
        "auditAnnotations": [{"key": "replicas", "valueExpression": "string(object.spec.replicas)"}]});
    let evaluation = evaluated(&spec, &["Deny", "Audit"]);
    let rejection = evaluation.rejection.expect("rejected");
    assert_eq!(
        (rejection.code, rejection.reason),
        (422, apiserver_objects_core::Reason::Invalid)
    );
    assert_eq!(
        rejection.message,
        "deployments.apps \"web\" is forbidden: ValidatingAdmissionPolicy 'p' with binding 'b' denied request: at most 3 in prod"
    );
    assert_eq!(
        evaluation.annotations[1],
        ("p/replicas".to_owned(), "5".to_owned())
    );
    assert_eq!(
        evaluation.annotations[0].1,
        r#"[{"message":"at most 3 in prod","policy":"p","binding":"b","expressionIndex":0,"validationActions":["Deny","Audit"]}]"#
    );
}

#[test]
fn bindings_say_what_a_failure_means() {
    let spec = json!({"validations": [{"expression": "object.spec.replicas < 5", "message": "too many"}]});
    let evaluation = evaluated(&spec, &["Warn"]);
    assert!(evaluation.rejection.is_none());
    assert_eq!(
        evaluation.warnings,
        ["Validation failed for ValidatingAdmissionPolicy 'p' with binding 'b': too many"]
    );
}

#[test]
fn an_expression_without_a_value_fails_the_request_unless_failures_are_ignored() {
    let mut spec = json!({"validations": [{"expression": "object.spec.missing == 1"}]});
    let rejection = evaluated(&spec, &["Deny"]).rejection.expect("rejected");
    assert!(
        rejection
            .message
            .ends_with("resulted in error: no such key: missing"),
        "{rejection}"
    );
    spec["failurePolicy"] = json!("Ignore");
    assert!(evaluated(&spec, &["Deny"]).rejection.is_none());
}

#[test]
fn conditions_keep_a_policy_out() {
    let spec = json!({"validations": [{"expression": "false"}],
        "matchConditions": [{"name": "others", "expression": "request.userInfo.username != 'jane'"}]});
    assert!(evaluated(&spec, &["Deny"]).rejection.is_none());
}

#[test]
fn mutations_merge_and_patch_in_order() {
    let apply = "Object{metadata: Object.metadata{labels: {'team': object.metadata.name}}}";
    let add = "[JSONPatch{op: 'add', path: '/metadata/labels/' + jsonpatch.escapeKey('a/b'), value: 'c'}]";
    let policy = json!({"metadata": {"name": "p"}, "spec": {"matchConstraints": constraints(), "mutations": [
        {"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": apply}},
        {"patchType": "JSONPatch", "jsonPatch": {"expression": add}}]}});
    let policies = [MutatingPolicy::read(&policy, &[binding(&[])])];
    let object = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web", "namespace": "shop"}});
    let mut new = object.clone();
    let schema = kubeschema::schema_for("apps", "v1", "Deployment");
    let mut order = Reinvocation::default();
    let changed = with(&object, |review, context| {
        mutate(&policies, review, context, schema, &mut new, &mut order)
    });
    assert!(changed.expect("allowed"));
    assert_eq!(new["metadata"]["labels"], json!({"team": "web", "a/b": "c"}));
}

/// An expression that sets one argument of a container would silently remove the others.
#[test]
fn a_configuration_may_not_replace_a_whole_atomic_list() {
    let apply = "Object{spec: Object.spec{template: Object.spec.template{spec: Object.spec.template.spec{
        containers: [Object.spec.template.spec.containers{name: 'c', args: ['a']}]}}}}";
    let policy = json!({"metadata": {"name": "p"}, "spec": {"matchConstraints": constraints(), "mutations": [
        {"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": apply}}]}});
    let policies = [MutatingPolicy::read(&policy, &[binding(&[])])];
    let object = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web", "namespace": "shop"}});
    let mut new = object.clone();
    let schema = kubeschema::schema_for("apps", "v1", "Deployment");
    let mut order = Reinvocation::default();
    let denied = with(&object, |review, context| {
        mutate(&policies, review, context, schema, &mut new, &mut order)
    });
    let message = denied.expect_err("rejected").message;
    let why = "may not mutate atomic arrays, maps or structs: .spec.template.spec.containers[0].args";
    assert!(message.ends_with(why), "{message}");
    assert_eq!(new, object);
}

#[test]
fn the_limit_of_an_expression_and_the_budget_of_a_policy_are_told_apart() {
    let checks = |count: usize| {
        let check = "authorizer.group('').resource('privileges').check('use').allowed()";
        vec![check; count].join(" && ")
    };
    let rejection = |spec: Value| evaluated(&spec, &["Deny"]).rejection.map(|error| error.message);
    let one = rejection(json!({"validations": [{"expression": checks(3)}]})).expect("rejected");
    assert!(one.ends_with("actual cost limit exceeded"), "{one}");
    let validations = vec![json!({"expression": checks(2)}); 16];
    let all = rejection(json!({"validations": validations})).expect("rejected");
    assert!(all.contains("running out of cost budget"), "{all}");
    let variables = json!([{"name": "a", "expression": checks(2)}, {"name": "b", "expression": checks(2)}]);
    let both = json!({"variables": variables, "validations": [{"expression": "variables.a && variables.b"}]});
    assert_eq!(rejection(both), None);
}

#[test]
fn a_failed_audit_annotation_hides_no_failed_validation() {
    let spec = json!({"validations": [{"expression": "false", "message": "never"}],
        "auditAnnotations": [{"key": "k", "valueExpression": "string(object.missing)"}]});
    let evaluation = evaluated(&spec, &["Warn"]);
    assert!(evaluation.warnings[0].ends_with("never"));
    let rejection = evaluation.rejection.expect("rejected");
    assert!(rejection.message.ends_with("no such key: missing"), "{rejection}");
}

#[test]
fn reviews_pass_all_policies() {
    let rule = json!({"operations": ["*"], "apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*"]});
    let policy = json!({"metadata": {"name": "p"},
        "spec": {"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": "false"}]}});
    let policies = [ValidatingPolicy::read(&policy, &[binding(&["Deny"])])];
    for (plural, passes) in [("tokenreviews", true), ("bindings", false)] {
        let resource = test_resource(plural);
        let evaluation = with(&json!({}), |review, context| {
            let review = Review {
                resource: &resource,
                ..*review
            };
            evaluate(&policies, &review, context)
        });
        assert_eq!(evaluation.rejection.is_none(), passes, "{plural}");
    }
}

/// Returns the `spec` of a policy with one JSON patch for each list of operations.
fn patching(patches: &[&str]) -> Value {
    let mutation = |operations: &&str| json!({"patchType": "JSONPatch", "jsonPatch": {"expression": format!("[{operations}]")}});
    json!({"matchConstraints": constraints(), "mutations": patches.iter().map(mutation).collect::<Vec<_>>()})
}

/// Applies policies to a Deployment with the label `a: "1"`, and returns its labels.
fn labels_after(specs: &[Value], order: &mut Reinvocation) -> Result<Value, ApiError> {
    let read = |spec: &Value| {
        MutatingPolicy::read(&json!({"metadata": {"name": "p"}, "spec": spec}), &[binding(&[])])
    };
    let policies: Vec<_> = specs.iter().map(read).collect();
    let object = json!({"apiVersion": "apps/v1", "kind": "Deployment",
        "metadata": {"name": "web", "namespace": "shop", "labels": {"a": "1"}}});
    let mut new = object.clone();
    let schema = kubeschema::schema_for("apps", "v1", "Deployment");
    with(&object, |review, context| {
        mutate(&policies, review, context, schema, &mut new, order)
    })?;
    Ok(new["metadata"]["labels"].clone())
}

const ADD_B: &str = "JSONPatch{op: 'add', path: '/metadata/labels/b', value: '2'}";

#[test]
fn a_failed_test_skips_its_patch_unless_its_path_has_no_parent() {
    let tested = |path: &str, value: &str| {
        let operations = format!("{ADD_B}, JSONPatch{{op: 'test', path: '{path}', value: '{value}'}}");
        labels_after(&[patching(&[operations.as_str()])], &mut Reinvocation::default())
    };
    assert_eq!(tested("/metadata/labels/a", "1"), Ok(json!({"a": "1", "b": "2"})));
    assert_eq!(tested("/metadata/labels/a", "x"), Ok(json!({"a": "1"})));
    assert_eq!(tested("/metadata/labels/c", "x"), Ok(json!({"a": "1"})));
    assert!(tested("/metadata/annotations/c", "x").is_err());
}

#[test]
fn an_ignored_failure_leaves_the_other_mutations_and_each_sees_the_defaults() {
    let fails = "JSONPatch{op: 'remove', path: '/metadata/labels/missing'}";
    let adds_spec = "JSONPatch{op: 'add', path: '/spec/paused', value: true}";
    let reads = "JSONPatch{op: 'add', path: '/metadata/labels/c', value: string(object.spec.replicas)}";
    let mut spec = patching(&[ADD_B, fails, adds_spec, reads]);
    spec["failurePolicy"] = json!("Ignore");
    let labels = labels_after(&[spec], &mut Reinvocation::default());
    assert_eq!(labels, Ok(json!({"a": "1", "b": "2", "c": "1"})));
}

#[test]
fn selectors_see_no_change_of_an_earlier_policy_and_the_last_one_is_reinvoked_too() {
    let mut first = patching(&[ADD_B]);
    first["reinvocationPolicy"] = json!("IfNeeded");
    let mut second = patching(&["JSONPatch{op: 'remove', path: '/metadata/labels/a'}"]);
    second["matchConstraints"]["objectSelector"] = json!({"matchLabels": {"b": "2"}});
    let mut order = Reinvocation::default();
    assert_eq!(
        labels_after(&[first, second], &mut order),
        Ok(json!({"a": "1", "b": "2"}))
    );
    assert!(order.is_pending());
}

#[test]
fn a_rule_that_names_an_object_applies_when_its_collection_is_deleted() {
    let rule = json!({"operations": ["DELETE"], "apiGroups": ["apps"], "apiVersions": ["v1"],
        "resources": ["deployments"], "resourceNames": ["web"]});
    let policy = json!({"metadata": {"name": "p"},
        "spec": {"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": "false"}]}});
    let policies = [ValidatingPolicy::read(&policy, &[binding(&["Deny"])])];
    for (name, is_rejected) in [("web", true), ("other", false)] {
        let object = json!({"metadata": {"name": name, "namespace": "shop"}});
        let evaluation = with(&object, |review, context| {
            let review = Review {
                operation: crate::admission::Operation::Delete,
                name: "",
                object: None,
                old: review.object,
                ..*review
            };
            evaluate(&policies, &review, context)
        });
        assert_eq!(evaluation.rejection.is_some(), is_rejected, "{name}");
    }
}
