//! Validates an update of a Job's status (`ValidateJobStatusUpdate`, `getStatusValidationOptions`).
//!
//! These rules hold controllers that `managedBy` names to the behaviour of the built-in one.

use std::collections::BTreeSet;

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use jsontree::Value;
use kubeview::batch_v1::{Job, JobSpec, JobStatus, UncountedTerminatedPods};
use kubeview::{List, View};

use super::super::check;
use super::{indexes, is_indexed, is_true};
use crate::validation::check::items;

const COMPLETE: &str = "Complete";
const FAILED: &str = "Failed";
const FAILURE_TARGET: &str = "FailureTarget";
const CRITERIA_MET: &str = "SuccessCriteriaMet";
const SUSPENDED: &str = "Suspended";

pub(in super::super) fn job_status(new: &Value, old: &Value) -> ErrorList {
    let path = FieldPath::new("status");
    let mut errors = check::ratchet(new, old, |job| {
        let spec = Job::new(job).spec();
        let status = Job::new(job).status();
        let mut errors = counters(status, &path);
        errors.extend(conditions(status, &path));
        errors.extend(times(spec, status, &path));
        errors.extend(index_lists(spec, status, &path));
        errors
    });
    errors.extend(changes(Job::new(new), Job::new(old).status(), &path));
    errors
}

fn is_finished(status: JobStatus<'_>) -> bool {
    is_true(status, COMPLETE) || is_true(status, FAILED)
}

fn counters(status: JobStatus<'_>, path: &FieldPath) -> ErrorList {
    let numbers = [
        JobStatus::ACTIVE,
        JobStatus::SUCCEEDED,
        JobStatus::FAILED,
        JobStatus::READY,
        JobStatus::TERMINATING,
    ];
    let mut errors = check::not_negative(status, &numbers, path);
    let uncounted = status.uncounted_terminated_pods();
    let uncounted_path = path.child("uncountedTerminatedPods");
    let mut seen = BTreeSet::new();
    for list in [
        UncountedTerminatedPods::SUCCEEDED,
        UncountedTerminatedPods::FAILED,
    ] {
        for (uid, path) in items(uncounted.get_as::<List<&str>>(list), &uncounted_path.child(list)) {
            if uid.is_empty() {
                errors.push(FieldError::invalid(&path, uid, "must not be empty"));
            } else {
                errors.extend(check::unique(&mut seen, uid, &path));
            }
        }
    }
    if is_finished(status) {
        for field in [JobStatus::ACTIVE, JobStatus::TERMINATING] {
            if let count @ 1.. = status.get_as::<i64>(field) {
                let why = format!("{field}>0 is invalid for finished job");
                errors.push(FieldError::invalid(&path.child(field), count, why));
            }
        }
        if !uncounted.succeeded().is_empty() || !uncounted.failed().is_empty() {
            let why = "must be empty for finished job";
            errors.push(FieldError::invalid(
                &uncounted_path,
                uncounted.raw().cloned(),
                why,
            ));
        }
    }
    if let Some(ready) = status.ready().filter(|ready| *ready > status.active()) {
        errors.push(FieldError::invalid(
            &path.child("ready"),
            ready,
            "cannot set more ready pods than active",
        ));
    }
    errors
}

fn conditions(status: JobStatus<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let mut reject =
        |why: String| errors.push(FieldError::invalid_without_value(&path.child("conditions"), why));
    for success in [COMPLETE, CRITERIA_MET] {
        for failure in [FAILED, FAILURE_TARGET] {
            if is_true(status, success) && is_true(status, failure) {
                reject(format!("cannot set {success}=True and {failure}=true conditions"));
            }
        }
    }
    for (last, early) in [(FAILED, FAILURE_TARGET), (COMPLETE, CRITERIA_MET)] {
        if is_true(status, last) && !is_true(status, early) {
            reject(format!(
                "cannot set {last}=True condition without the {early}=true condition"
            ));
        }
    }
    errors
}

fn times(spec: JobSpec<'_>, status: JobStatus<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let at = path.child("completionTime");
    match (status.completion_time(), is_true(status, COMPLETE)) {
        (Some(time), false) => {
            let why = "cannot set completionTime when there is no Complete=True condition";
            errors.push(FieldError::invalid(&at, time, why));
        }
        (None, true) => errors.push(FieldError::required(
            &at,
            "completionTime is required for Complete jobs",
        )),
        _ => {}
    }
    // Decoded times are in UTC and have one format, so they can be compared as text.
    if let Some(time) = status
        .completion_time()
        .filter(|time| Some(*time) < status.start_time())
    {
        errors.push(FieldError::invalid(
            &at,
            time,
            "must be equal to or after `startTime`",
        ));
    }
    // Suspending a Job clears its start time. Unlike upstream, let it finish if its last pods end
    // at that moment.
    let never_starts =
        spec.suspend() == Some(true) && (spec.completions() == Some(0) || is_true(status, SUSPENDED));
    if is_finished(status) && status.start_time().is_none() && !never_starts {
        errors.push(FieldError::required(
            &path.child("startTime"),
            "startTime is required for finished job",
        ));
    }
    errors
}

fn index_lists(spec: JobSpec<'_>, status: JobStatus<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let mut reject = |field: &str, text: &str, why: String| {
        errors.push(FieldError::invalid(&path.child(field), text, why))
    };
    let completed = status.completed_indexes();
    if let Some(Err(why)) = spec.completions().map(|all| indexes::count(completed, all)) {
        reject(
            "completedIndexes",
            completed,
            format!("error parsing completedIndexes: {why}"),
        );
    }
    if !completed.is_empty() && !is_indexed(spec) {
        let why = "cannot set non-empty completedIndexes when non-indexed completion mode";
        reject("completedIndexes", completed, why.to_owned());
    }
    let Some(failed) = status.failed_indexes() else {
        return errors;
    };
    if spec.backoff_limit_per_index().is_none() {
        let why = "cannot set non-null failedIndexes when backoffLimitPerIndex is null";
        reject("failedIndexes", failed, why.to_owned());
    } else if let Some(Err(why)) = spec.completions().map(|all| indexes::count(failed, all)) {
        reject(
            "failedIndexes",
            failed,
            format!("error parsing failedIndexes: {why}"),
        );
    }
    if let Some(index) = spec
        .completions()
        .and_then(|all| indexes::first_common(completed, failed, all))
    {
        reject(
            "failedIndexes",
            failed,
            format!("failedIndexes and completedIndexes overlap at index: {index}"),
        );
    }
    errors
}

fn changes(job: Job<'_>, before: JobStatus<'_>, path: &FieldPath) -> ErrorList {
    let spec = job.spec();
    let now = job.status();
    let mut errors = ErrorList::new();
    let mut reject =
        |why: String| errors.push(FieldError::invalid_without_value(&path.child("conditions"), why));
    for kind in [FAILED, COMPLETE, FAILURE_TARGET] {
        if is_true(before, kind) && !is_true(now, kind) {
            reject(format!("cannot disable the terminal {kind}=True condition"));
        }
    }
    match (is_true(before, CRITERIA_MET), is_true(now, CRITERIA_MET)) {
        (true, false) => reject("cannot disable the SuccessCriteriaMet=True condition".to_owned()),
        (false, true) if is_true(before, COMPLETE) => {
            reject(
                "cannot set SuccessCriteriaMet=True for Job already has Complete=true conditions".to_owned(),
            );
        }
        _ => {}
    }
    if now.failed() < before.failed() {
        errors.push(FieldError::invalid(
            &path.child("failed"),
            now.failed(),
            "cannot decrease the failed counter",
        ));
    }
    // An elastic Job forgets the indexes that it loses when it is scaled down.
    let is_elastic = is_indexed(spec) && spec.completions() == spec.parallelism();
    if now.succeeded() < before.succeeded() && !is_elastic {
        let why = "cannot decrease the succeeded counter";
        errors.push(FieldError::invalid(
            &path.child("succeeded"),
            now.succeeded(),
            why,
        ));
    }
    if let (Some(time), Some(stored)) = (now.completion_time(), before.completion_time())
        && time != stored
    {
        errors.push(FieldError::invalid(
            &path.child("completionTime"),
            time,
            check::IMMUTABLE,
        ));
    }
    let mut conditions = now.conditions().iter();
    let resumes = is_true(before, SUSPENDED)
        && conditions.any(|condition| condition.type_() == SUSPENDED && condition.status() == "False");
    let restarts = before.start_time().is_some() && now.start_time() != before.start_time();
    if restarts && !resumes && spec.suspend() != Some(true) {
        let why = "field is immutable for unsuspended job once set";
        errors.push(FieldError::invalid(
            &path.child("startTime"),
            now.start_time(),
            why,
        ));
    }
    errors
}
