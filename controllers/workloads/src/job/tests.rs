use super::plan::release_abandoned;
use super::{Backoff, Observed, plan, ttl};
use controllers_runtime::action::{Action, Plan};
use controllers_runtime::testing::{ago, flat, merged, now, object, owned_by, pod, story};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

fn job(over: Value) -> Arc<Job> {
    object(merged(
        json!({"metadata": {"name": "sum", "namespace": "default", "uid": "uid-sum", "resourceVersion": "3"},
            "spec": {"completions": 3, "parallelism": 2, "selector": {"matchLabels": {"app": "web"}},
                "template": {"metadata": {"labels": {"app": "web"}}, "spec": {"restartPolicy": "Never", "containers": [{"name": "c"}]}}},
            "status": {"startTime": ago(30), "ready": 0, "terminating": 0}}),
        over,
    ))
}

fn worker(name: &str, phase: &str, over: Value) -> Arc<Pod> {
    let base =
        json!({"metadata": {"finalizers": ["batch.kubernetes.io/job-tracking"]}, "status": {"phase": phase}});
    pod(name, Some(owned_by("batch/v1", "Job", "sum")), merged(base, over))
}

fn look(job: &Arc<Job>, pods: &[Arc<Pod>]) -> Plan {
    look_after(&mut Backoff::default(), job, pods)
}

fn look_after(backoff: &mut Backoff, job: &Arc<Job>, pods: &[Arc<Pod>]) -> Plan {
    backoff.observe(job, pods);
    plan(&Observed {
        backoff: backoff.clone(),
        job: Arc::clone(job),
        pods: pods.to_vec(),
        now: now(),
    })
}

fn status(plan: &Plan) -> Value {
    let status = plan.actions.iter().find_map(|action| match action {
        Action::UpdateStatus(body) => Some(body.value["status"].clone()),
        _ => None,
    });
    status.expect("a status write")
}

/// The Job with the status from the plan.
fn after(plan: &Plan) -> Arc<Job> {
    job(json!({"status": status(plan)}))
}

fn conditions(status: &Value) -> Vec<String> {
    let all = status["conditions"].as_array().cloned().unwrap_or_default();
    let told = |c: &Value| {
        format!(
            "{} {}",
            c["type"].as_str().unwrap(),
            c["reason"].as_str().unwrap()
        )
    };
    all.iter().map(told).collect()
}

#[test]
fn a_success_is_noted_then_freed_then_counted() {
    let done = worker("a", "Succeeded", json!({}));
    let noted = look(&job(json!({})), &[Arc::clone(&done)]);
    assert_eq!(
        story(&noted),
        [
            "status Job default/sum",
            "patch Pod default/a",
            "create Pod default/sum-*; create Pod default/sum-*"
        ]
    );
    assert_eq!(
        status(&noted)["uncountedTerminatedPods"],
        json!({"succeeded": ["uid-a"]})
    );
    assert_eq!(status(&noted)["succeeded"], Value::Null);
    let freed = worker("a", "Succeeded", json!({"metadata": {"finalizers": null}}));
    let counted = look(
        &after(&noted),
        &[
            freed,
            worker("b", "Running", json!({})),
            worker("c", "Running", json!({})),
        ],
    );
    assert_eq!(status(&counted)["uncountedTerminatedPods"], json!({}));
    assert_eq!(
        (&status(&counted)["succeeded"], &status(&counted)["active"]),
        (&json!(1), &json!(2))
    );
}

#[test]
fn the_last_success_meets_the_criteria_and_completes_once_everything_is_counted() {
    let nearly = job(json!({"status": {"succeeded": 2}}));
    let met = look(&nearly, &[worker("c", "Succeeded", json!({}))]);
    assert_eq!(
        conditions(&status(&met)),
        ["SuccessCriteriaMet CompletionsReached"]
    );
    let rest = look(
        &after(&met),
        &[worker(
            "c",
            "Succeeded",
            json!({"metadata": {"finalizers": null}}),
        )],
    );
    assert_eq!(
        conditions(&status(&rest)),
        [
            "SuccessCriteriaMet CompletionsReached",
            "Complete CompletionsReached"
        ]
    );
    assert_eq!(
        (
            &status(&rest)["succeeded"],
            status(&rest)["completionTime"].is_string()
        ),
        (&json!(3), true)
    );
    assert!(
        look(&after(&rest), &[]).actions.is_empty(),
        "a finished job rests"
    );
}

#[test]
fn failures_are_retried_with_a_growing_delay_until_the_limit() {
    let failed = |name: &str, seconds: i64| {
        worker(
            name,
            "Failed",
            json!({"metadata": {"finalizers": null}, "status": {"containerStatuses": [
            {"name": "c", "image": "", "imageID": "", "ready": false, "restartCount": 0, "state": {"terminated": {"exitCode": 1, "finishedAt": ago(seconds)}}}]}}),
        )
    };
    let one = look(&job(json!({"status": {"failed": 1}})), &[failed("a", 4)]);
    assert_eq!(one.requeue_after, Some(Duration::from_secs(6)));
    let two = look(
        &job(json!({"status": {"failed": 2}})),
        &[failed("a", 30), failed("b", 4)],
    );
    assert_eq!(two.requeue_after, Some(Duration::from_secs(16)));
    let over = job(json!({"spec": {"backoffLimit": 1}, "status": {"failed": 2}}));
    let running = worker("c", "Running", json!({}));
    let stopped = look(&over, &[failed("a", 30), failed("b", 4), running]);
    assert_eq!(
        story(&stopped),
        [
            "status Job default/sum",
            "patch Pod default/c",
            "delete Pod default/c"
        ]
    );
    assert_eq!(
        conditions(&status(&stopped)),
        ["FailureTarget BackoffLimitExceeded"]
    );
    let ended = look(
        &job(json!({"spec": {"backoffLimit": 1}, "status": status(&stopped)})),
        &[],
    );
    assert_eq!(
        conditions(&status(&ended)),
        [
            "FailureTarget BackoffLimitExceeded",
            "Failed BackoffLimitExceeded"
        ]
    );
}

#[test]
fn an_indexed_job_starts_the_lowest_free_indexes_and_remembers_the_completed() {
    let indexed = json!({"spec": {"completionMode": "Indexed", "completions": 4}, "status": {"completedIndexes": "1", "succeeded": 1}});
    let at = |name: &str, phase: &str, index: i32| {
        worker(
            name,
            phase,
            json!({"metadata": {"annotations": {"batch.kubernetes.io/job-completion-index": index.to_string()}}}),
        )
    };
    let plan = look(&job(indexed), &[at("a", "Succeeded", 0), at("b", "Running", 2)]);
    assert_eq!(status(&plan)["completedIndexes"], "0,1");
    let Some(Action::Batch(created)) = plan.actions.last() else {
        panic!("a batch")
    };
    let Action::Create(body) = &created[0] else {
        panic!("a creation")
    };
    assert_eq!(created.len(), 1);
    assert_eq!(body.value["metadata"]["generateName"], "sum-3-");
    assert_eq!(body.value["spec"]["hostname"], "sum-3");
    assert_eq!(
        body.value["spec"]["containers"][0]["env"][0]["name"],
        "JOB_COMPLETION_INDEX"
    );
}

#[test]
fn suspending_stops_the_pods_and_resuming_starts_the_clock_anew() {
    let suspended = look(
        &job(json!({"spec": {"suspend": true}})),
        &[worker("a", "Running", json!({}))],
    );
    assert_eq!(
        story(&suspended),
        [
            "status Job default/sum",
            "event Suspended: Job suspended",
            "patch Pod default/a",
            "delete Pod default/a"
        ]
    );
    assert_eq!(conditions(&status(&suspended)), ["Suspended JobSuspended"]);
    assert_eq!(status(&suspended)["startTime"], Value::Null);
    let resumed = look(
        &job(json!({"status": merged(status(&suspended), json!({"startTime": null}))})),
        &[],
    );
    assert_eq!(conditions(&status(&resumed)), ["Suspended JobResumed"]);
    assert_eq!(status(&resumed)["startTime"], json!(now().to_string()));
}

#[test]
fn an_overdue_job_fails_and_a_policy_decides_by_exit_codes() {
    let overdue = look(&job(json!({"spec": {"activeDeadlineSeconds": 30}})), &[]);
    assert_eq!(
        conditions(&status(&overdue)),
        ["FailureTarget DeadlineExceeded", "Failed DeadlineExceeded"]
    );
    let policy = json!({"spec": {"podFailurePolicy": {"rules": [
        {"action": "FailJob", "onExitCodes": {"operator": "In", "values": [42]}}]}}});
    let fatal = worker(
        "a",
        "Failed",
        json!({"status": {"containerStatuses": [
        {"name": "c", "image": "", "imageID": "", "ready": false, "restartCount": 0, "state": {"terminated": {"exitCode": 42}}}]}}),
    );
    assert_eq!(
        conditions(&status(&look(&job(policy), &[fatal]))),
        ["FailureTarget PodFailurePolicy"]
    );
}

#[test]
fn a_finished_job_is_deleted_after_its_time_to_live() {
    let finished = |seconds: i64| {
        job(
            json!({"spec": {"ttlSecondsAfterFinished": 20}, "status": {"conditions": [
            {"type": "Complete", "status": "True", "lastTransitionTime": ago(seconds)}]}}),
        )
    };
    assert_eq!(
        ttl::plan(&finished(5), now()).requeue_after,
        Some(Duration::from_secs(15))
    );
    assert_eq!(
        story(&ttl::plan(&finished(20), now())),
        ["delete Job default/sum"]
    );
}

fn ended(seconds: i64) -> Value {
    json!({"containerStatuses": [{"name": "c", "image": "", "imageID": "", "ready": false, "restartCount": 0,
        "state": {"terminated": {"exitCode": 1, "finishedAt": ago(seconds)}}}]})
}

fn at(name: &str, phase: &str, index: i32, over: Value) -> Arc<Pod> {
    let index =
        json!({"metadata": {"annotations": {"batch.kubernetes.io/job-completion-index": index.to_string()}}});
    worker(name, phase, merged(index, over))
}

/// The indexes of created pods, and the names of deleted ones.
fn moves(plan: &Plan) -> Vec<String> {
    let batches = plan.actions.iter().filter_map(|action| match action {
        Action::Batch(members) => Some(members),
        _ => None,
    });
    let moves = batches.flatten().filter_map(|action| match action {
        Action::Create(body) => body.value["metadata"]["generateName"].as_str().map(str::to_owned),
        Action::Delete(deletion) => Some(deletion.target.key.name.clone()),
        _ => None,
    });
    moves.collect()
}

/// Worker 0 often coordinates the others, so it must not be deleted first.
#[test]
fn an_indexed_job_that_shrinks_loses_its_highest_indexes() {
    let shrunk = json!({"spec": {"completionMode": "Indexed", "completions": 3, "parallelism": 3}});
    let pods: Vec<Arc<Pod>> = (0..5)
        .map(|index| at(&format!("p{index}"), "Running", index, json!({})))
        .collect();
    let mut gone = moves(&look(&job(shrunk.clone()), &pods));
    gone.sort();
    assert_eq!(gone, ["p3", "p4"]);
    let twice = at("again", "Running", 1, json!({"status": {"conditions": []}}));
    let pods = [pods[0].clone(), pods[1].clone(), twice];
    assert_eq!(moves(&look(&job(shrunk), &pods)), ["again"]);
}

#[test]
fn a_failing_index_waits_by_itself_and_hands_its_failures_on() {
    let apart = json!({"spec": {"completionMode": "Indexed", "completions": 4, "parallelism": 2, "backoffLimit": 100,
        "backoffLimitPerIndex": 5}});
    let failures = json!({"metadata": {"annotations": {"batch.kubernetes.io/job-index-failure-count": "1"}}});
    let failed = |seconds| {
        at(
            "a",
            "Failed",
            0,
            merged(failures.clone(), json!({"status": ended(seconds)})),
        )
    };
    let plan = look(&job(apart.clone()), &[failed(4)]);
    assert_eq!(moves(&plan), ["sum-1-", "sum-2-"], "the others go on");
    assert_eq!(plan.requeue_after, Some(Duration::from_secs(16)));
    assert!(
        !story(&plan).contains(&"patch Pod default/a".to_owned()),
        "its count would be lost"
    );
    let plan = look(&job(apart.clone()), &[failed(30)]);
    assert_eq!(moves(&plan), ["sum-0-", "sum-1-"]);
    let made = plan.actions.iter().find_map(|action| match action {
        Action::Batch(members) => members.first().cloned(),
        _ => None,
    });
    let Some(Action::Create(body)) = made else {
        panic!("a creation")
    };
    let count = &body.value["metadata"]["annotations"]["batch.kubernetes.io/job-index-failure-count"];
    assert_eq!(count, "2");
    let heir = at("b", "Running", 0, json!({}));
    let plan = look(&job(apart), &[failed(30), heir]);
    assert!(
        story(&plan).contains(&"patch Pod default/a".to_owned()),
        "released once there is an heir"
    );
}

#[test]
fn a_job_that_fails_counts_the_pods_that_still_ran() {
    let late = job(json!({"spec": {"activeDeadlineSeconds": 30}}));
    let running = worker("a", "Running", json!({}));
    let stopped = look(&late, &[running]);
    assert_eq!(
        status(&stopped)["uncountedTerminatedPods"],
        json!({"failed": ["uid-a"]})
    );
    let over = json!({"spec": {"activeDeadlineSeconds": 30}, "status": status(&stopped)});
    let rest = look(&job(over), &[]);
    assert_eq!(status(&rest)["failed"], json!(1));
    assert!(
        story(&rest)
            .contains(&"event DeadlineExceeded: Job was active longer than specified deadline".to_owned())
    );
}

#[test]
fn restarts_of_init_containers_count_towards_the_limit() {
    let in_place = json!({"spec": {"backoffLimit": 2, "template": {"spec": {"restartPolicy": "OnFailure"}}}});
    let crashing = json!({"status": {"initContainerStatuses": [
        {"name": "i", "image": "", "imageID": "", "ready": false, "restartCount": 2}]}});
    let plan = look(&job(in_place), &[worker("a", "Pending", crashing)]);
    assert_eq!(conditions(&status(&plan)), ["FailureTarget BackoffLimitExceeded"]);
}

fn deleted(seconds_ago: i64) -> Value {
    json!({"metadata": {"deletionTimestamp": ago(seconds_ago - 30), "deletionGracePeriodSeconds": 30}})
}

fn patches(plan: &Plan) -> Vec<Value> {
    let patches = flat(&plan.actions).into_iter().filter_map(|action| match action {
        Action::Patch { patch, .. } => Some(patch["metadata"].clone()),
        _ => None,
    });
    patches.collect()
}

#[test]
fn a_pod_that_was_noted_as_failed_and_then_exits_with_zero_is_listed_once() {
    let noted = job(json!({"status": {"ready": 1, "uncountedTerminatedPods": {"failed": ["uid-a"]}}}));
    let plan = look(&noted, &[worker("a", "Succeeded", deleted(1))]);
    assert_eq!(
        status(&plan)["uncountedTerminatedPods"],
        json!({"failed": ["uid-a"]})
    );
    assert!(story(&plan).contains(&"patch Pod default/a".to_owned()));
}

#[test]
fn a_failed_index_does_not_complete_later() {
    let indexed = json!({"spec": {"completionMode": "Indexed", "backoffLimitPerIndex": 0},
        "status": {"failedIndexes": "0", "ready": 1}});
    let plan = look(&job(indexed), &[at("a", "Succeeded", 0, deleted(1))]);
    assert_eq!(status(&plan)["completedIndexes"], Value::Null);
}

#[test]
fn a_finished_job_has_a_start_time_that_is_not_after_its_completion() {
    let suspended = json!({"spec": {"suspend": true}, "status": {"succeeded": 3, "startTime": null}});
    for over in [
        suspended,
        json!({"status": {"succeeded": 3, "startTime": ago(-5)}}),
    ] {
        let status = status(&look(&job(over), &[]));
        assert!(status["startTime"].is_string());
        assert_eq!(status["startTime"], status["completionTime"]);
    }
}

#[test]
fn the_finalizer_comes_with_adoption_and_goes_with_release() {
    let stranger = worker("a", "Running", json!({"metadata": {"labels": {"app": "other"}}}));
    let orphan = pod("b", None, json!({}));
    let written = patches(&look(&job(json!({})), &[stranger, orphan]));
    assert_eq!(
        (&written[0]["ownerReferences"], &written[0]["finalizers"]),
        (&Value::Null, &json!([]))
    );
    assert_eq!(written[1]["finalizers"], json!([super::TRACKING]));
}

#[test]
fn pods_are_released_without_their_job() {
    let pods = [
        worker("owned", "Running", json!({})),
        worker("orphan", "Running", json!({"metadata": {"ownerReferences": []}})),
    ];
    let released = |name, uid| story(&release_abandoned(name, uid, &pods));
    assert_eq!(released("", None), ["patch Pod default/orphan"]);
    assert_eq!(released("sum", None), ["patch Pod default/owned"]);
    assert_eq!(released("sum", Some("made-again")), ["patch Pod default/owned"]);
    assert!(released("sum", Some("uid-sum")).is_empty());
    assert_eq!(patches(&look(&job(deleted(1)), &pods[..1])).len(), 1);
}

#[test]
fn a_deleted_pod_delays_its_replacement_even_when_it_is_gone() {
    let job = job(json!({}));
    let mut backoff = Backoff::default();
    let mut wait = |pods: &[Arc<Pod>]| {
        let plan = look_after(&mut backoff, &job, pods);
        plan.requeue_after.map(|wait| wait.as_secs())
    };
    let stopped = merged(deleted(3), json!({"metadata": {"finalizers": []}}));
    assert_eq!(wait(&[worker("stopped", "Failed", stopped)]), None);
    assert_eq!(wait(&[worker("a", "Running", deleted(3))]), Some(7));
    assert_eq!(wait(&[worker("a", "Failed", deleted(3))]), Some(7));
    assert_eq!(wait(&[]), Some(7));
    assert_eq!(wait(&[worker("b", "Running", deleted(2))]), Some(18));
    assert_eq!(
        wait(&[worker("c", "Succeeded", json!({"status": ended(1)}))]),
        None
    );
}

#[test]
fn an_index_waits_for_its_terminating_pod_if_only_failed_pods_are_replaced() {
    let patient = json!({"spec": {"completionMode": "Indexed", "podReplacementPolicy": "Failed"}});
    assert_eq!(
        moves(&look(&job(patient), &[at("a", "Running", 0, deleted(1))])),
        ["sum-1-"]
    );
}

#[test]
fn the_index_stays_in_the_name_of_a_pod_of_a_job_with_a_long_name() {
    let long = json!({"metadata": {"name": "x".repeat(60)}, "spec": {"completionMode": "Indexed", "parallelism": 1}});
    assert_eq!(moves(&look(&job(long), &[])), [format!("{}-0-", "x".repeat(55))]);
}

#[test]
fn the_status_lists_at_most_500_uncounted_pods() {
    let pods: Vec<_> = (0..600)
        .map(|at| worker(&format!("p{at}"), "Succeeded", json!({})))
        .collect();
    let status = status(&look(&job(json!({"spec": {"completions": 600}})), &pods));
    assert_eq!(
        status["uncountedTerminatedPods"]["succeeded"]
            .as_array()
            .unwrap()
            .len(),
        500
    );
    assert_eq!(conditions(&status), ["SuccessCriteriaMet CompletionsReached"]);
}
