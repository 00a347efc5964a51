//! CronJob: creates a Job whenever its schedule is due.

mod plan;
mod schedule;
#[cfg(test)]
mod tests;

use controllers_runtime::action::Plan;
use controllers_runtime::object::{Key, MetaView};
use controllers_runtime::path_segment::valid_name;
use controllers_runtime::runner::{
    Cache, Children, Context, Controller, Informers, Stems, SyncError, Watches, distinct,
};
use futures::future::BoxFuture;
use k8s_openapi::api::batch::v1::{CronJob, Job};
use kube::Api;
use plan::{Observed, plan};
use std::sync::Arc;

pub struct CronJobController {
    crons: Cache<CronJob>,
    jobs: Cache<Job>,
    owned_jobs: Children<Job>,
    named_jobs: Stems<Job>,
}

impl CronJobController {
    pub fn new(informers: &Informers) -> Self {
        Self {
            crons: informers.cache(),
            jobs: informers.cache(),
            owned_jobs: Children::new(&informers.cache()),
            named_jobs: Stems::numbered(&informers.cache()),
        }
    }
}

impl Controller for CronJobController {
    fn name(&self) -> &'static str {
        "cronjob-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.objects(&self.crons);
        watches.children(&self.jobs, &self.crons, |_, _| false);
    }

    fn sync<'a>(&'a self, key: &'a Key, context: &'a Context) -> BoxFuture<'a, Result<Plan, SyncError>> {
        Box::pin(async move {
            let Some(mut cron) = self.crons.get(key) else {
                return Ok(Plan::nothing());
            };
            if context.injected_bug.is(support::Bug::CronRunsOverlap) {
                Arc::make_mut(&mut cron).spec.concurrency_policy = None;
            }
            let owned = self.owned_jobs.owned_by(&key.namespace, cron.metadata.uid());
            let mut jobs = distinct(
                owned
                    .into_iter()
                    .chain(self.named_jobs.get(&key.namespace, &key.name)),
            );
            let active = cron
                .status
                .iter()
                .flat_map(|status| status.active.iter().flatten());
            for reference in active {
                let known = jobs.iter().any(|job| job.metadata.uid == reference.uid);
                let name = reference
                    .name
                    .as_deref()
                    .filter(|name| !known && !name.is_empty());
                if let Some(name) = name.and_then(|name| valid_name(name).ok()) {
                    // The cache may be stale, so ask the API server before concluding that an
                    // active Job no longer exists.
                    let api = Api::<kubeclient::Precompiled<Job>>::namespaced(
                        context.client.clone(),
                        &key.namespace,
                    );
                    let live = api.get_opt(name).await?.map(|job| job.0);
                    jobs.extend(live.filter(|job| job.metadata.uid == reference.uid).map(Arc::new));
                }
            }
            Ok(plan(&Observed {
                cron,
                jobs,
                now: context.now,
            }))
        })
    }
}
