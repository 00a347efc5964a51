use super::{Losses, Observed, plan, replication_controller};
use controllers_runtime::action::Action;
use controllers_runtime::testing::{ago, merged, now, object, owned_by, pod, story};
use controllers_runtime::trimming::trim;
use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

fn set(replicas: i32, over: Value) -> Arc<ReplicaSet> {
    object(merged(
        json!({
            "metadata": {"name": "web", "namespace": "default", "uid": "uid-web", "resourceVersion": "5", "generation": 1},
            "spec": {"replicas": replicas, "selector": {"matchLabels": {"app": "web"}},
                "template": {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "c"}]}}},
        }),
        over,
    ))
}

fn settled(count: i32) -> Value {
    json!({"status": {"replicas": count, "fullyLabeledReplicas": count, "readyReplicas": count,
        "availableReplicas": count, "observedGeneration": 1}})
}

fn mine(name: &str, over: Value) -> Arc<Pod> {
    pod(name, Some(owned_by("apps/v1", "ReplicaSet", "web")), over)
}

fn observed(set: Arc<ReplicaSet>, pods: Vec<Arc<Pod>>) -> Observed {
    Observed {
        losses: Losses::default(),
        sets: vec![Arc::clone(&set)],
        set,
        pods,
        failed: None,
        now: now(),
    }
}

#[test]
fn missing_pods_are_created_in_one_batch_from_the_template() {
    let plan = plan(&observed(set(3, settled(1)), vec![mine("a", json!({}))]));
    assert_eq!(
        story(&plan),
        ["create Pod default/web-*; create Pod default/web-*"]
    );
    let Action::Batch(creations) = &plan.actions[0] else {
        panic!("a batch")
    };
    let Action::Create(body) = &creations[0] else {
        panic!("a creation")
    };
    assert_eq!(
        *body.value,
        json!({"apiVersion": "v1", "kind": "Pod",
            "metadata": {"generateName": "web-", "namespace": "default", "labels": {"app": "web"},
                "ownerReferences": [owned_by("apps/v1", "ReplicaSet", "web")]},
            "spec": {"containers": [{"name": "c"}]}})
    );
}

#[test]
fn the_status_tells_what_was_observed_before_pods_are_touched() {
    let plan = plan(&observed(set(2, json!({})), vec![mine("a", json!({}))]));
    assert_eq!(
        story(&plan),
        ["patch ReplicaSet default/web", "create Pod default/web-*"]
    );
    let Action::Patch { patch, .. } = &plan.actions[0] else {
        panic!("a status")
    };
    assert_eq!(
        patch["status"],
        json!({"replicas": 1, "fullyLabeledReplicas": 1, "readyReplicas": 1, "availableReplicas": 1,
            "terminatingReplicas": 0, "observedGeneration": 1})
    );
}

#[test]
fn surplus_pods_go_in_the_order_of_upstream() {
    let pods = vec![
        mine("ready-long", json!({})),
        mine(
            "expensive",
            json!({"metadata": {"annotations": {"controller.kubernetes.io/pod-deletion-cost": "9"}}}),
        ),
        mine("unready", json!({"status": {"conditions": []}})),
        mine(
            "pending",
            json!({"status": {"phase": "Pending", "conditions": []}}),
        ),
        mine(
            "unassigned",
            json!({"spec": {"nodeName": null}, "status": {"phase": "Pending", "conditions": []}}),
        ),
        mine(
            "ready-short",
            json!({"status": {"conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": ago(1)}]}}),
        ),
    ];
    for (keep, gone) in [
        (5, "delete Pod default/unassigned"),
        (
            3,
            "delete Pod default/unassigned; delete Pod default/pending; delete Pod default/unready",
        ),
        (
            2,
            "delete Pod default/unassigned; delete Pod default/pending; delete Pod default/unready; delete Pod default/ready-short",
        ),
    ] {
        let plan = plan(&observed(set(keep, json!({})), pods.clone()));
        assert_eq!(story(&plan)[1], gone, "keeping {keep}");
    }
}

#[test]
fn finished_and_terminating_pods_do_not_count() {
    let pods = vec![
        mine("done", json!({"status": {"phase": "Failed"}})),
        mine("leaving", json!({"metadata": {"deletionTimestamp": ago(1)}})),
    ];
    assert_eq!(
        story(&plan(&observed(
            set(
                1,
                merged(settled(0), json!({"status": {"terminatingReplicas": 1}}))
            ),
            pods
        ))),
        ["create Pod default/web-*"]
    );
}

#[test]
fn a_matching_orphan_is_adopted_after_a_live_check_and_a_stranger_released() {
    let orphan = pod("orphan", None, json!({}));
    let stranger = mine("stranger", json!({"metadata": {"labels": {"app": "db"}}}));
    let other = pod(
        "other",
        Some(owned_by("apps/v1", "ReplicaSet", "else")),
        json!({}),
    );
    let plan = plan(&observed(set(2, json!({})), vec![orphan, other, stranger]));
    assert_eq!(
        story(&plan),
        [
            "patch Pod default/stranger",
            "verify ReplicaSet default/web",
            "patch Pod default/orphan"
        ]
    );
    let Action::Patch { patch, .. } = &plan.actions[0] else {
        panic!("a patch")
    };
    assert_eq!(
        *patch,
        json!({"metadata": {"ownerReferences": null, "uid": "uid-stranger", "resourceVersion": "7"}})
    );
}

#[test]
fn a_terminating_set_neither_creates_nor_adopts() {
    let leaving = set(
        3,
        json!({"metadata": {"deletionTimestamp": ago(1)}, "status": {"replicas": 0, "observedGeneration": 1}}),
    );
    assert_eq!(
        story(&plan(&observed(leaving, vec![pod("orphan", None, json!({}))]))),
        Vec::<String>::new()
    );
}

#[test]
fn a_pod_counts_as_available_only_after_min_ready_seconds_and_is_looked_at_then() {
    let patient = set(1, json!({"spec": {"minReadySeconds": 90}}));
    let plan = plan(&observed(patient, vec![mine("a", json!({}))]));
    let Action::Patch { patch, .. } = &plan.actions[0] else {
        panic!("a status")
    };
    assert_eq!(patch["status"]["readyReplicas"], 1);
    assert_eq!(patch["status"]["availableReplicas"], Value::Null);
    assert_eq!(plan.requeue_after, Some(Duration::from_secs(30)));
}

#[test]
fn a_failure_becomes_a_condition_and_leaves_with_its_cause() {
    let mut failing = observed(set(2, settled(1)), vec![mine("a", json!({}))]);
    failing.failed = Some("quota exceeded".into());
    let told = plan(&failing);
    let Action::Patch { patch, .. } = &told.actions[0] else {
        panic!("a status")
    };
    let condition = &patch["status"]["conditions"][0];
    assert_eq!(
        (&condition["type"], &condition["reason"]),
        (&json!("ReplicaFailure"), &json!("FailedCreate"))
    );
    let told_set = set(2, merged(settled(1), patch.clone()));
    let restarted = plan(&observed(Arc::clone(&told_set), vec![mine("a", json!({}))]));
    assert_eq!(story(&restarted), ["create Pod default/web-*"]);
    let healed = plan(&observed(
        told_set,
        vec![mine("a", json!({})), mine("b", json!({}))],
    ));
    let Action::Patch { patch, .. } = &healed.actions[0] else {
        panic!("a status")
    };
    assert_eq!(patch["status"].get("conditions"), Some(&Value::Null));
}

#[test]
fn a_replication_controller_tells_the_same_but_for_pods_that_are_terminating() {
    let controller = |status: Value| {
        object(json!({
            "metadata": {"name": "web", "namespace": "default", "uid": "uid-web", "resourceVersion": "5", "generation": 1},
            "spec": {"replicas": 2, "selector": {"app": "web"},
                "template": {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "c"}]}}},
            "status": status,
        }))
    };
    let observed = |status: Value| replication_controller::Observed {
        controller: controller(status),
        pods: vec![pod(
            "a",
            Some(owned_by("v1", "ReplicationController", "web")),
            json!({}),
        )],
        failed: Some("quota exceeded".into()),
        now: now(),
    };
    let told = replication_controller::plan(&observed(json!({"replicas": 0})));
    assert_eq!(
        story(&told),
        [
            "status ReplicationController default/web",
            "create Pod default/web-*"
        ]
    );
    let Action::UpdateStatus(body) = &told.actions[0] else {
        panic!("a status")
    };
    let status = &body.value["status"];
    assert_eq!(
        *status,
        json!({"replicas": 1, "fullyLabeledReplicas": 1, "readyReplicas": 1, "availableReplicas": 1,
            "observedGeneration": 1, "conditions": [{"type": "ReplicaFailure", "status": "True",
                "reason": "FailedCreate", "message": "quota exceeded", "lastTransitionTime": now()}]})
    );
    let mut again = observed(status.clone());
    let leaving = json!({"metadata": {"deletionTimestamp": ago(1)}});
    again.pods.push(pod(
        "b",
        Some(owned_by("v1", "ReplicationController", "web")),
        leaving,
    ));
    assert_eq!(
        story(&replication_controller::plan(&again)),
        ["create Pod default/web-*"]
    );
}

#[test]
fn a_finished_orphan_is_not_adopted() {
    let finished = pod("a", None, json!({"status": {"phase": "Succeeded"}}));
    assert!(
        plan(&observed(set(0, settled(0)), vec![finished]))
            .actions
            .is_empty()
    );
}

#[test]
fn the_count_of_terminating_pods_falls_when_they_are_gone() {
    let stale = merged(settled(0), json!({"status": {"terminatingReplicas": 1}}));
    assert_eq!(
        story(&plan(&observed(set(0, stale), Vec::new()))),
        ["patch ReplicaSet default/web"]
    );
}

#[test]
fn rejected_pods_are_replaced_ever_more_slowly() {
    let rejected = "Pod was rejected: forbidden sysctl";
    for (message, ages, seconds) in [
        (rejected, vec![0], Some(1)),
        (rejected, vec![1; 20], None),
        (rejected, vec![1, 3, 4], Some(3)),
        (rejected, (4..100).collect::<Vec<_>>(), Some(60)),
        (rejected, vec![1, 1000, 1001], None),
        ("The node was low on resource: memory.", vec![0, 1, 2], None),
    ] {
        let pods = ages.iter().enumerate().map(|(number, age)| {
            let status = json!({"phase": "Failed", "message": message});
            mine(
                &format!("p{number}"),
                json!({"metadata": {"creationTimestamp": ago(*age)}, "status": status}),
            )
        });
        let plan = plan(&observed(set(1, settled(0)), pods.collect()));
        assert_eq!(plan.requeue_after, seconds.map(Duration::from_secs), "{ages:?}");
        assert_eq!(story(&plan).concat().contains("create Pod"), seconds.is_none());
    }
}

#[test]
fn a_status_write_is_conditional_and_removes_what_is_gone() {
    let metadata = json!({"uid": "u", "resourceVersion": "7"});
    let stored = json!({"metadata": metadata, "status": {"replicas": 1, "readyReplicas": 1}});
    let stored = serde_json::from_value(stored).unwrap();
    let Some(Action::Patch { patch, .. }) = super::status_update(&stored, &super::Status::default(), now())
    else {
        panic!("a status")
    };
    assert_eq!(
        patch,
        json!({"metadata": metadata, "status": {"replicas": 0, "readyReplicas": null}})
    );
}

#[test]
fn the_pod_whose_worst_container_restarts_most_goes_first_and_then_sidecars_count() {
    let restarted = |name: &str, [first, second, sidecar, init]: [i32; 4]| {
        let status = |name: &str, count: i32| json!({"name": name, "restartCount": count});
        let mut pod = mine(
            name,
            json!({"spec": {"initContainers": [{"name": "s", "restartPolicy": "Always"}, {"name": "i"}]},
                "status": {"containerStatuses": [status("c", first), status("d", second)],
                    "initContainerStatuses": [status("s", sidecar), status("i", init)]}}),
        );
        trim(Arc::make_mut(&mut pod));
        pod
    };
    let pods = vec![
        restarted("a", [2, 2, 0, 9]),
        restarted("b", [2, 0, 1, 0]),
        restarted("c", [3, 0, 0, 0]),
    ];
    let plan = plan(&observed(set(1, settled(3)), pods));
    assert_eq!(story(&plan), ["delete Pod default/c; delete Pod default/b"]);
    std::assert_matches!(
        plan.actions[0],
        Action::Sweep(_),
        "a rejection must not stop the others"
    );
}
