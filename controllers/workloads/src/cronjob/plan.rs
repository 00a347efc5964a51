//! The plan for one CronJob.
//! Source: `pkg/controller/cronjob/cronjob_controllerv2.go` `syncCronJob`, `cleanupFinishedJobs` (1.36).
//!
//! Invariants:
//! - The name of a Job contains its scheduled time, so no start can happen twice.
//! - A Job that exists counts as started even if the status doesn't list it, because a leader may
//!   die between the two writes.

use super::schedule::{due, wait};
use controllers_runtime::action::{Action, Deletion, Plan, Propagation, Target, reference};
use controllers_runtime::object::{MetaView, controller_reference};
use controllers_runtime::packing::unpacked;
use cron::Schedule;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::batch::v1::{CronJob, CronJobSpec, CronJobStatus, Job};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use serde_json::json;
use std::sync::Arc;

/// The annotation that holds the time for which a Job was scheduled.
const SCHEDULED: &str = "batch.kubernetes.io/cronjob-scheduled-timestamp";

pub struct Observed {
    pub cron: Arc<CronJob>,
    /// The Jobs that the CronJob controls or whose names it may need, plus those in `status.active` that only
    /// a live read found.
    pub jobs: Vec<Arc<Job>>,
    pub now: Timestamp,
}

pub fn plan(observed: &Observed) -> Plan {
    let cron = observed.cron.as_ref();
    let spec = &cron.spec;
    let mut plan = Plan::nothing().with_event_owner(cron);
    let uid = cron.metadata.uid();
    let mine: Vec<&Arc<Job>> = observed
        .jobs
        .iter()
        .filter(|job| job.metadata.is_controlled_by(uid))
        .collect();
    let before = cron.status.clone().unwrap_or_default();
    let mut status = before.clone();
    let events = account(cron, &mine, &mut status);
    let start = if cron.metadata.is_terminating() {
        Vec::new()
    } else {
        start(&mut plan, observed, spec, &mut status)
    };
    if normalized(&status) != normalized(&before) {
        let mut updated = cron.clone();
        updated.status = Some(status);
        plan.push(Action::update_status(&updated));
    }
    plan.actions.extend(events);
    plan.actions.extend(start);
    plan.actions.extend(history(spec, &mine));
    plan
}

/// Updates the status from the state of the Jobs.
fn account(cron: &CronJob, mine: &[&Arc<Job>], status: &mut CronJobStatus) -> Vec<Action> {
    let mut events = Vec::new();
    let mut record_event = |warning: bool, reason: &'static str, message: String| {
        events.push(Action::record(cron, warning, reason, message));
    };
    let mut active = status.active.take().unwrap_or_default();
    for job in mine {
        let name = job.metadata.name();
        let listed = active.iter().any(|known| known.uid == job.metadata.uid);
        let started = scheduled(job);
        if started > status.last_schedule_time.as_ref().map(|time| time.0) {
            status.last_schedule_time = started.map(Time);
        }
        match finished(job) {
            None if listed => {}
            None if started.is_some() => active.push(reference::<Job>(job)),
            None => record_event(
                true,
                "UnexpectedJob",
                format!("Saw a job that the controller did not create or forgot: {name}"),
            ),
            Some(condition) => {
                if listed {
                    active.retain(|known| known.uid != job.metadata.uid);
                    let message = format!("Saw completed job: {name}, condition: {condition}");
                    record_event(false, "SawCompletedJob", message);
                }
                let completed = job
                    .status
                    .as_ref()
                    .and_then(|status| status.completion_time.clone());
                let latest = status.last_successful_time.as_ref().map(|time| time.0);
                if condition == "Complete" && completed.as_ref().map(|time| time.0) > latest {
                    status.last_successful_time = completed;
                }
            }
        }
    }
    active.retain(|known| {
        let there = mine.iter().any(|job| job.metadata.uid == known.uid);
        if !there {
            let name = known.name.as_deref().unwrap_or_default();
            record_event(false, "MissingJob", format!("Active job went missing: {name}"));
        }
        there
    });
    status.active = Some(active).filter(|active| !active.is_empty());
    events
}

/// Starts the Job that is due, if it may start now.
fn start(
    plan: &mut Plan,
    observed: &Observed,
    spec: &CronJobSpec,
    status: &mut CronJobStatus,
) -> Vec<Action> {
    let cron = observed.cron.as_ref();
    let warn = |reason: &'static str, message: String| vec![Action::record(cron, true, reason, message)];
    let zone_name = spec.time_zone.as_deref().unwrap_or_default();
    let Some(zone) = cron::zone(zone_name) else {
        let message = format!("invalid timeZone: \"{zone_name}\": unknown time zone {zone_name}");
        return warn("UnknownTimeZone", message);
    };
    if spec.suspend == Some(true) {
        return Vec::new();
    }
    let schedule = match Schedule::parse(&spec.schedule, zone.clone()) {
        Ok(schedule) => schedule,
        Err(error) => {
            let message = format!("unparseable schedule: {:?} : {error}", spec.schedule);
            return warn("UnparseableSchedule", message);
        }
    };
    if let Some(wait) = wait(&schedule, observed.now) {
        plan.schedule_requeue(wait);
    }
    // Use the updated status. It includes Jobs that the stored status lacks, so their runs aren't
    // started again.
    let mut current = cron.clone();
    current.status = Some(status.clone());
    let due = match due(&current, &schedule, observed.now) {
        Ok(due) => due,
        Err(error) => {
            let message = format!("invalid schedule: {} : {error}", spec.schedule);
            return warn("InvalidSchedule", message);
        }
    };
    let Some(time) = due.start else {
        return Vec::new();
    };
    let mut actions = Vec::new();
    if due.missed_many {
        let message =
            "too many missed start times. Set or decrease .spec.startingDeadlineSeconds or check clock skew";
        actions.extend(warn("TooManyMissedTimes", message.to_owned()));
    }
    let late = spec
        .starting_deadline_seconds
        .is_some_and(|seconds| observed.now.duration_since(time) > SignedDuration::from_secs(seconds));
    if late {
        let when = time.to_zoned(TimeZone::UTC).strftime("%a, %d %b %Y %H:%M:%S %z");
        let message = format!("Missed scheduled time to start a job: {when}");
        actions.extend(warn("MissSchedule", message));
        return actions;
    }
    let name = format!("{}-{}", cron.metadata.name(), time.as_second().div_euclid(60));
    if observed.jobs.iter().any(|job| job.metadata.name() == name) {
        // A Job of another owner has this name. If this CronJob owned it, the run would already
        // count as started.
        let message = format!("Error creating job: jobs.batch \"{name}\" already exists");
        actions.extend(warn("FailedCreate", message));
        return actions;
    }
    let running = status.active.clone().unwrap_or_default();
    match spec.concurrency_policy.as_deref() {
        Some("Forbid") if !running.is_empty() => {
            let message =
                "Not starting job because prior execution is running and concurrency policy is Forbid"
                    .to_owned();
            actions.push(Action::record(cron, false, "JobAlreadyActive", message));
            return actions;
        }
        Some("Replace") => {
            let replaced = observed
                .jobs
                .iter()
                .filter(|job| running.iter().any(|running| running.uid == job.metadata.uid));
            actions.extend(replaced.map(|job| delete(job)));
            status.active = None;
        }
        _ => {}
    }
    actions.push(Action::create(&job(cron, spec, name, time, zone)));
    // Record the run in the same plan, because the Job may finish and be deleted before the next plan.
    actions.push(Action::patch_status_after(
        cron,
        json!({"status": {"lastScheduleTime": Time(time)}}),
    ));
    actions
}

fn job(cron: &CronJob, spec: &CronJobSpec, name: String, time: Timestamp, zone: TimeZone) -> Job {
    let template = unpacked(&spec.job_template);
    let from = template.metadata.clone().unwrap_or_default();
    let mut annotations = from.annotations.unwrap_or_default();
    let local = time.to_zoned(zone);
    let offset = if local.offset().is_zero() {
        "%FT%TZ"
    } else {
        "%FT%T%:z"
    };
    annotations.insert(SCHEDULED.to_owned(), local.strftime(offset).to_string());
    Job {
        metadata: ObjectMeta {
            name: Some(name),
            namespace: cron.metadata.namespace.clone(),
            labels: from.labels,
            annotations: Some(annotations),
            owner_references: Some(vec![controller_reference::<CronJob>(&cron.metadata)]),
            ..ObjectMeta::default()
        },
        spec: template.spec.clone(),
        status: None,
    }
}

/// The time for which a Job was scheduled.
fn scheduled(job: &Job) -> Option<Timestamp> {
    job.metadata.annotation(SCHEDULED)?.parse().ok()
}

/// The condition with which the Job finished, `Complete` or `Failed`, or `None` if it hasn't finished.
fn finished(job: &Job) -> Option<&str> {
    let conditions = job.status.as_ref()?.conditions.as_ref()?;
    let ended = conditions.iter().find(|condition| {
        matches!(condition.type_.as_str(), "Complete" | "Failed") && condition.status == "True"
    });
    ended.map(|condition| condition.type_.as_str())
}

/// Deletes the oldest Jobs beyond the limits for successful and failed ones.
fn history(spec: &CronJobSpec, mine: &[&Arc<Job>]) -> Vec<Action> {
    let limits = [
        ("Complete", spec.successful_jobs_history_limit),
        ("Failed", spec.failed_jobs_history_limit),
    ];
    let mut gone = Vec::new();
    for (condition, limit) in limits {
        let Some(limit) = limit.and_then(|limit| usize::try_from(limit).ok()) else {
            continue;
        };
        let mut ended: Vec<&&Arc<Job>> = mine
            .iter()
            .filter(|job| finished(job) == Some(condition) && !job.metadata.is_terminating())
            .collect();
        let started = |job: &Job| {
            let status = job.status.as_ref();
            status.and_then(|status| status.start_time.as_ref().map(|time| time.0))
        };
        // Sort by start time, with the Jobs that never started last.
        ended.sort_by_key(|job| {
            (
                started(job).unwrap_or(Timestamp::MAX),
                job.metadata.name().to_owned(),
            )
        });
        let surplus = ended.len().saturating_sub(limit);
        gone.extend(ended.into_iter().take(surplus).map(|job| delete(job)));
    }
    gone
}

fn delete(job: &Job) -> Action {
    Action::Delete(Deletion {
        propagation: Some(Propagation::Background),
        ..Deletion::of(Target::of(job))
    })
}

/// Normalizes a status for comparison: an empty `active` list equals an absent one.
fn normalized(status: &CronJobStatus) -> CronJobStatus {
    CronJobStatus {
        active: status.active.clone().filter(|active| !active.is_empty()),
        ..status.clone()
    }
}
