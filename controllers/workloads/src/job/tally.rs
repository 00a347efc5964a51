//! Counts each of a Job's succeeded and failed pods exactly once. Source:
//! `trackJobStatusAndRemoveFinalizers`, `getNewFinishedPods`, `isPodFailed` (1.36).

use super::TRACKING;
use super::backoff::{deleted_at, ended_at};
use super::creation::all_failures_of;
use super::ending::{condition, suspended_at};
use super::failure_policy::{Verdict, apply_failure_policy};
use super::indexes::{Indexes, index_of};
use controllers_runtime::object::MetaView;
use controllers_runtime::pod_state;
use k8s_openapi::api::batch::v1::{JobSpec, JobStatus};
use k8s_openapi::api::core::v1::Pod;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The most uids that `uncountedTerminatedPods` gets, so that the Job stays small.
/// Source: `MaxUncountedPods`.
const MAX_UNCOUNTED: usize = 500;

/// A summary of the pods of a Job.
#[derive(Default)]
pub struct Tally {
    pub active: Vec<Arc<Pod>>,
    /// The running pods that are being deleted.
    pub terminating: Vec<Arc<Pod>>,
    /// The failed pods that still have the tracking finalizer.
    pub failed_pods: Vec<Arc<Pod>>,
    last_failed: BTreeMap<i32, Arc<Pod>>,
    /// The number of succeeded pods, including those still in `uncountedTerminatedPods`.
    pub succeeded: i32,
    pub failed: i32,
    /// Completed indexes of an Indexed Job.
    pub completed: Indexes,
    /// Indexes that have failed permanently; `None` without `backoffLimitPerIndex`.
    pub failed_indexes: Option<Indexes>,
    /// Pods that are recorded in the new status or don't count, so their tracking finalizer can be removed.
    pub to_release: Vec<Arc<Pod>>,
    /// Failed pods that keep their finalizer until their failure count has been copied to a replacement pod.
    to_inherit: Vec<Arc<Pod>>,
    /// Whether all finished pods have been counted.
    pub settled: bool,
    /// The message of a matching `FailJob` rule of the pod failure policy.
    pub fail_job: Option<String>,
}

impl Tally {
    /// Tallies the Job's pods, and updates the counts and `uncountedTerminatedPods` in `status`.
    pub fn take(spec: &JobSpec, owned: &[Arc<Pod>], status: &mut JobStatus) -> Self {
        let indexed = spec.completion_mode.as_deref() == Some("Indexed");
        let mut uncounted = status.uncounted_terminated_pods.take().unwrap_or_default();
        let mut succeeded: BTreeSet<_> = uncounted
            .succeeded
            .take()
            .unwrap_or_default()
            .into_iter()
            .collect();
        let mut failed: BTreeSet<_> = uncounted.failed.take().unwrap_or_default().into_iter().collect();
        let held: BTreeSet<&str> = owned
            .iter()
            .filter(|pod| is_tracked(pod))
            .map(|pod| pod.metadata.uid())
            .collect();
        // A pod moves from `uncountedTerminatedPods` to the counter once its finalizer is gone.
        let settle = |noted: &mut BTreeSet<String>, count: &mut Option<i32>| {
            let before = noted.len();
            noted.retain(|uid| held.contains(uid.as_str()));
            let freed = i32::try_from(before - noted.len()).unwrap_or(i32::MAX);
            *count = Some(count.unwrap_or(0).saturating_add(freed)).filter(|&n| n > 0);
        };
        settle(&mut succeeded, &mut status.succeeded);
        settle(&mut failed, &mut status.failed);

        let completions = spec.completions.unwrap_or(0);
        let mut completed = Indexes::parse(
            status.completed_indexes.as_deref().unwrap_or_default(),
            completions,
        );
        let failed_before = Indexes::parse(status.failed_indexes.as_deref().unwrap_or_default(), completions);
        let suspension = suspended_at(spec, status);
        let has_failed = condition(status, "FailureTarget").is_some();
        let mut tally = Self::default();
        // The numbers of succeeded and failed pods that have to wait for room in the status.
        let mut more_succeeded = 0;
        let mut more_failed = 0;
        for pod in owned {
            if pod_state::is_active(pod) {
                tally.active.push(Arc::clone(pod));
            } else if !pod_state::is_finished(pod) {
                tally.terminating.push(Arc::clone(pod));
                // Someone else was quicker to delete a pod that the suspension stops anyway.
                if is_tracked(pod) && suspension.is_some_and(|since| deleted_at(pod) >= Some(since)) {
                    tally.to_release.push(Arc::clone(pod));
                    continue;
                }
            }
            let has_succeeded = pod_state::phase(pod) == "Succeeded";
            if !is_tracked(pod) || !(has_succeeded || is_failed(spec, pod)) {
                continue;
            }
            let index = index_of(pod).filter(|&index| indexed && index < completions);
            let counts = if has_succeeded {
                // An index can't be both completed and failed, and neither can a pod that a failed Job stops.
                let is_stopped = has_failed && failed.contains(pod.metadata.uid());
                if let Some(index) = index.filter(|&index| !is_stopped && !failed_before.contains(index)) {
                    completed.insert(index);
                }
                !indexed
            } else {
                tally.failed_pods.push(Arc::clone(pod));
                if let Verdict::FailJob(message) = apply_failure_policy(spec, pod) {
                    tally.fail_job.get_or_insert(message);
                }
                counts_as_failure(spec, pod)
            };
            // The first outcome counts. A pod that was noted as failed while it was terminating
            // may still exit with 0.
            let uid = pod.metadata.uid();
            if counts && !succeeded.contains(uid) && !failed.contains(uid) {
                let is_full = succeeded.len() + failed.len() >= MAX_UNCOUNTED;
                let (noted, more) = if has_succeeded {
                    (&mut succeeded, &mut more_succeeded)
                } else {
                    (&mut failed, &mut more_failed)
                };
                if is_full {
                    *more += 1;
                    continue;
                }
                noted.insert(uid.to_owned());
            }
            tally.to_release.push(Arc::clone(pod));
        }
        if indexed {
            status.completed_indexes = Some(completed.to_string()).filter(|text| !text.is_empty());
            status.succeeded = Some(completed.len()).filter(|&n| n > 0);
        }
        let noted = |set: &BTreeSet<String>| i32::try_from(set.len()).unwrap_or(i32::MAX);
        tally.succeeded = status
            .succeeded
            .unwrap_or(0)
            .saturating_add(noted(&succeeded))
            .saturating_add(more_succeeded);
        tally.failed = status
            .failed
            .unwrap_or(0)
            .saturating_add(noted(&failed))
            .saturating_add(more_failed);
        tally.settled = succeeded.is_empty() && failed.is_empty() && tally.to_release.is_empty();
        tally.completed = completed;
        tally.failed_indexes = failed_indexes(spec, &tally, status);
        tally.last_failed = last_by_index(&tally.failed_pods);
        tally.keep_until_replaced(spec);
        let list =
            |set: BTreeSet<String>| Some(set.into_iter().collect::<Vec<_>>()).filter(|all| !all.is_empty());
        uncounted.succeeded = list(succeeded);
        uncounted.failed = list(failed);
        status.uncounted_terminated_pods = Some(uncounted);
        tally
    }

    /// The last failed pod of an index.
    pub fn last_failed(&self, index: i32) -> Option<&Arc<Pod>> {
        self.last_failed.get(&index)
    }

    /// Keeps the finalizer on the last failed pod of each index that still needs a replacement.
    /// Source: `getPodsWithDelayedDeletionPerIndex` (1.36).
    fn keep_until_replaced(&mut self, spec: &JobSpec) {
        if spec.backoff_limit_per_index.is_none() {
            return;
        }
        let completions = spec.completions.unwrap_or(0);
        let active: BTreeSet<i32> = self.active.iter().filter_map(|pod| index_of(pod)).collect();
        let (kept, released): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.to_release).into_iter().partition(|pod| {
                let waits = index_of(pod).filter(|&index| {
                    index < completions
                        && !active.contains(&index)
                        && !self.completed.contains(index)
                        && !self
                            .failed_indexes
                            .as_ref()
                            .is_some_and(|failed| failed.contains(index))
                });
                let last = waits.and_then(|index| self.last_failed(index));
                last.is_some_and(|last| last.metadata.uid() == pod.metadata.uid())
            });
        self.to_inherit = kept;
        self.to_release = released;
    }

    /// The terminating pods whose outcome would otherwise be awaited.
    fn awaited(&self, spec: &JobSpec) -> Vec<Arc<Pod>> {
        let released: BTreeSet<&str> = self.to_release.iter().map(|pod| pod.metadata.uid()).collect();
        let mut awaited = self.terminating.clone();
        awaited
            .retain(|pod| is_tracked(pod) && !is_failed(spec, pod) && !released.contains(pod.metadata.uid()));
        awaited
    }

    /// For a Job that has succeeded or is being deleted: no pod waits for its outcome or its replacement.
    /// Source: `canRemoveFinalizer` (1.36).
    pub fn release_without_waiting(&mut self, spec: &JobSpec) {
        self.to_release.append(&mut self.to_inherit);
        let awaited = self.awaited(spec);
        self.to_release.extend(awaited);
    }

    /// For a Job that has failed: its unfinished pods count as failed, and the terminating ones are released.
    /// Source: `trackJobStatusAndRemoveFinalizers` (1.36).
    pub fn fail_unfinished_pods(&mut self, spec: &JobSpec, status: &mut JobStatus) {
        self.to_release.append(&mut self.to_inherit);
        let uncounted = status.uncounted_terminated_pods.get_or_insert_default();
        let mut failed: BTreeSet<_> = uncounted.failed.take().unwrap_or_default().into_iter().collect();
        let room = MAX_UNCOUNTED.saturating_sub(uncounted.succeeded.as_ref().map_or(0, Vec::len));
        let mut unfinished = self.awaited(spec);
        unfinished.extend(self.active.iter().filter(|pod| is_tracked(pod)).cloned());
        for pod in unfinished {
            if counts_as_failure(spec, &pod) && !failed.contains(pod.metadata.uid()) {
                if failed.len() >= room {
                    continue;
                }
                failed.insert(pod.metadata.uid().to_owned());
            }
            if pod.metadata.is_terminating() {
                self.to_release.push(pod);
            }
        }
        uncounted.failed = Some(failed.into_iter().collect::<Vec<_>>()).filter(|all| !all.is_empty());
    }
}

/// Whether the pod has the tracking finalizer.
pub fn is_tracked(pod: &Pod) -> bool {
    pod.metadata.has_finalizer(TRACKING)
}

/// Whether the failure of this pod adds to `status.failed`.
fn counts_as_failure(spec: &JobSpec, pod: &Pod) -> bool {
    let has_place = spec.completion_mode.as_deref() != Some("Indexed")
        || index_of(pod).is_some_and(|index| index < spec.completions.unwrap_or(0));
    has_place && apply_failure_policy(spec, pod) != Verdict::Ignore
}

/// Whether a pod counts as failed. By default, a pod does so as soon as it is being deleted.
pub fn is_failed(spec: &JobSpec, pod: &Pod) -> bool {
    match pod_state::phase(pod) {
        "Failed" => true,
        "Succeeded" => false,
        _ => pod.metadata.is_terminating() && !replaces_only_failed(spec),
    }
}

pub fn replaces_only_failed(spec: &JobSpec) -> bool {
    spec.pod_replacement_policy.as_deref() == Some("Failed") || spec.pod_failure_policy.is_some()
}

/// Indexes that have failed more often than allowed.
/// Source: `backoff_utils.go`, `indexed_job_utils.go` (1.36).
fn failed_indexes(spec: &JobSpec, tally: &Tally, status: &mut JobStatus) -> Option<Indexes> {
    let limit = spec.backoff_limit_per_index?;
    let completions = spec.completions.unwrap_or(0);
    let mut failed = Indexes::parse(status.failed_indexes.as_deref().unwrap_or_default(), completions);
    // The pods that a failed Job stops aren't failures of their indexes.
    let has_failed = condition(status, "FailureTarget").is_some();
    for pod in tally.failed_pods.iter().filter(|_| !has_failed) {
        let Some(index) = index_of(pod).filter(|&index| index < completions) else {
            continue;
        };
        let verdict = apply_failure_policy(spec, pod);
        let failures =
            super::creation::failures_of(pod).saturating_add(i32::from(verdict != Verdict::Ignore));
        if (verdict == Verdict::FailIndex || failures > limit) && !tally.completed.contains(index) {
            failed.insert(index);
        }
    }
    status.failed_indexes = Some(failed.to_string());
    Some(failed)
}

fn last_by_index(failed: &[Arc<Pod>]) -> BTreeMap<i32, Arc<Pod>> {
    let mut failed = failed.to_vec();
    failed.sort_by_cached_key(|pod| (all_failures_of(pod), ended_at(pod)));
    let mut last = BTreeMap::new();
    last.extend(failed.into_iter().filter_map(|pod| Some((index_of(&pod)?, pod))));
    last
}
