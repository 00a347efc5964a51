use super::*;
use crate::admission::{Operation, User};
use crate::registry::test_resource;
use apiserver_objects_core::resource::Resource;
use apiserver_objects_core::tree;
use std::collections::BTreeMap;
use std::sync::Arc;

fn hook(change: &Value) -> Webhook {
    let mut hook = json!({"name": "a.example.com", "clientConfig": {"url": "https://h/"}, "sideEffects": "None",
        "admissionReviewVersions": ["v1"], "failurePolicy": "Fail", "matchPolicy": "Equivalent",
        "rules": [{"operations": ["CREATE"], "apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"]}]});
    for (field, value) in change.as_object().expect("fields") {
        hook[field] = value.clone();
    }
    let mut all = Webhook::read_all(&json!({"metadata": {"name": "c"}, "webhooks": [hook]}));
    all.remove(0)
}

/// Calls `work` with the review of a create request for `resource`.
pub(crate) fn with<T>(
    resource: &Resource,
    object: &Value,
    namespace: Option<&Value>,
    work: impl FnOnce(&Review<'_>) -> T,
) -> T {
    let groups = vec!["dev".to_owned()];
    let extra = BTreeMap::from([("team".to_owned(), vec!["x".to_owned()])]);
    work(&Review {
        operation: Operation::Create,
        resource,
        kind: &resource.gvk(),
        subresource: "",
        namespace: tree::namespace(object),
        name: tree::name(object),
        user: User {
            name: "jane",
            uid: "u1",
            groups: &groups,
            extra: &extra,
        },
        object: Some(object),
        old: None,
        options: &json!({"kind": "CreateOptions", "apiVersion": "meta.k8s.io/v1"}),
        dry_run: false,
        namespace_object: namespace,
    })
}

fn selects(hook: &Webhook, plural: &str, object: &Value) -> bool {
    let namespace = json!({"metadata": {"name": "shop", "labels": {"env": "prod"}}});
    with(&test_resource(plural), object, Some(&namespace), |review| {
        hook.selects(review, &Vec::new).expect("a namespace").is_some()
    })
}

#[test]
fn rules_and_selectors_decide_together() {
    let object = json!({"metadata": {"name": "web", "namespace": "shop", "labels": {"app": "web"}}});
    let labels = |key: &str, value: &str| json!({"matchLabels": {key: value}});
    let rules = |resources: Value, scope: &str| {
        json!({"rules": [{"operations": ["*"], "apiGroups": ["*"],
        "apiVersions": ["*"], "resources": resources, "scope": scope}]})
    };
    for (change, plural, expected) in [
        (json!({}), "deployments", true),
        (json!({}), "replicasets", false),
        (
            json!({"objectSelector": labels("app", "web")}),
            "deployments",
            true,
        ),
        (
            json!({"objectSelector": labels("app", "db")}),
            "deployments",
            false,
        ),
        (
            json!({"namespaceSelector": labels("env", "prod")}),
            "deployments",
            true,
        ),
        (
            json!({"namespaceSelector": labels("env", "test")}),
            "deployments",
            false,
        ),
        (rules(json!(["*/*"]), "*"), "pods", true),
        (rules(json!(["*/status"]), "*"), "pods", false),
        (rules(json!(["*"]), "Cluster"), "pods", false),
        (rules(json!(["*"]), "Namespaced"), "pods", true),
        (rules(json!(["*"]), "*"), "validatingwebhookconfigurations", false),
    ] {
        assert_eq!(
            selects(&hook(&change), plural, &object),
            expected,
            "{change} {plural}"
        );
    }
}

#[test]
fn a_request_by_another_version_is_caught_too() {
    let hook = hook(
        &json!({"rules": [{"operations": ["CREATE"], "apiGroups": ["events.k8s.io"],
        "apiVersions": ["v1"], "resources": ["events"]}]}),
    );
    let new = crate::Registry::built_in();
    let new = Arc::clone(new.lookup("events.k8s.io", "v1", "events").expect("events"));
    let object = json!({"metadata": {"name": "e"}});
    let matched = with(&test_resource("events"), &object, None, |review| {
        hook.selects(review, &|| vec![Arc::clone(&new)])
    });
    let matched = matched.expect("no namespace needed").expect("matched");
    assert_eq!(
        (matched.resource.group.as_str(), matched.kind.kind.as_str()),
        ("events.k8s.io", "Event")
    );
}

#[test]
fn the_review_tells_everything_about_the_request() {
    let hook = hook(&json!({}));
    let object = json!({"metadata": {"name": "web", "namespace": "shop"}});
    let sent = with(&test_resource("deployments"), &object, None, |review| {
        hook.build_review(review, &review.own(), "id1").expect("a review")
    });
    let kind = json!({"group": "apps", "version": "v1", "kind": "Deployment"});
    let resource = json!({"group": "apps", "version": "v1", "resource": "deployments"});
    assert_eq!(
        sent,
        json!({"kind": "AdmissionReview", "apiVersion": "admission.k8s.io/v1", "request": {
            "uid": "id1", "kind": kind, "requestKind": kind, "resource": resource, "requestResource": resource,
            "name": "web", "namespace": "shop", "operation": "CREATE", "dryRun": false,
            "options": {"kind": "CreateOptions", "apiVersion": "meta.k8s.io/v1"},
            "userInfo": {"username": "jane", "uid": "u1", "groups": ["dev"], "extra": {"team": ["x"]}},
            "object": object, "oldObject": null}})
    );
}

#[test]
fn responses_are_held_to_the_protocol() {
    let hook = hook(&json!({}));
    let body = |response: Value| json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response});
    let failed = |body: &Value, mutating: bool| match hook.verdict(body, "id1", mutating) {
        Err(Failure::Call(why)) => why,
        other => panic!("{other:?}"),
    };
    assert!(failed(&json!({}), true).ends_with("webhook response was absent"));
    assert!(
        failed(&body(json!({"uid": "x", "allowed": true})), true)
            .ends_with("expected response.uid=\"id1\", got \"x\"")
    );
    let patched = body(
        json!({"uid": "id1", "allowed": true, "patchType": "JSONPatch", "patch": "W3sib3AiOiJhZGQifV0="}),
    );
    assert!(failed(&patched, false).ends_with("may not return response.patch"));
    let verdict = hook.verdict(&patched, "id1", true).expect("a verdict");
    assert_eq!(verdict.patch.as_deref(), Some(br#"[{"op":"add"}]"#.as_slice()));

    let denied = body(
        json!({"uid": "id1", "allowed": false, "warnings": ["w"], "auditAnnotations": {"k": "v"},
        "status": {"code": 403, "reason": "Forbidden", "message": "no"}}),
    );
    let verdict = hook.verdict(&denied, "id1", true).expect("a verdict");
    let error = verdict.rejection.expect("a rejection");
    assert_eq!((error.code, error.reason), (403, Reason::Forbidden));
    assert_eq!(
        error.message,
        "admission webhook \"a.example.com\" denied the request: no"
    );
    assert_eq!(
        verdict.annotations,
        [("a.example.com/k".to_owned(), "v".to_owned())]
    );
    // A denial with a code below 400 becomes a 400. A missing message is reported as such.
    let silent = body(json!({"uid": "id1", "allowed": false, "status": {"code": 200}}));
    let error = hook
        .verdict(&silent, "id1", true)
        .expect("a verdict")
        .rejection
        .expect("a rejection");
    assert_eq!(error.code, 400);
    assert!(error.message.ends_with("denied the request without explanation"));
}

#[test]
fn a_patch_that_is_no_list_of_operations_is_a_failed_call() {
    let decoded = |patch: &str| decode_patch(&base64::engine::general_purpose::STANDARD.encode(patch));
    for empty in ["[ ]", "null"] {
        assert_eq!(decoded(empty), Ok(None));
    }
    for wrong in ["{}", "[1]", "[{"] {
        std::assert_matches!(decoded(wrong), Err(Failure::Call(_)), "{wrong}");
    }
}

#[test]
fn the_options_of_a_connection_match_no_object_selector() {
    let rule = json!({"operations": ["*"], "apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*/*"]});
    let selector = json!({"matchExpressions": [{"key": "skip", "operator": "DoesNotExist"}]});
    let hook = hook(&json!({"rules": [rule], "objectSelector": selector}));
    with(&test_resource("pods"), &json!({}), None, |review| {
        for (operation, matches) in [(Operation::Create, true), (Operation::Connect, false)] {
            let matched = hook.selects(&Review { operation, ..*review }, &Vec::new);
            assert_eq!(matched.expect("no namespace needed").is_some(), matches);
        }
    });
}
