use super::{Backoff, Observed, abandoned, plan, ttl};
use controllers_runtime::action::{Action, Plan};
use controllers_runtime::object::Key;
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

/// One line for each action, also within the sweep.
fn steps(plan: &Plan) -> Vec<String> {
    flat(&plan.actions).into_iter().map(Action::summary).collect()
}

fn created(plan: &Plan) -> Vec<Value> {
    let created = flat(&plan.actions).into_iter().filter_map(|action| match action {
        Action::Create(body) => Some((*body.value).clone()),
        _ => None,
    });
    created.collect()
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
            "patch Pod default/a; create Pod default/sum-*; create Pod default/sum-*"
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
        ["status Job default/sum", "delete Pod default/c"]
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
    let made = created(&plan);
    assert_eq!(made.len(), 1);
    assert_eq!(made[0]["metadata"]["generateName"], "sum-3-");
    assert_eq!(made[0]["spec"]["hostname"], "sum-3");
    assert_eq!(
        made[0]["spec"]["containers"][0]["env"][0]["name"],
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
        steps(&suspended),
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
    let moves = flat(&plan.actions).into_iter().filter_map(|action| match action {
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
    assert_eq!(moves(&plan), ["sum-1-"], "it keeps its place");
    assert_eq!(plan.requeue_after, Some(Duration::from_secs(16)));
    assert!(
        !steps(&plan).contains(&"patch Pod default/a".to_owned()),
        "its count would be lost"
    );
    let plan = look(&job(apart.clone()), &[failed(30)]);
    assert_eq!(moves(&plan), ["sum-0-", "sum-1-"]);
    let made = created(&plan);
    let count = &made[0]["metadata"]["annotations"]["batch.kubernetes.io/job-index-failure-count"];
    assert_eq!(count, "2");
    let heir = at("b", "Running", 0, json!({}));
    let plan = look(&job(apart), &[failed(30), heir]);
    assert!(
        steps(&plan).contains(&"patch Pod default/a".to_owned()),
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
    assert!(steps(&plan).contains(&"patch Pod default/a".to_owned()));
}

#[test]
fn a_pod_that_a_failed_job_stops_does_not_complete_its_index() {
    let late = json!({"spec": {"completionMode": "Indexed", "activeDeadlineSeconds": 30}});
    let stopped = look(&job(late.clone()), &[at("a", "Running", 0, json!({}))]);
    let failing = job(merged(late, json!({"status": status(&stopped)})));
    let status = status(&look(&failing, &[at("a", "Succeeded", 0, deleted(1))]));
    assert_eq!(status["uncountedTerminatedPods"], json!({"failed": ["uid-a"]}));
    assert_eq!(status["completedIndexes"], Value::Null);
}

#[test]
fn a_pod_that_a_failed_job_stops_does_not_fail_its_index() {
    let spec =
        json!({"spec": {"completionMode": "Indexed", "backoffLimitPerIndex": 0, "maxFailedIndexes": 0}});
    let pods = [at("a", "Failed", 0, json!({})), at("b", "Running", 1, json!({}))];
    let failing = job(merged(
        spec.clone(),
        json!({"status": status(&look(&job(spec), &pods))}),
    ));
    let status = status(&look(&failing, &[at("b", "Running", 1, deleted(1))]));
    assert_eq!(status["failedIndexes"], "0");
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
    let foreign = json!({"metadata": {"ownerReferences": [owned_by("example.com/v1", "Job", "sum")]}});
    let pods = [
        worker("owned", "Running", json!({})),
        worker("orphan", "Running", json!({"metadata": {"ownerReferences": []}})),
        worker("foreign", "Running", foreign),
    ];
    let sum = Key::new("default", "sum");
    assert_eq!(
        pods.each_ref().map(|pod| abandoned::job_of_pod(pod)),
        [Some(sum.clone()), Some(Key::new("default", "")), None]
    );
    assert_eq!(abandoned::job_of_key(&sum), None);
    assert_eq!(abandoned::job_of_key(&abandoned::key(&sum)), Some(sum));
    let released = |uid| story(&abandoned::plan(&pods[..1], uid));
    assert_eq!(released(None), ["patch Pod default/owned"]);
    assert_eq!(released(Some("made-again")), ["patch Pod default/owned"]);
    assert!(released(Some("uid-sum")).is_empty());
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

#[test]
fn a_rejected_write_of_one_pod_does_not_hold_up_the_others() {
    let pods = [
        worker("a", "Succeeded", json!({})),
        worker("b", "Running", json!({})),
        worker("c", "Running", json!({})),
    ];
    let plan = look(&job(json!({"spec": {"suspend": true}})), &pods);
    let Some(Action::Sweep(members)) = plan.actions.last() else {
        panic!("a sweep")
    };
    assert_eq!(
        members.iter().map(Action::summary).collect::<Vec<_>>(),
        [
            "patch Pod default/a",
            "patch Pod default/b; delete Pod default/b",
            "patch Pod default/c; delete Pod default/c"
        ]
    );
}

/// The pod may be on a lost node, where it never gets an outcome.
#[test]
fn a_job_that_has_ended_does_not_wait_for_the_outcome_of_a_terminating_pod() {
    let patient = json!({"spec": {"podReplacementPolicy": "Failed"}});
    let pods = [worker("a", "Running", deleted(1))];
    assert!(patches(&look(&job(patient.clone()), &pods)).is_empty());
    for (over, uncounted) in [
        (
            json!({"spec": {"activeDeadlineSeconds": 30}}),
            json!({"failed": ["uid-a"]}),
        ),
        (json!({"status": {"succeeded": 3}}), json!({})),
    ] {
        let plan = look(&job(merged(patient.clone(), over)), &pods);
        assert_eq!(steps(&plan), ["status Job default/sum", "patch Pod default/a"]);
        assert_eq!(status(&plan)["uncountedTerminatedPods"], uncounted);
    }
}

#[test]
fn a_large_job_that_fails_lists_at_most_500_pods() {
    let phases = ["Succeeded", "Running"];
    let pods: Vec<_> = (0..800)
        .map(|at| worker(&format!("p{at}"), phases[at % 2], json!({})))
        .collect();
    let status = status(&look(&job(json!({"spec": {"activeDeadlineSeconds": 30}})), &pods));
    let count = |list: &str| status["uncountedTerminatedPods"][list].as_array().unwrap().len();
    assert_eq!((count("succeeded"), count("failed")), (400, 100));
}

#[test]
fn a_pod_beyond_the_last_index_is_no_failure_of_its_job() {
    let late = json!({"spec": {"completionMode": "Indexed", "activeDeadlineSeconds": 30}});
    let plan = look(&job(late), &[at("a", "Running", 7, json!({}))]);
    assert_eq!(status(&plan)["uncountedTerminatedPods"], json!({}));
}

#[test]
fn a_pod_that_is_deleted_after_the_suspension_does_not_count() {
    let condition = json!({"type": "Suspended", "status": "True", "lastTransitionTime": ago(5)});
    let suspended = job(json!({"spec": {"suspend": true}, "status": {"conditions": [condition]}}));
    let pods = [
        worker("before", "Running", deleted(6)),
        worker("after", "Running", deleted(5)),
    ];
    let plan = look(&suspended, &pods);
    assert_eq!(
        status(&plan)["uncountedTerminatedPods"],
        json!({"failed": ["uid-before"]})
    );
    assert_eq!(patches(&plan).len(), 2);
}

#[test]
fn a_job_that_is_being_deleted_is_not_suspended_but_keeps_its_deadline() {
    let pods = [worker("a", "Running", json!({}))];
    let planned = |spec: Value| steps(&look(&job(merged(deleted(1), json!({"spec": spec}))), &pods));
    assert_eq!(
        planned(json!({"suspend": true})),
        ["status Job default/sum", "patch Pod default/a"]
    );
    assert_eq!(
        planned(json!({"activeDeadlineSeconds": 30})),
        ["status Job default/sum", "delete Pod default/a"]
    );
}

fn restarted(count: i32) -> Value {
    json!({"status": {"containerStatuses": [
        {"name": "c", "image": "", "imageID": "", "ready": false, "restartCount": count}]}})
}

#[test]
fn restarts_of_terminating_pods_count_towards_the_limit() {
    let in_place = json!({"spec": {"backoffLimit": 3, "template": {"spec": {"restartPolicy": "OnFailure"}}}});
    let pods = [
        worker("a", "Running", merged(restarted(2), deleted(1))),
        worker("b", "Running", restarted(1)),
    ];
    let plan = look(&job(in_place), &pods);
    assert_eq!(conditions(&status(&plan)), ["FailureTarget BackoffLimitExceeded"]);
}

#[test]
fn lower_parallelism_stops_the_pod_that_has_come_least_far() {
    let recent = json!({"status": {"conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": ago(1)}]}});
    for (phase, over) in [
        ("Pending", json!({})),
        ("Running", recent),
        ("Running", restarted(1)),
    ] {
        let pods = [worker("a", "Running", json!({})), worker("b", phase, over)];
        assert_eq!(
            moves(&look(&job(json!({"spec": {"parallelism": 1}})), &pods)),
            ["b"]
        );
    }
}

#[test]
fn more_successes_than_completions_are_reported() {
    let warns = |succeeded: i32| {
        let told = steps(&look(&job(json!({"status": {"succeeded": succeeded}})), &[]));
        told.iter()
            .any(|line| line.starts_with("event TooManySucceededPods"))
    };
    assert_eq!((warns(3), warns(4)), (false, true));
}

#[test]
fn a_job_with_an_empty_selector_runs() {
    let plan = look(&job(json!({"spec": {"selector": {"matchLabels": null}}})), &[]);
    assert_eq!(created(&plan).len(), 2);
}

#[test]
fn a_failure_names_the_first_matching_condition_of_the_pod() {
    let rule = json!({"action": "FailJob", "onPodConditions": [{"type": "B"}, {"type": "A"}]});
    let both =
        json!({"status": {"conditions": [{"type": "A", "status": "True"}, {"type": "B", "status": "True"}]}});
    let strict = job(json!({"spec": {"podFailurePolicy": {"rules": [rule]}}}));
    assert_eq!(
        status(&look(&strict, &[worker("a", "Failed", both)]))["conditions"][0]["message"],
        "Pod default/a has condition A matching FailJob rule at index 0"
    );
}

#[test]
fn the_first_delay_can_be_set() {
    let mut backoff = Backoff::new(Duration::from_secs(3));
    let failed = worker("a", "Failed", json!({"status": ended(1)}));
    let plan = look_after(&mut backoff, &job(json!({})), &[failed]);
    assert_eq!(plan.requeue_after, Some(Duration::from_secs(2)));
}
