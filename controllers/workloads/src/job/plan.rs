//! The plan for one Job. Source: `pkg/controller/job/job_controller.go` `syncJob`, `manageJob`,
//! `trackJobStatusAndRemoveFinalizers` (1.36).
//!
//! Invariants:
//! - A finished pod is counted exactly once. First its uid is written to the Job's status, then its finalizer
//!   is removed, and only then is the counter incremented.
//! - `Complete` and `Failed` are written only when no pod is running any more and nothing is left to count.

use super::ending::{self, Outcome};
use super::tally::Tally;
use super::{Backoff, TRACKING, creation};
use crate::adoption;
use controllers_runtime::action::{Action, Plan};
use controllers_runtime::object::{MetaView, controller_reference};
use controllers_runtime::pod_state;
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{Job, JobSpec, JobStatus};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use kuberules::selector;
use serde_json::json;
use std::collections::BTreeSet;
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
    let Some(wanted) = spec
        .selector
        .as_ref()
        .filter(|wanted| !selector::is_empty(wanted) && !managed_elsewhere)
    else {
        return Plan::nothing();
    };
    let reference = controller_reference::<Job>(&job.metadata);
    let before = job.status.clone().unwrap_or_default();
    let pods = observed.pods.iter().cloned();
    if ending::is_finished(&before) {
        // The Job has finished and its counts are final, so only remove the finalizers from its
        // remaining pods.
        return release_all(pods.filter(|pod| pod.metadata.is_controlled_by(job.metadata.uid())));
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
    if ending.is_some() || job.metadata.is_terminating() {
        let nobody_inherits = std::mem::take(&mut tally.to_inherit);
        tally.to_release.extend(nobody_inherits);
    }
    let stops = ending.is_some() || suspended;
    if ending.as_ref().is_some_and(|ending| !ending.success) {
        tally.fail_active_pods(spec, &mut status);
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
    plan.actions.batch(tally.to_release.iter().map(release));
    if job.metadata.is_terminating() {
        let unfinished = tally.active.iter().chain(&tally.terminating);
        let released: BTreeSet<&str> = tally.to_release.iter().map(|pod| pod.metadata.uid()).collect();
        let rest = unfinished.filter(|pod| !released.contains(pod.metadata.uid()));
        plan.actions.append(release_all(rest.cloned()).actions);
        return plan;
    }
    if stops {
        stop(&mut plan, &tally.active);
    } else {
        creation::balance(&mut plan, observed, spec, &tally);
    }
    plan
}

/// Removes the tracking finalizer from pods that name the Job `name` as their controller, but not its current
/// `uid`. If `name` is empty, does so for pods without a controller. Source: `handleSingleOrphanPod` (1.36).
pub fn release_abandoned(name: &str, uid: Option<&str>, pods: &[Arc<Pod>]) -> Plan {
    let is_abandoned = |pod: &&Arc<Pod>| match pod.metadata.controller() {
        Some(owner) => {
            (
                owner.api_version.as_str(),
                owner.kind.as_str(),
                owner.name.as_str(),
            ) == ("batch/v1", "Job", name)
                && Some(owner.uid.as_str()) != uid
        }
        None => name.is_empty(),
    };
    release_all(pods.iter().filter(is_abandoned).cloned())
}

/// Removes the tracking finalizer from those pods that have it.
fn release_all(pods: impl Iterator<Item = Arc<Pod>>) -> Plan {
    let held = pods.filter(|pod| pod.metadata.has_finalizer(TRACKING));
    let mut plan = Plan::nothing();
    plan.actions.batch(held.map(|pod| release(&pod)));
    plan
}

/// Removes the tracking finalizer from a pod.
fn release(pod: &Arc<Pod>) -> Action {
    let mut finalizers = pod.metadata.finalizers.clone().unwrap_or_default();
    finalizers.retain(|finalizer| finalizer != TRACKING);
    let finalizers = Some(finalizers).filter(|all| !all.is_empty());
    Action::patch_seen(pod.as_ref(), json!({"metadata": {"finalizers": finalizers}}))
}

/// Deletes running pods without counting them. Their finalizers are removed first.
pub fn stop(plan: &mut Plan, pods: &[Arc<Pod>]) {
    // A pod's finalizer removal and deletion must fit into the same plan, because the next plan may choose
    // other pods. The deletions trigger the next plan, which handles the remaining pods.
    let pods = &pods[..pods.len().min((plan.actions.room() / 2).max(1))];
    let held = pods.iter().filter(|pod| pod.metadata.has_finalizer(TRACKING));
    // The finalizers go first, because a deleted pod that still has one would count as failed.
    plan.actions.batch(held.map(release));
    plan.actions
        .batch(pods.iter().map(|pod| Action::delete(pod.as_ref())));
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
