use super::scale::ScaleError;
use super::{Observed, Scale, plan, stale_condition};
use controllers_runtime::action::Action;
use controllers_runtime::testing::{ago, now, object, owned_by, pod, story};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use serde_json::{Value, json};
use std::sync::Arc;

fn status(spec: Value, disrupted: Value) -> [i64; 4] {
    let owner = || Some(owned_by("apps/v1", "ReplicaSet", "rs"));
    let spec =
        controllers_runtime::testing::merged(json!({"selector": {"matchLabels": {"app": "web"}}}), spec);
    let observed = Observed {
        budget: object::<PodDisruptionBudget>(
            json!({"metadata": {"name": "b", "namespace": "default"}, "spec": spec, "status": {"disruptedPods": disrupted}}),
        ),
        pods: vec![
            pod("a", owner(), json!({})),
            pod("b", owner(), json!({})),
            pod("c", owner(), json!({})),
            pod("d", owner(), json!({"status": {"conditions": []}})),
        ],
        // Both ReplicaSets of a rollout have the scale of their Deployment.
        scales: Ok(vec![
            Scale {
                uid: "uid-web".into(),
                replicas: 5
            };
            2
        ]),
        now: now(),
    };
    let Some(Action::UpdateStatus(body)) = plan(&observed).actions.first().cloned() else {
        panic!("a status")
    };
    let _: Arc<PodDisruptionBudget> = object((*body.value).clone());
    [
        "currentHealthy",
        "desiredHealthy",
        "expectedPods",
        "disruptionsAllowed",
    ]
    .map(|field| body.value["status"][field].as_i64().unwrap())
}

#[test]
fn budgets_count_healthy_pods_against_what_is_asked() {
    assert_eq!(status(json!({"minAvailable": 2}), json!({})), [3, 2, 4, 1]);
    assert_eq!(status(json!({"minAvailable": "50%"}), json!({})), [3, 3, 5, 0]);
    assert_eq!(status(json!({}), json!({})), [3, 0, 0, 0]);
    assert_eq!(status(json!({"maxUnavailable": 3}), json!({})), [3, 2, 5, 1]);
    assert_eq!(
        status(json!({"minAvailable": 1}), json!({"a": ago(1)})),
        [2, 1, 4, 1],
        "a granted eviction counts"
    );
    assert_eq!(
        status(json!({"minAvailable": 1}), json!({"a": ago(121)})),
        [3, 1, 4, 2],
        "for two minutes"
    );
}

#[test]
fn no_eviction_is_allowed_without_the_scale_of_every_pod() {
    let plan = plan(&Observed {
        budget: object(json!({"spec": {"maxUnavailable": 1}, "status": {"disruptionsAllowed": 1}})),
        pods: Vec::new(),
        scales: Err(ScaleError::NotScalable("jobs.batch".into())),
        now: now(),
    });
    let Action::UpdateStatus(body) = &plan.actions[0] else {
        panic!("a status")
    };
    let status = &body.value["status"];
    assert_eq!(
        (&status["disruptionsAllowed"], &status["conditions"][0]["reason"]),
        (&json!(0), &json!("SyncFailed"))
    );
    assert!(story(&plan)[1].ends_with("jobs.batch does not implement the scale subresource"));
}

#[test]
fn a_pod_that_is_not_deleted_stops_being_a_target_after_two_minutes() {
    let plan = |seconds, reason: &str| {
        let condition = json!({"type": "DisruptionTarget", "status": "True", "reason": reason, "lastTransitionTime": ago(seconds)});
        stale_condition::plan(
            &pod("a", None, json!({"status": {"conditions": [condition]}})),
            now(),
        )
    };
    assert_eq!(
        plan(100, "EvictionByEvictionAPI")
            .requeue_after
            .map(|wait| wait.as_secs()),
        Some(20)
    );
    assert_eq!(
        story(&plan(120, "EvictionByEvictionAPI")),
        ["patch Pod default/a"]
    );
    assert!(plan(120, "TerminationByKubelet").actions.is_empty());
}

#[test]
fn a_failed_request_is_reported_with_the_message_of_the_server() {
    let status = kube::core::Status::failure("no webhook", "InternalError");
    let error = ScaleError::from(kube::Error::Api(Box::new(status)));
    assert_eq!(error.to_string(), "no webhook");
}

#[test]
fn a_pod_with_two_budgets_gets_a_warning() {
    let budget = |name: &str, selector: Value| {
        object::<PodDisruptionBudget>(json!({"metadata": {"name": name}, "spec": {"selector": selector}}))
    };
    let budgets = [
        budget("web", json!({"matchLabels": {"app": "web"}})),
        budget("db", json!({"matchLabels": {"app": "db"}})),
        budget("all", json!({})),
    ];
    let web = pod("a", None, json!({}));
    assert_eq!(plan::overlap_event(&web, &budgets[..2]), None);
    assert_eq!(
        plan::overlap_event(&web, &budgets).unwrap().summary(),
        r#"event MultiplePodDisruptionBudgets: Pod "default"/"a" matches multiple PodDisruptionBudgets: all, web"#
    );
}
