//! Plans for pods and claims, by their actions.

use super::plan::{for_claim, for_pod};
use controllers_runtime::action::{Action, Plan};
use controllers_runtime::testing::{merged, object, owned_by, pod, story};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::resource::v1::{ResourceClaim, ResourceClaimTemplate};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;

fn template() -> Arc<ResourceClaimTemplate> {
    object(
        json!({"metadata": {"name": "gpu", "namespace": "default"}, "spec": {
        "metadata": {"labels": {"team": "a"}, "annotations": {"note": "b"}},
        "spec": {"devices": {"requests": [{"name": "r", "exactly": {"deviceClassName": "gpu"}}]}}}}),
    )
}

fn claimant(name: &str, over: Value) -> Arc<Pod> {
    let claims = json!([{"name": "device", "resourceClaimTemplateName": "gpu"}]);
    let base = json!({"spec": {"nodeName": null, "resourceClaims": claims}, "status": {"phase": "Pending"}});
    pod(name, None, merged(base, over))
}

fn claim(over: Value) -> Arc<ResourceClaim> {
    object(merged(
        json!({"metadata": {"name": "web-device-x", "namespace": "default", "uid": "c", "resourceVersion": "5",
            "annotations": {"resource.kubernetes.io/pod-claim-name": "device"},
            "ownerReferences": [owned_by("v1", "Pod", "web")]}, "spec": {}}),
        over,
    ))
}

fn in_use(users: &[&str]) -> Value {
    let users: Vec<_> = users
        .iter()
        .map(|name| json!({"resource": "pods", "name": name, "uid": format!("uid-{name}")}))
        .collect();
    json!({"metadata": {"finalizers": ["resource.kubernetes.io/delete-protection"]},
        "status": {"allocation": {"devices": {}}, "reservedFor": users}})
}

fn plan(pod: &Pod, claims: &[Arc<ResourceClaim>]) -> Plan {
    for_pod(pod, claims, |name| (name == "gpu").then(template))
}

#[test]
fn a_pod_gets_a_claim_of_its_own_and_is_told_its_name() {
    let waiting = claimant("web", json!({}));
    let first = plan(&waiting, &[]);
    assert_eq!(story(&first), ["create ResourceClaim default/web-device-*"]);
    let Action::Create(body) = &first.actions[0] else {
        panic!("no creation")
    };
    assert_eq!(
        body.value["metadata"],
        json!({"generateName": "web-device-", "namespace": "default", "labels": {"team": "a"},
            "annotations": {"note": "b", "resource.kubernetes.io/pod-claim-name": "device"},
            "ownerReferences": [{"apiVersion": "v1", "kind": "Pod", "name": "web", "uid": "uid-web", "controller": true}]})
    );
    assert_eq!(
        body.value["spec"]["devices"]["requests"][0]["exactly"]["deviceClassName"],
        "gpu"
    );
    // The claim is there, but the pod doesn't know it: perhaps the controller died in between.
    let second = plan(&waiting, &[claim(json!({}))]);
    let [Action::Patch { patch, .. }] = &second.actions[..] else {
        panic!("{:?}", story(&second))
    };
    let names = json!([{"name": "device", "resourceClaimName": "web-device-x"}]);
    assert_eq!(patch["status"]["resourceClaimStatuses"], names);
    let told = claimant("web", json!({"status": {"resourceClaimStatuses": names}}));
    assert_eq!(story(&plan(&told, &[claim(json!({}))])), [""; 0]);
    // Somebody deleted it.
    assert_eq!(
        story(&plan(&told, &[])),
        ["create ResourceClaim default/web-device-*"]
    );
}

#[test]
fn a_claim_of_another_pod_is_never_taken() {
    let other = claim(json!({"metadata": {"ownerReferences": [owned_by("v1", "Pod", "other")]}}));
    assert_eq!(
        story(&plan(&claimant("web", json!({})), &[other])),
        ["create ResourceClaim default/web-device-*"]
    );
}

#[test]
fn pods_that_end_get_none_and_a_missing_template_is_told() {
    for over in [
        json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}}),
        json!({"status": {"phase": "Failed"}}),
    ] {
        assert_eq!(plan(&claimant("web", over), &[]), Plan::nothing());
    }
    let claims = json!([{"name": "device", "resourceClaimTemplateName": "no"}]);
    let lost = claimant("web", json!({"spec": {"resourceClaims": claims}}));
    let plan = plan(&lost, &[]);
    assert_eq!(
        story(&plan),
        [
            "event FailedResourceClaimCreation: PodResourceClaim device: resource claim template \"no\": \
             resourceclaimtemplate.resource.k8s.io \"no\" not found"
        ]
    );
    assert!(plan.requeue_after.is_some());
}

#[test]
fn long_names_are_shortened_alike() {
    let name = "p".repeat(60);
    let plan = plan(&claimant(&name, json!({})), &[]);
    let wanted = format!("{}-{}*", "p".repeat(50), "devic");
    assert_eq!(story(&plan), [format!("create ResourceClaim default/{wanted}")]);
}

#[test]
fn a_pod_bound_without_the_scheduler_reserves_a_claim_that_has_devices() {
    let claims = json!([{"name": "device", "resourceClaimName": "shared"}]);
    let bound = pod("b", None, json!({"spec": {"resourceClaims": claims}}));
    let shared = |over| {
        claim(merged(
            json!({"metadata": {"name": "shared", "ownerReferences": []}}),
            over,
        ))
    };
    assert_eq!(story(&plan(&bound, &[shared(json!({}))])), [""; 0]);
    let plan = plan(&bound, &[shared(in_use(&["a"]))]);
    let [Action::UpdateStatus(body)] = &plan.actions[..] else {
        panic!("{:?}", story(&plan))
    };
    assert_eq!(body.value["status"]["reservedFor"][1]["uid"], "uid-b");
}

fn released(claim: &ResourceClaim, gone: &[&str], owner: Option<&Pod>, is_settled: bool) -> Plan {
    let gone: BTreeSet<String> = gone.iter().map(|name| format!("uid-{name}")).collect();
    for_claim(claim, &gone, owner, is_settled)
}

#[test]
fn devices_go_with_the_last_pod() {
    let shared = claim(in_use(&["a", "b"]));
    assert_eq!(released(&shared, &[], None, true), Plan::nothing());
    let status = |plan: &Plan| match &plan.actions[..] {
        [Action::UpdateStatus(body)] => body.value["status"].clone(),
        _ => panic!("{:?}", story(plan)),
    };
    let one_left = status(&released(&shared, &["a"], None, true));
    assert_eq!(one_left["reservedFor"][0]["uid"], "uid-b");
    assert!(one_left["allocation"].is_object());
    let none_left = status(&released(&shared, &["a", "b"], None, true));
    assert_eq!(none_left, json!({"reservedFor": []}));
}

#[test]
fn an_unused_claim_keeps_its_devices_until_it_is_deleted() {
    // The scheduler allocated them and may reserve the claim next.
    let free = claim(in_use(&[]));
    assert_eq!(released(&free, &[], None, true), Plan::nothing());
    let deleted = merged(
        in_use(&[]),
        json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}}),
    );
    let plan = released(&claim(deleted.clone()), &[], None, true);
    assert_eq!(story(&plan), ["status ResourceClaim default/web-device-x"]);
    let without = merged(deleted, json!({"status": {"allocation": null}}));
    let plan = released(&claim(without), &[], None, false);
    let [Action::Patch { patch, .. }] = &plan.actions[..] else {
        panic!("{:?}", story(&plan))
    };
    assert_eq!(patch["metadata"]["finalizers"], json!([]));
}

#[test]
fn the_mark_of_a_claim_that_is_being_allocated_stays() {
    let marked = claim(merged(in_use(&[]), json!({"status": null})));
    assert_eq!(released(&marked, &[], None, false), Plan::nothing());
    assert_eq!(
        story(&released(&marked, &[], None, true)),
        ["patch ResourceClaim default/web-device-x"]
    );
}

#[test]
fn a_claim_made_for_a_pod_goes_when_the_pod_has_ended() {
    let unused = claim(json!({}));
    let running = claimant("web", json!({"status": {"phase": "Running"}}));
    assert_eq!(released(&unused, &[], Some(&running), true), Plan::nothing());
    // Without its pod, the claim is left to the garbage collector.
    assert_eq!(released(&unused, &[], None, true), Plan::nothing());
    let ended = claimant("web", json!({"status": {"phase": "Succeeded"}}));
    assert_eq!(
        story(&released(&unused, &[], Some(&ended), true)),
        ["delete ResourceClaim default/web-device-x"]
    );
}

#[test]
fn a_bound_pod_reserves_neither_a_generated_claim_of_another_pod_nor_a_full_one() {
    let names = json!([{"name": "device", "resourceClaimName": "web-device-x"}]);
    let over = json!({"spec": {"nodeName": "n1"}, "status": {"resourceClaimStatuses": names}});
    let bound = claimant("web", over);
    let free = claim(in_use(&[]));
    assert_eq!(
        story(&plan(&bound, &[free])),
        ["status ResourceClaim default/web-device-x"]
    );
    let owners = json!({"metadata": {"ownerReferences": [owned_by("v1", "Pod", "other")]}});
    let foreign = claim(merged(in_use(&[]), owners));
    assert_eq!(
        story(&plan(&bound, &[foreign])),
        ["create ResourceClaim default/web-device-*"]
    );
    let full = claim(in_use(&["other"; 256]));
    assert_eq!(story(&plan(&bound, &[full])), [""; 0]);
}

#[test]
fn the_end_of_a_pod_requeues_the_claims_that_its_last_status_names() {
    let status = json!({"phase": "Succeeded",
        "resourceClaimStatuses": [{"name": "device", "resourceClaimName": "generated"}],
        "extendedResourceClaimStatus": {"resourceClaimName": "extended", "requestMappings": []}});
    let keys = super::keys_of_pod(&kubeclient::Change {
        key: String::new(),
        old: Some(claimant("web", json!({}))),
        new: Some(claimant("web", json!({"status": status}))),
    });
    let names: Vec<_> = keys.iter().map(|key| key.name.as_str()).collect();
    assert_eq!(names, ["claim:generated", "claim:extended"]);
}
