//! PodDisruptionBudget: determines how many pods may be evicted now. Source:
//! `pkg/controller/disruption/disruption.go` (1.36).

mod plan;
mod scale;
mod stale_condition;
#[cfg(test)]
mod tests;

pub use plan::{Observed, plan};
#[cfg(test)]
pub use scale::Scale;
pub use stale_condition::StaleConditionController;

use crate::action::Plan;
use crate::garbage_collector::Monitor;
use crate::object::{Key, MetaView, Object};
use crate::runner::{Cache, Context, Controller, Informers, SyncError, Watches};
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kuberules::selector::selects;
use scale::Workloads;
use std::sync::Arc;
use std::time::Duration;

/// How often scales are read again. Workloads of custom kinds aren't watched.
const RECHECK_INTERVAL: Duration = Duration::from_secs(30);
/// The delay before a scale that couldn't be found is looked up again.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

pub struct DisruptionController {
    budgets: Cache<PodDisruptionBudget>,
    pods: Cache<Pod>,
    workloads: Workloads,
}

impl DisruptionController {
    pub fn new(informers: &Informers, monitor: &Arc<Monitor>) -> Self {
        Self {
            budgets: informers.of(),
            pods: informers.of(),
            workloads: Workloads::new(informers, monitor),
        }
    }

    /// Requeues all budgets in the namespace of a changed object.
    fn watch_namespace<K: Object>(&self, watches: &mut Watches<'_>, cache: &Cache<K>) {
        let budgets = self.budgets.clone();
        watches.related(cache, move |object| {
            budgets.keys_in(object.meta().namespace(), |_| true)
        });
    }
}

impl Controller for DisruptionController {
    fn name(&self) -> &'static str {
        "disruption-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.objects(&self.budgets);
        self.watch_namespace(watches, &self.pods);
        self.watch_namespace(watches, &self.workloads.replica_sets);
        self.watch_namespace(watches, &self.workloads.deployments);
        self.watch_namespace(watches, &self.workloads.stateful_sets);
        self.watch_namespace(watches, &self.workloads.replication_controllers);
    }

    fn sync<'a>(&'a self, key: &'a Key, context: &'a Context) -> BoxFuture<'a, Result<Plan, SyncError>> {
        Box::pin(async move {
            let Some(budget) = self.budgets.get(key) else {
                return Ok(Plan::nothing());
            };
            let selector = budget.spec.as_ref().and_then(|spec| spec.selector.as_ref());
            let mut pods = self.pods.list_namespace(&key.namespace);
            pods.retain(|pod| {
                selector.is_some_and(|selector| selects(selector, pod.metadata.labels.as_ref()))
            });
            let (scales, again) = if budget.spec.as_ref().is_some_and(plan::needs_scales) {
                let scales = self.workloads.scales(&pods, &context.client).await;
                let again = if scales.is_ok() {
                    RECHECK_INTERVAL
                } else {
                    RETRY_INTERVAL
                };
                (scales, Some(again))
            } else {
                (Ok(Vec::new()), None)
            };
            let now = context.now;
            let mut plan = plan(&Observed {
                budget,
                pods,
                scales,
                now,
            });
            if let Some(again) = again {
                plan.schedule_requeue(again);
            }
            Ok(plan)
        })
    }
}
