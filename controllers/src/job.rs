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

use crate::action::Plan;
use crate::adoption;
use crate::object::{Key, MetaView};
use crate::runner::{Cache, Context, Controller, Informers, Watches};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use parking_lot::Mutex;
use std::collections::BTreeMap;

/// A finalizer that keeps a pod until its outcome is counted.
pub const TRACKING: &str = "batch.kubernetes.io/job-tracking";

pub struct JobController {
    jobs: Cache<Job>,
    pods: Cache<Pod>,
    backoffs: Mutex<BTreeMap<Key, Backoff>>,
}

impl JobController {
    pub fn new(informers: &Informers) -> Self {
        Self {
            jobs: informers.of(),
            pods: informers.of(),
            backoffs: Mutex::default(),
        }
    }
}

impl Controller for JobController {
    fn name(&self) -> &'static str {
        "job-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.objects(&self.jobs);
        watches.children(&self.pods, &self.jobs, |job, pod| {
            let wanted = job.spec.as_ref().and_then(|spec| spec.selector.as_ref());
            wanted.is_some_and(|wanted| adoption::selects(wanted, &pod.metadata))
        });
        // No Job has an empty name, so this key stands for the pods of the namespace that have no owner.
        watches.on(&self.pods, |change| {
            let metadata = change.new.iter().map(|pod| &pod.metadata);
            let lost = metadata.filter(|meta| meta.has_finalizer(TRACKING) && meta.controller().is_none());
            lost.map(|meta| Key::new(meta.namespace(), "")).collect()
        });
    }

    fn plan(&self, key: &Key, context: &Context) -> Plan {
        let pods = self.pods.list_namespace(&key.namespace);
        let job = self.jobs.get(key);
        let uid = job.as_ref().map(|job| job.metadata.uid());
        let released = plan::release_abandoned(&key.name, uid, &pods);
        let mut backoff = self.backoffs.lock().remove(key).unwrap_or_default();
        let Some(job) = job else { return released };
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
