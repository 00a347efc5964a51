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
    assert!(evaluation.annotations[0].1.contains("\"expressionIndex\":0"));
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
