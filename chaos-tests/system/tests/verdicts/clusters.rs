//! Clusters whose components are all healthy, and which still break a promise.

use crate::case::{Application, Case, SERVE};
use serde_json::{Value, json};

fn admission(kind: &str, spec: Value) -> Value {
    json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": kind, "metadata": {"name": "rule"}, "spec": spec})
}

fn matching(resource: &str, operation: &str) -> Value {
    json!({"resourceRules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": [operation], "resources": [resource]}]})
}

#[test]
fn a_policy_whose_parameters_go_with_a_pod_lets_no_pod_start() {
    let case = Case::new("policy", &[]);
    case.deploy(&Application::new(1, SERVE));
    let parameters = |owners: Value| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "parameters", "ownerReferences": owners}});
    let uid = case
        .0
        .kubectl(&["get", "pod", "app-0", "-o", "jsonpath={.metadata.uid}"]);
    case.apply(&[
        parameters(json!([{"apiVersion": "v1", "kind": "Pod", "name": "app-0", "uid": uid}])),
        admission(
            "ValidatingAdmissionPolicy",
            json!({"paramKind": {"apiVersion": "v1", "kind": "ConfigMap"},
            "matchConstraints": matching("pods", "CREATE"), "validations": [{"expression": "true"}]}),
        ),
        admission(
            "ValidatingAdmissionPolicyBinding",
            json!({"policyName": "rule", "validationActions": ["Deny"],
            "paramRef": {"name": "parameters", "namespace": "default", "parameterNotFoundAction": "Deny"}}),
        ),
    ]);
    let fault = "fault: restart, target: 'pod:app=app', for: 10s";
    case.fails(
        fault,
        &["--max-recovery", "20s"],
        "the cluster recovers",
        &["0 of 1 nodes run the new pod", "after fault 1, restart"],
    );
    case.apply(&[parameters(json!([]))]);
    case.deploy(&Application::new(1, SERVE));
    case.passes(["restart,kill", "pod:app=app"], &[]);
}

#[test]
fn a_policy_that_drops_data_loses_acknowledged_writes() {
    let case = Case::new("drops", &[]);
    let policy = |patch: &str| {
        let is_writer =
            json!({"name": "writers", "expression": "object.metadata.name.startsWith('writer-')"});
        admission(
            "MutatingAdmissionPolicy",
            json!({"matchConstraints": matching("configmaps", "UPDATE"), "reinvocationPolicy": "Never",
            "matchConditions": [is_writer], "mutations": [{"patchType": "JSONPatch", "jsonPatch": {"expression": format!("[{patch}]")}}]}),
        )
    };
    let binding = admission("MutatingAdmissionPolicyBinding", json!({"policyName": "rule"}));
    case.apply(&[
        policy("JSONPatch{op: 'replace', path: '/data', value: {'checked': 'yes'}}"),
        binding,
    ]);
    case.fails(
        "fault: pause, target: node, for: 2s",
        &[],
        "no acknowledged write is lost",
        &["of ConfigMap writer-0-0", "is lost"],
    );
    case.apply(&[policy(
        "JSONPatch{op: 'add', path: '/data/checked', value: 'yes'}",
    )]);
    case.passes(["kill,restart,pause,cut", "leader"], &[]);
}
