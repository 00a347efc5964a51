//! The plan for one CronJob.
//! Source: `pkg/controller/cronjob/cronjob_controllerv2.go` `syncCronJob`, `cleanupFinishedJobs` (1.36).
//!
//! Invariants:
//! - The name of a Job contains its scheduled time, so no start can happen twice.
//! - A Job that exists counts as started even if the status doesn't list it, because a leader may
//!   die between the two writes.
//! - A run and the cleanup of the history don't hold each other up. The cleanup may free a quota for the run.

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
    let mut events = account(cron, &observed.jobs, &mut status);
    let run = if cron.metadata.is_terminating() {
        None
    } else {
        start(&mut plan, observed, &mut status, &mut events)
    };
    if normalized(&status) != normalized(&before) {
        let mut updated = cron.clone();
        updated.status = Some(status);
        plan.push(Action::update_status(&updated));
    }
    plan.actions.extend(events);
    plan.actions.sweep(run.into_iter().chain(history(spec, &mine)));
    plan
}

/// Updates the status from the state of the Jobs.
fn account(cron: &CronJob, jobs: &[Arc<Job>], status: &mut CronJobStatus) -> Vec<Action> {
    let mut events = Vec::new();
    let mut record_event = |warning: bool, reason: &'static str, message: String| {
        events.push(Action::record(cron, warning, reason, message));
    };
    let mut active = status.active.take().unwrap_or_default();
    for job in jobs {
        let name = job.metadata.name();
        let listed = active.iter().any(|known| known.uid == job.metadata.uid);
        // A run that has lost its owner reference stays active until it ends.
        if !listed && !job.metadata.is_controlled_by(cron.metadata.uid()) {
            continue;
        }
        let started = scheduled(cron, job);
        if started > status.last_schedule_time.as_ref().map(|time| time.0) {
            status.last_schedule_time = started.map(Time);
        }
        match finished(job) {
            // A replaced Job may still wait for a finalizer.
            None if listed || job.metadata.is_terminating() => {}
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
        let there = jobs.iter().any(|job| job.metadata.uid == known.uid);
        if !there {
            let name = known.name.as_deref().unwrap_or_default();
            record_event(false, "MissingJob", format!("Active job went missing: {name}"));
        }
        there
    });
    status.active = Some(active).filter(|active| !active.is_empty());
    events
}

/// Returns the writes that start the Job that is due, if it may start now.
fn start(
    plan: &mut Plan,
    observed: &Observed,
    status: &mut CronJobStatus,
    events: &mut Vec<Action>,
) -> Option<Action> {
    let cron = observed.cron.as_ref();
    let spec = &cron.spec;
    let warning = |reason: &'static str, message: String| Action::record(cron, true, reason, message);
    let zone_name = spec.time_zone.as_deref().unwrap_or_default();
    let Some(zone) = cron::zone(zone_name) else {
        let message = format!("invalid timeZone: \"{zone_name}\": unknown time zone {zone_name}");
        events.push(warning("UnknownTimeZone", message));
        return None;
    };
    if spec.suspend == Some(true) {
        return None;
    }
    if spec.schedule.contains("TZ") {
        let message = format!(
            "CRON_TZ or TZ used in schedule {:?} is not officially supported, see \
             https://kubernetes.io/docs/concepts/workloads/controllers/cron-jobs/ for more details",
            spec.schedule
        );
        events.push(warning("UnsupportedSchedule", message));
    }
    let schedule = match Schedule::parse(&spec.schedule, zone.clone()) {
        Ok(schedule) => schedule,
        Err(error) => {
            let message = format!("unparseable schedule: {:?} : {error}", spec.schedule);
            events.push(warning("UnparseableSchedule", message));
            return None;
        }
    };
    // Use the updated status. It includes Jobs that the stored status lacks, so their runs aren't
    // started again.
    let mut current = cron.clone();
    current.status = Some(status.clone());
    let due = match due(&current, &schedule, observed.now) {
        Ok(due) => due,
        Err(error) => {
            let message = format!("invalid schedule: {} : {error}", spec.schedule);
            events.push(warning("InvalidSchedule", message));
            return None;
        }
    };
    if let Some(wait) = wait(&current, &schedule, observed.now) {
        plan.schedule_requeue(wait);
    }
    let time = due.start?;
    if due.missed_many {
        let message =
            "too many missed start times. Set or decrease .spec.startingDeadlineSeconds or check clock skew";
        events.push(warning("TooManyMissedTimes", message.to_owned()));
    }
    let late = spec
        .starting_deadline_seconds
        .is_some_and(|seconds| observed.now.duration_since(time) > SignedDuration::from_secs(seconds));
    if late {
        let when = time.to_zoned(TimeZone::UTC).strftime("%a, %d %b %Y %H:%M:%S %z");
        let message = format!("Missed scheduled time to start a job: {when}");
        events.push(warning("MissSchedule", message));
        return None;
    }
    let name = job_name(cron, time);
    if let Some(other) = observed.jobs.iter().find(|job| job.metadata.name() == name) {
        // An own Job has the name if `@every` is due twice in a minute.
        if !other.metadata.is_controlled_by(cron.metadata.uid()) {
            let message = format!("Error creating job: jobs.batch \"{name}\" already exists");
            events.push(warning("FailedCreate", message));
        }
        return None;
    }
    let running = status.active.clone().unwrap_or_default();
    let mut deletions = Vec::new();
    match spec.concurrency_policy.as_deref() {
        Some("Forbid") if !running.is_empty() => {
            let message =
                "Not starting job because prior execution is running and concurrency policy is Forbid"
                    .to_owned();
            events.push(Action::record(cron, false, "JobAlreadyActive", message));
            return None;
        }
        Some("Replace") => {
            let replaced = observed
                .jobs
                .iter()
                .filter(|job| running.iter().any(|running| running.uid == job.metadata.uid));
            deletions.extend(replaced.map(|job| delete(job)));
            status.active = None;
        }
        _ => {}
    }
    let creation = Action::create(&job(cron, spec, name, time, zone));
    // Record the run in the same plan, because the Job may finish and be deleted before the next plan.
    let record = Action::patch_status_after(cron, json!({"status": {"lastScheduleTime": Time(time)}}));
    // A batch runs its first action alone, so these three steps follow each other.
    let run = Action::Batch(vec![creation, record]);
    Some(Action::Batch(vec![Action::Batch(deletions), run]))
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

fn job_name(cron: &CronJob, time: Timestamp) -> String {
    format!("{}-{}", cron.metadata.name(), time.as_second().div_euclid(60))
}

/// The time for which a Job was scheduled. A copy with another name wasn't scheduled.
fn scheduled(cron: &CronJob, job: &Job) -> Option<Timestamp> {
    let time: Timestamp = job.metadata.annotation(SCHEDULED)?.parse().ok()?;
    (job.metadata.name() == job_name(cron, time)).then_some(time)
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
        ..Deletion::new(Target::for_object(job))
    })
}

/// Normalizes a status for comparison: an empty `active` list equals an absent one.
fn normalized(status: &CronJobStatus) -> CronJobStatus {
    CronJobStatus {
        active: status.active.clone().filter(|active| !active.is_empty()),
        ..status.clone()
    }
}
