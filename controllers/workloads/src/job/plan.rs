//! The plan for one Job. Source: `pkg/controller/job/job_controller.go` `syncJob`, `manageJob`,
//! `trackJobStatusAndRemoveFinalizers` (1.36).
//!
//! Invariants:
//! - A finished pod is counted exactly once. First its uid is written to the Job's status, then its finalizer
//!   is removed, and only then is the counter incremented.
//! - `Complete` and `Failed` are written only when no pod is running any more and nothing is left to count.
//! - The writes of pods are one sweep, so a rejected one doesn't hold up the others.

use super::ending::{self, Outcome};
use super::tally::{Tally, is_tracked};
use super::{Backoff, TRACKING, creation};
use crate::adoption;
use controllers_runtime::action::{Action, Actions, Plan};
use controllers_runtime::object::{MetaView, controller_reference};
use controllers_runtime::pod_state;
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{Job, JobSpec, JobStatus};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use kuberules::selector;
use serde_json::json;
use std::sync::Arc;

pub struct Observed {
    pub job: Arc<Job>,
    /// The pods that the Job may claim.
    pub pods: Vec<Arc<Pod>>,
    pub backoff: Backoff,
    pub now: Timestamp,
}

pub fn plan(observed: &Observed) -> Plan {
    let job = observed.job.as_ref();
    let Some(spec) = &job.spec else {
        return Plan::nothing();
    };
    let managed_elsewhere = spec
        .managed_by
        .as_deref()
        .is_some_and(|by| by != "kubernetes.io/job-controller");
    let Some(wanted) = spec.selector.as_ref().filter(|_| !managed_elsewhere) else {
        return Plan::nothing();
    };
    let reference = controller_reference::<Job>(&job.metadata);
    let before = job.status.clone().unwrap_or_default();
    let pods = observed.pods.iter().cloned();
    if ending::is_finished(&before) {
        // The Job has finished and its counts are final, so only remove the finalizers from its
        // remaining pods.
        let own = pods.filter(|pod| pod.metadata.is_controlled_by(job.metadata.uid()));
        let held = own.filter(|pod| is_tracked(pod));
        let mut plan = Plan::nothing();
        plan.actions.sweep(held.map(|pod| release(&pod)));
        return plan;
    }
    let matches = |meta: &ObjectMeta| selector::selects(wanted, meta.labels.as_ref());
    let claimed = adoption::claim_with_finalizer(job, &reference, pods, matches, Some(TRACKING));
    if !claimed.actions.is_empty() {
        return claimed.actions.into();
    }
    let mut status = before.clone();
    let mut tally = Tally::take(spec, &claimed.owned, &mut status);
    let mut plan = Plan::nothing().with_event_owner(job);
    let suspended = spec.suspend.unwrap_or(false);
    if status.start_time.is_none() && !suspended {
        status.start_time = Some(Time(observed.now));
    }
    let ending = ending::decide(observed, spec, &status, &tally);
    let succeeds = ending.as_ref().map(|ending| ending.success);
    if succeeds == Some(false) {
        tally.fail_unfinished_pods(spec, &mut status);
    } else if succeeds.is_some() || job.metadata.is_terminating() {
        tally.release_without_waiting(spec);
    }
    describe(observed, spec, &mut status, &tally, ending);
    if let Some(wait) = ending::until_deadline(spec, &status, observed.now) {
        plan.schedule_requeue(wait);
    }
    if normalized(&status) != normalized(&before) {
        let events = ending::condition_events(job, &before, &status);
        let mut updated = job.clone();
        updated.status = Some(status);
        plan.push(Action::update_status(&updated));
        plan.actions.extend(events);
    }
    // Remove finalizers after the status update, because a pod must be recorded in the status first.
    let mut writes: Actions = tally.to_release.iter().map(release).collect();
    match succeeds {
        // These pods count as failed, so they may keep their finalizers until the next plan.
        Some(false) => writes.extend(tally.active.iter().map(|pod| Action::delete(pod.as_ref()))),
        Some(true) => stop(&mut writes, &tally.active),
        None if job.metadata.is_terminating() => {
            writes.extend(tally.active.iter().filter(|pod| is_tracked(pod)).map(release));
        }
        None if suspended => stop(&mut writes, &tally.active),
        None => {
            if let Some(wait) = creation::balance(&mut writes, observed, spec, &tally) {
                plan.schedule_requeue(wait);
            }
        }
    }
    plan.actions.append_sweep(writes);
    plan
}

/// Removes the tracking finalizer from a pod.
pub fn release(pod: &Arc<Pod>) -> Action {
    let mut finalizers = pod.metadata.finalizers.clone().unwrap_or_default();
    finalizers.retain(|finalizer| finalizer != TRACKING);
    let finalizers = Some(finalizers).filter(|all| !all.is_empty());
    Action::patch_seen(pod.as_ref(), json!({"metadata": {"finalizers": finalizers}}))
}

/// Deletes running pods without counting them.
pub fn stop(writes: &mut Actions, pods: &[Arc<Pod>]) {
    // A pod's finalizer removal and deletion must fit into the same plan as the status, because the next
    // plan may choose other pods. The deletions trigger the next plan, which handles the remaining pods.
    let fitting = (writes.room().saturating_sub(1) / 2).max(1);
    for pod in pods.iter().take(fitting) {
        // A deleted pod that still has its finalizer would count as failed. A batch runs its first action
        // alone.
        let released = is_tracked(pod).then(|| release(pod));
        writes.batch(released.into_iter().chain([Action::delete(pod.as_ref())]));
    }
}

fn describe(
    observed: &Observed,
    spec: &JobSpec,
    status: &mut JobStatus,
    tally: &Tally,
    ending: Option<Outcome>,
) {
    let count = |n: usize| Some(i32::try_from(n).unwrap_or(i32::MAX));
    let ready = tally.active.iter().filter(|pod| pod_state::is_ready(pod)).count();
    status.active = count(tally.active.len()).filter(|&n| n > 0);
    status.ready = count(ready);
    status.terminating = count(tally.terminating.len());
    match ending {
        Some(ending) => ending::write(ending, status, tally, observed.now),
        // The pods of a Job that is being deleted are neither stopped nor started.
        None if observed.job.metadata.is_terminating() => {}
        None => ending::suspension(spec, status, observed.now),
    }
}

/// Normalizes a status for comparison: absent fields equal zero or empty ones.
fn normalized(status: &JobStatus) -> JobStatus {
    let zero = |n: Option<i32>| Some(n.unwrap_or(0));
    let mut uncounted = status.uncounted_terminated_pods.clone().unwrap_or_default();
    uncounted.failed.get_or_insert_default();
    uncounted.succeeded.get_or_insert_default();
    JobStatus {
        active: zero(status.active),
        succeeded: zero(status.succeeded),
        failed: zero(status.failed),
        ready: zero(status.ready),
        terminating: zero(status.terminating),
        completed_indexes: Some(status.completed_indexes.clone().unwrap_or_default()),
        conditions: Some(status.conditions.clone().unwrap_or_default()),
        uncounted_terminated_pods: Some(uncounted),
        ..status.clone()
    }
}
