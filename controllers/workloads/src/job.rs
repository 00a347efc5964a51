//! Job: runs pods until enough of them have succeeded or too many have failed.

mod backoff;
mod creation;
mod ending;
mod failure_policy;
mod indexes;
mod plan;
mod tally;
#[cfg(test)]
mod tests;
mod ttl;

pub use backoff::Backoff;
pub use plan::{Observed, plan};
pub use ttl::TtlAfterFinishedController;

use crate::adoption;
use controllers_runtime::action::Plan;
use controllers_runtime::object::{Key, MetaView};
use controllers_runtime::runner::{Cache, Children, Context, Controller, Informers, Urgency, Watches};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use kubeclient::Index;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A finalizer that keeps a pod until its outcome is counted.
pub const TRACKING: &str = "batch.kubernetes.io/job-tracking";

pub struct JobController {
    jobs: Cache<Job>,
    pods: Cache<Pod>,
    owned_pods: Children<Pod>,
    /// The pods with the tracking finalizer, by [`tracker`].
    tracked_pods: Index<Pod>,
    backoffs: Mutex<BTreeMap<Key, Backoff>>,
}

impl JobController {
    pub fn new(informers: &Informers) -> Self {
        Self {
            jobs: informers.of(),
            pods: informers.of(),
            owned_pods: Children::new(&informers.of()),
            tracked_pods: informers.of::<Pod>().index("tracker", |pod| {
                Vec::from_iter(tracker(pod).map(|key| key.to_string()))
            }),
            backoffs: Mutex::default(),
        }
    }
}

/// The key whose plan removes the pod's tracking finalizer.
/// No Job has an empty name, so that stands for the pods of the namespace that have no owner.
fn tracker(pod: &Pod) -> Option<Key> {
    let meta = &pod.metadata;
    let owner = meta.controller().map_or("", |owner| &owner.name);
    meta.has_finalizer(TRACKING)
        .then(|| Key::new(meta.namespace(), owner))
}

impl Controller for JobController {
    fn name(&self) -> &'static str {
        "job-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.objects(&self.jobs);
        watches.children_paced(&self.pods, &self.jobs, Urgency::of_pod, |job, pod| {
            let wanted = job.spec.as_ref().and_then(|spec| spec.selector.as_ref());
            wanted.is_some_and(|wanted| adoption::selects(wanted, &pod.metadata))
        });
        watches.on(&self.pods, |change| {
            Vec::from_iter(
                change
                    .new
                    .as_deref()
                    .and_then(tracker)
                    .filter(|key| key.name.is_empty()),
            )
        });
    }

    fn plan(&self, key: &Key, context: &Context) -> Plan {
        let job = self.jobs.get(key);
        let uid = job.as_ref().map(|job| job.metadata.uid());
        let released = plan::release_abandoned(&key.name, uid, &self.tracked_pods.get(&key.to_string()));
        let mut backoff = self.backoffs.lock().remove(key).unwrap_or_default();
        let Some(mut job) = job else { return released };
        if context.injected_bug.is(support::Bug::ParallelismIgnored)
            && let Some(spec) = &mut Arc::make_mut(&mut job).spec
        {
            spec.parallelism = spec.completions;
        }
        let pods = self.owned_pods.claimable(job.as_ref());
        backoff.observe(&job, &pods);
        if backoff.has_failures() {
            self.backoffs.lock().insert(key.clone(), backoff.clone());
        }
        if !released.actions.is_empty() {
            // The changed pods requeue this key.
            return released;
        }
        plan(&Observed {
            job,
            pods,
            backoff,
            now: context.now,
        })
    }
}
