use super::plan::{Observed, plan};
use controllers_runtime::action::{Action, Plan};
use controllers_runtime::object::MetaView;
use controllers_runtime::testing::{flat, merged, object, owned_by};
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::{Value, json};
use std::sync::Arc;

/// A CronJob that was created at midnight and starts every hour.
fn hourly(over: Value) -> Arc<CronJob> {
    let template =
        json!({"metadata": {"labels": {"app": "web"}}, "spec": {"template": {"spec": {"containers": []}}}});
    object(merged(
        json!({"metadata": {"name": "backup", "namespace": "default", "uid": "uid-backup",
                "creationTimestamp": "2026-01-01T00:00:00Z"},
            "spec": {"schedule": "0 * * * *", "concurrencyPolicy": "Allow", "successfulJobsHistoryLimit": 3,
                "failedJobsHistoryLimit": 1, "jobTemplate": template}}),
        over,
    ))
}

/// A Job for this hour. It is running unless a condition says otherwise.
fn job(hour: i64, ended: Option<&str>) -> Arc<Job> {
    let time = at(&format!("{hour:02}:00"));
    let name = format!("backup-{}", time.as_second() / 60);
    let conditions: Vec<Value> = ended
        .iter()
        .map(|kind| json!({"type": kind, "status": "True"}))
        .collect();
    object(
        json!({"metadata": {"name": name, "namespace": "default", "uid": format!("uid-{hour}"),
            "annotations": {"batch.kubernetes.io/cronjob-scheduled-timestamp": time.to_string()},
            "ownerReferences": [owned_by("batch/v1", "CronJob", "backup")]},
        "status": {"startTime": time.to_string(), "conditions": conditions}}),
    )
}

fn at(clock: &str) -> Timestamp {
    format!("2026-01-01T{clock}:00Z").parse().unwrap()
}

fn look(cron: &Arc<CronJob>, jobs: &[Arc<Job>], clock: &str) -> Plan {
    plan(&Observed {
        cron: Arc::clone(cron),
        jobs: jobs.to_vec(),
        now: at(clock),
    })
}

/// One line for each action, also within the sweep.
fn story(plan: &Plan) -> Vec<String> {
    flat(&plan.actions).into_iter().map(Action::summary).collect()
}

fn active(hour: i64) -> Value {
    let job = job(hour, None);
    json!({"status": {"active": [{"name": job.metadata.name(), "uid": job.metadata.uid()}],
        "lastScheduleTime": at(&format!("{hour:02}:00")).to_string()}})
}

#[test]
fn a_new_schedule_waits_for_its_next_time_and_only_later_runs_are_made_up() {
    let changed = json!({"trireme.io/schedule-changed": at("05:10").to_string()});
    let cron = hourly(json!({"metadata": {"annotations": changed}}));
    let early = look(&cron, &[], "05:30");
    assert!(early.actions.is_empty(), "{:?}", story(&early));
    assert_eq!(early.requeue_after.map(|wait| wait.as_secs()), Some(30 * 60));
    let late = story(&look(&cron, &[], "06:40")).concat();
    assert!(late.contains(job(6, None).metadata.name()), "{late}");
}

#[test]
fn a_job_starts_when_it_is_due_and_is_named_after_its_time() {
    let cron = hourly(json!({}));
    let early = look(&cron, &[], "00:30");
    assert!(early.actions.is_empty());
    assert_eq!(early.requeue_after.map(|wait| wait.as_secs()), Some(30 * 60));
    let due = look(&cron, &[], "01:00");
    let name = job(1, None).metadata.name().to_owned();
    assert_eq!(
        story(&due),
        [
            format!("create Job default/{name}"),
            "patch CronJob default/backup".to_owned()
        ]
    );
    let Action::Create(body) = flat(&due.actions)[0] else {
        panic!("a creation")
    };
    let metadata = &body.value["metadata"];
    assert_eq!(metadata["labels"]["app"], "web");
    assert_eq!(
        metadata["annotations"]["batch.kubernetes.io/cronjob-scheduled-timestamp"],
        "2026-01-01T01:00:00Z"
    );
}

/// A leader that dies between the two writes leaves a Job that isn't in the status.
#[test]
fn a_start_that_the_status_does_not_tell_is_not_made_again() {
    let cron = hourly(json!({}));
    for ended in [None, Some("Complete")] {
        let plan = look(&cron, &[job(1, ended)], "01:10");
        assert_eq!(story(&plan), ["status CronJob default/backup"], "{ended:?}");
        let Action::UpdateStatus(body) = &plan.actions[0] else {
            panic!("a status")
        };
        assert_eq!(body.value["status"]["lastScheduleTime"], "2026-01-01T01:00:00Z");
        assert_eq!(body.value["status"]["active"].is_array(), ended.is_none());
    }
}

#[test]
fn of_many_missed_starts_only_the_last_is_made_up_for() {
    let plan = look(&hourly(json!({})), &[], "09:59");
    let made = story(&plan);
    assert_eq!(
        made[0],
        format!("create Job default/{}", job(9, None).metadata.name())
    );
    assert_eq!(made.len(), 2);
    let minutely = hourly(json!({"spec": {"schedule": "* * * * *"}}));
    let told = story(&look(&minutely, &[], "09:59"));
    assert!(told[0].starts_with("event TooManyMissedTimes"), "{told:?}");
    let strict = hourly(json!({"spec": {"startingDeadlineSeconds": 60}}));
    assert!(look(&strict, &[], "09:59").actions.is_empty());
}

#[test]
fn the_concurrency_policy_decides_when_the_one_before_still_runs() {
    let running = [job(1, None)];
    let old = job(1, None);
    let new = job(2, None);
    let create = format!("create Job default/{}", new.metadata.name());
    let patch = "patch CronJob default/backup".to_owned();
    for (policy, expected) in [
        ("Allow", vec![create.clone(), patch.clone()]),
        (
            "Forbid",
            vec![
                "event JobAlreadyActive: Not starting job because prior execution is running and concurrency policy is Forbid"
                    .to_owned(),
            ],
        ),
        (
            "Replace",
            vec![
                "status CronJob default/backup".to_owned(),
                format!("delete Job default/{}", old.metadata.name()),
                create,
                patch,
            ],
        ),
    ] {
        let cron = hourly(merged(active(1), json!({"spec": {"concurrencyPolicy": policy}})));
        assert_eq!(story(&look(&cron, &running, "02:00")), expected, "{policy}");
    }
}

#[test]
fn finished_jobs_are_counted_out_and_the_oldest_deleted() {
    let jobs = [
        job(1, Some("Complete")),
        job(2, Some("Failed")),
        job(3, Some("Complete")),
        job(4, Some("Failed")),
        job(5, Some("Complete")),
        job(6, Some("Complete")),
    ];
    let plan = look(&hourly(active(6)), &jobs, "06:30");
    assert_eq!(
        story(&plan),
        [
            "status CronJob default/backup".to_owned(),
            format!(
                "event SawCompletedJob: Saw completed job: {}, condition: Complete",
                jobs[5].metadata.name()
            ),
            format!("delete Job default/{}", jobs[0].metadata.name()),
            format!("delete Job default/{}", jobs[1].metadata.name()),
        ]
    );
    let gone = story(&look(&hourly(active(6)), &[], "06:30"));
    assert!(gone[1].starts_with("event MissingJob"), "{gone:?}");
}

#[test]
fn schedules_are_in_their_time_zone_and_rest_while_suspended() {
    let tokyo = hourly(json!({"spec": {"schedule": "0 10 * * *", "timeZone": "Asia/Tokyo"}}));
    assert!(look(&tokyo, &[], "00:59").actions.is_empty());
    let due = look(&tokyo, &[], "01:00");
    let Action::Create(body) = flat(&due.actions)[0] else {
        panic!("a creation")
    };
    let told = &body.value["metadata"]["annotations"]["batch.kubernetes.io/cronjob-scheduled-timestamp"];
    assert_eq!(told, "2026-01-01T10:00:00+09:00");
    let suspended = hourly(json!({"spec": {"suspend": true}}));
    assert!(look(&suspended, &[], "01:00").actions.is_empty());
    let nowhere = hourly(json!({"spec": {"timeZone": "Moon/Crater"}}));
    assert_eq!(
        story(&look(&nowhere, &[], "01:00")),
        ["event UnknownTimeZone: invalid timeZone: \"Moon/Crater\": unknown time zone Moon/Crater"]
    );
}

#[test]
fn the_latest_start_is_due_whatever_the_deadline_and_the_last_start_are() {
    let expected = format!("create Job default/backup-{}", at("05:00").as_second() / 60);
    let long_ago = json!({"lastScheduleTime": "0000-01-01T00:00:00Z"});
    for over in [
        json!({"spec": {"startingDeadlineSeconds": i64::MAX}}),
        json!({"spec": {"schedule": "0 3-5 * * *"}, "status": long_ago}),
    ] {
        let cron = hourly(merged(json!({"spec": {"schedule": "0 5 * * *"}}), over));
        assert!(story(&look(&cron, &[], "12:00")).contains(&expected));
    }
}

#[test]
fn a_schedule_with_gaps_makes_up_for_one_start_only() {
    let gaps =
        json!({"spec": {"schedule": "*/5 4 * * *"}, "status": {"lastScheduleTime": "2025-12-30T04:00:00Z"}});
    let name = format!("backup-{}", at("04:55").as_second() / 60);
    assert!(
        story(&look(&hourly(gaps.clone()), &[], "09:00")).contains(&format!("create Job default/{name}"))
    );
    let started = merged(
        gaps,
        json!({"status": {"lastScheduleTime": at("04:55").to_string()}}),
    );
    assert!(look(&hourly(started), &[], "09:00").actions.is_empty());
}

#[test]
fn a_name_that_another_job_has_is_reported() {
    let mut foreign = job(1, None);
    Arc::make_mut(&mut foreign).metadata.owner_references = None;
    let told = story(&look(&hourly(json!({})), &[foreign], "01:00"));
    assert!(
        told.len() == 1 && told[0].starts_with("event FailedCreate"),
        "{told:?}"
    );
}

#[test]
fn schedules_that_are_never_due_or_name_a_time_zone_are_reported() {
    for (schedule, event) in [
        (
            "0 0 30 2 *",
            "event InvalidSchedule: invalid schedule: 0 0 30 2 * : ",
        ),
        ("TZ=UTC 0 9 * * *", "event UnsupportedSchedule: "),
    ] {
        let told = story(&look(
            &hourly(json!({"spec": {"schedule": schedule}})),
            &[],
            "01:00",
        ));
        assert!(told.len() == 1 && told[0].starts_with(event), "{told:?}");
    }
}

/// Otherwise, a new leader would start the next run up to a whole period late.
#[test]
fn a_period_counts_from_the_last_start() {
    let every = json!({"spec": {"schedule": "@every 1h", "concurrencyPolicy": "Forbid"}});
    let cron = hourly(merged(active(1), every));
    for clock in ["01:50", "03:50"] {
        let wait = look(&cron, &[job(1, None)], clock).requeue_after;
        assert_eq!(wait.map(|wait| wait.as_secs()), Some(600), "{clock}");
    }
}

#[test]
fn a_second_start_within_a_minute_is_skipped_without_a_warning() {
    let plan = plan(&Observed {
        cron: hourly(merged(active(1), json!({"spec": {"schedule": "@every 20s"}}))),
        jobs: vec![job(1, None)],
        now: "2026-01-01T01:00:25Z".parse().unwrap(),
    });
    assert!(plan.actions.is_empty(), "{:?}", story(&plan));
}

#[test]
fn a_run_that_a_quota_rejects_does_not_hold_up_the_cleanup() {
    let over = json!({"spec": {"failedJobsHistoryLimit": 0}});
    let old = job(1, Some("Failed"));
    let deletion = format!("delete Job default/{}", old.metadata.name());
    let plan = look(&hourly(over), &[old], "02:00");
    let Some(Action::Sweep(members)) = plan.actions.last() else {
        panic!("a sweep")
    };
    assert_eq!((members.len(), members[1].summary()), (2, deletion));
}

#[test]
fn a_run_that_has_lost_its_owner_still_forbids_the_next() {
    let mut orphan = job(1, None);
    Arc::make_mut(&mut orphan).metadata.owner_references = None;
    let cron = hourly(merged(
        active(1),
        json!({"spec": {"concurrencyPolicy": "Forbid"}}),
    ));
    let told = story(&look(&cron, &[orphan], "02:00"));
    assert!(
        told.len() == 1 && told[0].starts_with("event JobAlreadyActive"),
        "{told:?}"
    );
}

#[test]
fn neither_a_replaced_job_nor_a_copy_becomes_active() {
    let cron = hourly(active(2));
    let mut replaced = job(1, None);
    Arc::make_mut(&mut replaced).metadata.deletion_timestamp = Some(Time(at("02:00")));
    let mut copy = job(2, None);
    let meta = &mut Arc::make_mut(&mut copy).metadata;
    (meta.name, meta.uid) = (Some("again".to_owned()), Some("uid-again".to_owned()));
    assert_eq!(
        story(&look(&cron, &[replaced, job(2, None), copy], "02:10")),
        ["event UnexpectedJob: Saw a job that the controller did not create or forgot: again"]
    );
}
