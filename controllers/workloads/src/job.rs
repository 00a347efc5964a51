//! Job: runs pods until enough of them have succeeded or too many have failed.

mod abandoned;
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

pub use backoff::{Backoff, INITIAL_BACKOFF};
pub use plan::{Observed, plan};
pub use ttl::TtlAfterFinishedController;

use crate::adoption;
use controllers_runtime::action::Plan;
use controllers_runtime::object::{Key, MetaView};
use controllers_runtime::path_segment::valid_name;
use controllers_runtime::runner::{
    Cache, Children, Context, Controller, Informers, SyncError, Urgency, Watches,
};
use futures::future::BoxFuture;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kubeclient::Index;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A finalizer that keeps a pod until its outcome is counted.
pub const TRACKING: &str = "batch.kubernetes.io/job-tracking";

pub struct JobController {
    jobs: Cache<Job>,
    pods: Cache<Pod>,
    owned_pods: Children<Pod>,
    /// The pods with the tracking finalizer, by [`abandoned::job_of_pod`].
    tracked_pods: Index<Pod>,
    initial_backoff: Duration,
    backoffs: Mutex<BTreeMap<Key, Backoff>>,
}

impl JobController {
    /// `initial_backoff` is the delay before the first failed pod of a Job is replaced.
    pub fn new(informers: &Informers, initial_backoff: Duration) -> Self {
        Self {
            jobs: informers.cache(),
            pods: informers.cache(),
            owned_pods: Children::new(&informers.cache()),
            tracked_pods: informers.cache::<Pod>().index("tracker", |pod| {
                abandoned::job_of_pod(pod)
                    .map(|key| key.to_string())
                    .into_iter()
                    .collect::<Vec<_>>()
            }),
            initial_backoff,
            backoffs: Mutex::default(),
        }
    }

    fn plan_job(&self, key: &Key, context: &Context) -> Plan {
        let known = self.backoffs.lock().remove(key);
        let Some(mut job) = self.jobs.get(key) else {
            return Plan::nothing();
        };
        if context.injected_bug.is(support::Bug::ParallelismIgnored)
            && let Some(spec) = &mut Arc::make_mut(&mut job).spec
        {
            spec.parallelism = spec.completions;
        }
        let pods = self.owned_pods.claimable(job.as_ref());
        let mut backoff = known.unwrap_or_else(|| Backoff::new(self.initial_backoff));
        backoff.observe(&job, &pods);
        if backoff.has_failures() {
            self.backoffs.lock().insert(key.clone(), backoff.clone());
        }
        plan(&Observed {
            job,
            pods,
            backoff,
            now: context.now,
        })
    }

    async fn plan_abandoned_pods(&self, job: &Key, context: &Context) -> Result<Plan, SyncError> {
        let mut pods = self.tracked_pods.get(&job.to_string());
        let cached = self.jobs.get(job);
        pods.retain(|pod| abandoned::is_abandoned(pod, cached.as_ref().map(|job| job.metadata.uid())));
        // The pod of a Job that another controller manages may reach the caches before its Job.
        let live = match valid_name(&job.name) {
            Ok(name) if !name.is_empty() && !pods.is_empty() => {
                let api =
                    Api::<kubeclient::Precompiled<Job>>::namespaced(context.client.clone(), &job.namespace);
                api.get_opt(name).await?.map(|job| job.0)
            }
            _ => None,
        };
        let pods = context.rotated_after_failure(pods);
        Ok(abandoned::plan(
            &pods,
            live.as_ref().map(|job| job.metadata.uid()),
        ))
    }
}

impl Controller for JobController {
    fn name(&self) -> &'static str {
        "job-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.objects(&self.jobs);
        watches.children_paced(&self.pods, &self.jobs, Urgency::for_pod, |job, pod| {
            let wanted = job.spec.as_ref().and_then(|spec| spec.selector.as_ref());
            wanted.is_some_and(|wanted| adoption::selects(wanted, &pod.metadata))
        });
        watches.on(&self.jobs, |change| {
            let uid = change.new.as_deref().map(|job| job.metadata.uid());
            let gone = change
                .old
                .as_deref()
                .filter(|old| Some(old.metadata.uid()) != uid);
            gone.map(|job| abandoned::key(&Key::from_meta(&job.metadata)))
                .into_iter()
                .collect::<Vec<_>>()
        });
        let jobs = self.jobs.clone();
        watches.on(&self.pods, move |change| {
            let lost = change.new.as_deref().and_then(|pod| {
                let key = abandoned::job_of_pod(pod)?;
                let job = jobs.get(&key);
                let uid = job.as_ref().map(|job| job.metadata.uid());
                abandoned::is_abandoned(pod, uid).then(|| abandoned::key(&key))
            });
            lost.into_iter().collect::<Vec<_>>()
        });
    }

    fn sync<'a>(&'a self, key: &'a Key, context: &'a Context) -> BoxFuture<'a, Result<Plan, SyncError>> {
        Box::pin(async move {
            match abandoned::job_of_key(key) {
                Some(job) => self.plan_abandoned_pods(&job, context).await,
                None => Ok(self.plan_job(key, context)),
            }
        })
    }
}
