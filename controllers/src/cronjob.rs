//! CronJob: creates a Job whenever its schedule is due.

mod plan;
mod schedule;
#[cfg(test)]
mod tests;

use crate::action::Plan;
use crate::object::Key;
use crate::runner::{Cache, Context, Controller, Informers, SyncError, Watches};
use futures::future::BoxFuture;
use k8s_openapi::api::batch::v1::{CronJob, Job};
use kube::Api;
use plan::{Observed, plan};

pub struct CronJobController {
    crons: Cache<CronJob>,
    jobs: Cache<Job>,
}

impl CronJobController {
    pub fn new(informers: &Informers) -> Self {
        Self {
            crons: informers.of(),
            jobs: informers.of(),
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
            let Some(cron) = self.crons.get(key) else {
                return Ok(Plan::nothing());
            };
            let mut jobs = self.jobs.list_namespace(&key.namespace);
            let active = cron
                .status
                .iter()
                .flat_map(|status| status.active.iter().flatten());
            for reference in active {
                let known = jobs.iter().any(|job| job.metadata.uid == reference.uid);
                if !known && let Some(name) = &reference.name {
                    // The cache may be stale, so ask the API server before concluding that an active Job no longer
                    // exists.
                    let api = Api::<Job>::namespaced(context.client.clone(), &key.namespace);
                    let live = api.get_opt(name).await?;
                    jobs.extend(
                        live.filter(|job| job.metadata.uid == reference.uid)
                            .map(std::sync::Arc::new),
                    );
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
