//! Admission policies in CEL.

use crate::cluster::{ADMISSION, Client, Cluster, MAPS, eventually, until as until_true};
use crate::custom::{self, TOYS, converted_toys, define, schemaless_toys, toys_in_two_versions};
use crate::webhook_server::WebhookServer;
use anyhow::ensure;
use bytes::Bytes;
use http::Method;
use serde_json::{Value, json};

const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";

pub fn deployment(name: &str, replicas: u32) -> Value {
    json!({"metadata": {"name": name}, "spec": {"replicas": replicas, "selector": {"matchLabels": {"a": "b"}},
        "template": {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}}}})
}

fn constraints() -> Value {
    json!({"resourceRules": [{"operations": ["CREATE", "UPDATE"], "apiGroups": ["apps"], "apiVersions": ["v1"],
        "resources": ["deployments"]}]})
}

/// Creates deployments until `done` accepts the response.
async fn until(client: &Client, replicas: u32, done: impl Fn(u16, &Value) -> bool) -> (u16, Value) {
    let object = |name: &str| deployment(name, replicas);
    client.post_until(DEPLOYMENTS, object, done).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_policy_limits_replicas_by_its_parameter() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    let limits = json!({"metadata": {"name": "limits"}, "data": {"max": "3"}});
    client
        .create("/api/v1/namespaces/default/configmaps", limits)
        .await;
    let policy = json!({"metadata": {"name": "replicas"}, "spec": {"matchConstraints": constraints(),
        "paramKind": {"apiVersion": "v1", "kind": "ConfigMap"},
        "variables": [{"name": "max", "expression": "int(params.data.max)"}],
        "validations": [{"expression": "object.spec.replicas <= variables.max",
            "messageExpression": "'at most ' + string(variables.max) + ' replicas'"}]}});
    client
        .create(&format!("{ADMISSION}/validatingadmissionpolicies"), policy)
        .await;
    let binding = json!({"metadata": {"name": "here"}, "spec": {"policyName": "replicas", "validationActions": ["Deny"],
        "paramRef": {"name": "limits", "parameterNotFoundAction": "Deny"}}});
    client
        .create(&format!("{ADMISSION}/validatingadmissionpolicybindings"), binding)
        .await;
    let (code, rejected) = until(&client, 5, |code, _| code != 201).await;
    assert_eq!((code, rejected["reason"].as_str()), (422, Some("Invalid")));
    let message = rejected["message"].as_str().expect("a message");
    let end = "ValidatingAdmissionPolicy 'replicas' with binding 'here' denied request: at most 3 replicas";
    assert!(message.ends_with(end), "{message}");
    client.create(DEPLOYMENTS, deployment("small", 3)).await;
    // Updates and patches are validated like creations.
    let more = json!({"spec": {"replicas": 4}});
    let path = format!("{DEPLOYMENTS}/small");
    let (code, _) = client.merge(&path, &more).await;
    assert_eq!(code, 422);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_policy_adds_what_is_missing() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    let expression = "Object{spec: Object.spec{template: Object.spec.template{spec: \
                      Object.spec.template.spec{containers: [Object.spec.template.spec.containers{name: 'c', \
                      imagePullPolicy: 'Always'}]}}}}";
    let policy = json!({"metadata": {"name": "pull"}, "spec": {"matchConstraints": constraints(),
        "reinvocationPolicy": "Never", "matchConditions": [{"name": "new", "expression": "oldObject == null"}],
        "mutations": [{"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": expression}},
            {"patchType": "JSONPatch", "jsonPatch": {"expression":
                "[JSONPatch{op: 'add', path: '/metadata/labels', value: {'by': 'policy'}}]"}}]}});
    client
        .create(&format!("{ADMISSION}/mutatingadmissionpolicies"), policy)
        .await;
    let binding = json!({"metadata": {"name": "pull"}, "spec": {"policyName": "pull"}});
    client
        .create(&format!("{ADMISSION}/mutatingadmissionpolicybindings"), binding)
        .await;
    let (_, made) = until(&client, 1, |_, response| {
        response["metadata"]["labels"]["by"] == "policy"
    })
    .await;
    let container = &made["spec"]["template"]["spec"]["containers"][0];
    assert_eq!(
        (container["image"].as_str(), container["imagePullPolicy"].as_str()),
        (Some("i"), Some("Always"))
    );
}

/// The policy applies whatever version the client uses.
/// Its parameter's version also differs from the stored one.
#[tokio::test(flavor = "multi_thread")]
async fn a_policy_sees_and_changes_the_version_that_its_rules_name() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    let webhook = WebhookServer::start(&cluster, converted_toys).await;
    define(&client, toys_in_two_versions(&webhook)).await;
    let toys = "/apis/example.com/v1beta1/namespaces/default/toys";
    let toy = |name: &str, length: u32| json!({"apiVersion": "example.com/v1beta1", "kind": "Toy", "metadata": {"name": name}, "spec": {"length": length}});
    client.create(toys, toy("largest", 8)).await;

    let constraints = json!({"resourceRules": [{"operations": ["CREATE"], "apiGroups": ["example.com"],
        "apiVersions": ["v1"], "resources": ["toys"]}]});
    let double = "[JSONPatch{op: 'replace', path: '/spec/size', value: object.spec.size * 2}]";
    for (kind, spec, binding) in [
        (
            "mutatingadmissionpolic",
            json!({"matchConstraints": constraints, "reinvocationPolicy": "Never",
                "mutations": [{"patchType": "JSONPatch", "jsonPatch": {"expression": double}}]}),
            json!({"policyName": "size"}),
        ),
        (
            "validatingadmissionpolic",
            json!({"matchConstraints": constraints, "paramKind": {"apiVersion": "example.com/v1beta1", "kind": "Toy"},
                "validations": [{"expression": "object.spec.size <= params.spec.length", "message": "too large"}]}),
            json!({"policyName": "size", "validationActions": ["Deny"],
                "paramRef": {"name": "largest", "namespace": "default", "parameterNotFoundAction": "Deny"}}),
        ),
    ] {
        let policy = json!({"metadata": {"name": "size"}, "spec": spec});
        client.create(&format!("{ADMISSION}/{kind}ies"), policy).await;
        let binding = json!({"metadata": {"name": "size"}, "spec": binding});
        client
            .create(&format!("{ADMISSION}/{kind}ybindings"), binding)
            .await;
    }
    let dry_run = format!("{toys}?dryRun=All");
    until_true("the length is doubled", async || {
        client.post(&dry_run, toy("a", 3)).await.1["spec"]["length"] == 6
    })
    .await;
    until_true("what is too large is refused", async || {
        let (code, rejected) = client.post(&dry_run, toy("a", 5)).await;
        code == 422
            && rejected["message"]
                .as_str()
                .is_some_and(|text| text.ends_with("too large"))
    })
    .await;
    client.create(toys, toy("a", 4)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_wrong_with_a_policy_is_said_when_it_is_written() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    let policy = json!({"metadata": {"name": "wrong"}, "spec": {"matchConstraints": constraints(),
        "validations": [{"expression": "object.spec.replicas <= max"}]}});
    let (code, rejected) = client
        .post(&format!("{ADMISSION}/validatingadmissionpolicies"), policy)
        .await;
    assert_eq!(code, 422);
    let message = rejected["message"].as_str().expect("a message");
    assert!(
        message.contains("undeclared reference to 'max' (in container '')"),
        "{message}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_tells_what_does_not_fit_a_kind() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    let policy = json!({"metadata": {"name": "typo"}, "spec": {"matchConstraints": constraints(),
        "validations": [{"expression": "object.spec.replica <= 3"}]}});
    let path = format!("{ADMISSION}/validatingadmissionpolicies");
    client.create(&path, policy).await;
    let status = eventually(async || {
        let (_, policy) = client.get(&format!("{path}/typo")).await;
        ensure!(
            policy["status"]["observedGeneration"] == 1,
            "never checked: {policy}"
        );
        Ok(policy["status"].clone())
    })
    .await;
    let warning = &status["typeChecking"]["expressionWarnings"][0];
    assert_eq!(warning["fieldRef"], "spec.validations[0].expression");
    assert!(
        warning["warning"]
            .as_str()
            .expect("a text")
            .contains("undefined field 'replica'")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn warnings_come_with_rejections_and_with_deprecated_apis() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    for (name, action) in [("advice", "Warn"), ("law", "Deny")] {
        let validation = json!({"expression": "object.spec.replicas <= 3", "message": name});
        let policy = json!({"metadata": {"name": name}, "spec": {"matchConstraints": constraints(), "validations": [validation]}});
        let path = format!("{ADMISSION}/validatingadmissionpolicies");
        client.create(&path, policy).await;
        let binding =
            json!({"metadata": {"name": name}, "spec": {"policyName": name, "validationActions": [action]}});
        client
            .create(&format!("{ADMISSION}/validatingadmissionpolicybindings"), binding)
            .await;
    }
    let (code, _) = until(&client, 4, |code, _| code != 201).await;
    assert_eq!(code, 422);
    let headers = [("content-type", "application/json")];
    let body = deployment("warned", 4).to_string().into();
    let (status, headers, _) = client.send(Method::POST, DEPLOYMENTS, &headers, body).await;
    assert_eq!(status.as_u16(), 422);
    let warning = headers["warning"].to_str().expect("a text");
    assert!(warning.ends_with("binding 'advice': advice\""), "{warning}");

    let path = "/api/v1/namespaces/default/endpoints";
    for path in [path.to_owned(), format!("{path}?watch=true")] {
        let response = client.open(Method::GET, &path, &[], Bytes::new()).await;
        let warning = response.headers()["warning"].to_str().expect("a text");
        assert!(warning.contains("v1 Endpoints is deprecated"), "{warning}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn policies_see_a_whole_float_of_a_request_as_a_double() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    define(&client, schemaless_toys()).await;
    let constraints = json!({"resourceRules": [{"operations": ["CREATE"], "apiGroups": ["example.com"],
        "apiVersions": ["v1"], "resources": ["toys"]}]});
    let is_double = "type(object.spec.size) == double";
    let named = |spec: Value| json!({"metadata": {"name": "p"}, "spec": spec});
    let integer = |name: &str| custom::toy(name, json!({"size": 1}));
    let float = |name: &str| custom::toy(&format!("float-{name}"), json!({"size": 1.0}));

    let policy = json!({"matchConstraints": constraints, "validations": [{"expression": is_double}]});
    let binding = json!({"policyName": "p", "validationActions": ["Deny"]});
    for (plural, spec) in [("policies", policy), ("policybindings", binding)] {
        let path = format!("{ADMISSION}/validatingadmission{plural}");
        client.create(&path, named(spec)).await;
    }
    client.post_until(TOYS, integer, |code, _| code == 422).await;
    let created = client.create(TOYS, float("valid")).await;
    assert_eq!(created["spec"], json!({"size": 1}));

    let label = "Object{metadata: Object.metadata{labels: {'type': 'double'}}}";
    let policy = json!({"matchConstraints": constraints, "reinvocationPolicy": "Never",
        "matchConditions": [{"name": "double", "expression": is_double}],
        "mutations": [{"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": label}}]});
    for (plural, spec) in [
        ("policies", policy),
        ("policybindings", json!({"policyName": "p"})),
    ] {
        let path = format!("{ADMISSION}/mutatingadmission{plural}");
        client.create(&path, named(spec)).await;
    }
    let is_labelled = |_: u16, toy: &Value| toy["metadata"]["labels"]["type"] == "double";
    let created = client.post_until(TOYS, float, is_labelled).await.1;
    assert_eq!(created["spec"], json!({"size": 1}));
}

/// Creates a policy that checks `expression` for all writes of `resource`, and binds it with `action`.
async fn check_writes(client: &Client, resource: &str, expression: &str, action: &str) {
    let rule =
        json!({"operations": ["*"], "apiGroups": ["*"], "apiVersions": ["*"], "resources": [resource]});
    let policy = json!({"metadata": {"name": "check"}, "spec": {"matchConstraints": {"resourceRules": [rule]},
        "validations": [{"expression": expression}]}});
    client
        .create(&format!("{ADMISSION}/validatingadmissionpolicies"), policy)
        .await;
    let binding = json!({"metadata": {"name": "check"}, "spec": {"policyName": "check", "validationActions": [action]}});
    client
        .create(&format!("{ADMISSION}/validatingadmissionpolicybindings"), binding)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_that_changes_nothing_still_gets_its_warnings() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    client.create_named(MAPS, "a").await;
    // A write starts from the cached object only if the cache has it.
    assert_eq!(client.get(MAPS).await.0, 200);
    check_writes(&client, "configmaps", "false", "Warn").await;
    let path = format!("{MAPS}/a");
    until_true("an empty patch is warned", async || {
        let headers = [("content-type", "application/merge-patch+json")];
        let (_, headers, _) = client
            .send(Method::PATCH, &path, &headers, Bytes::from("{}"))
            .await;
        headers.contains_key("warning")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_policy_guards_webhook_configurations_but_not_itself() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    check_writes(
        &client,
        "*",
        "request.resource.group != 'admissionregistration.k8s.io'",
        "Deny",
    )
    .await;
    let path = format!("{ADMISSION}/validatingwebhookconfigurations");
    let named = |name: &str| json!({"metadata": {"name": name}});
    client.post_until(&path, named, |code, _| code == 422).await;
    let binding = format!("{ADMISSION}/validatingadmissionpolicybindings/check");
    assert_eq!(client.delete(&binding).await.0, 200);
}
