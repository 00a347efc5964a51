//! PodDisruptionBudget: determines how many pods may be evicted now. Source:
//! `pkg/controller/disruption/disruption.go` (1.36).

mod plan;
mod scale;
mod stale_condition;
#[cfg(test)]
mod tests;

pub use plan::{Observed, plan};
pub use scale::Scale;
pub use stale_condition::StaleConditionController;

use crate::garbage_collector::Monitor;
use controllers_runtime::action::{Action, Plan};
use controllers_runtime::object::{Key, MetaView, Object};
use controllers_runtime::runner::{
    Cache, Children, Context, Controller, Informers, Labeled, Selectors, SyncError, Urgency, Watches,
};
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kubeclient::Change;
use scale::Workloads;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// How often scales are read again. Workloads of custom kinds aren't watched.
const RECHECK_INTERVAL: Duration = Duration::from_secs(30);
/// The delay before a scale that couldn't be found is looked up again.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// How many pods of a budget are checked for other budgets. It bounds the cost of a plan.
const OVERLAP_SAMPLES: usize = 8;

pub struct DisruptionController {
    budgets: Cache<PodDisruptionBudget>,
    selectors: Selectors<PodDisruptionBudget>,
    pods: Cache<Pod>,
    labeled_pods: Labeled<Pod>,
    workloads: Workloads,
}

impl DisruptionController {
    pub fn new(informers: &Informers, monitor: &Arc<Monitor>) -> Self {
        Self {
            budgets: informers.cache(),
            selectors: Selectors::new(&informers.cache()),
            pods: informers.cache(),
            labeled_pods: Labeled::new(&informers.cache()),
            workloads: Workloads::new(informers, monitor),
        }
    }

    /// Requeues the budgets of a workload's pods, unless only the workload's status has changed.
    fn watch_workloads<K: Object>(&self, watches: &mut Watches<'_>, cache: &Cache<K>) {
        let budgets = Selectors::new(&self.budgets);
        let sets = Children::new(&self.workloads.replica_sets);
        let pods = Children::new(&self.pods);
        let urgency = |change: &Change<K>| match Urgency::for_object(change) {
            Urgency::Now => Urgency::Now,
            _ => Urgency::Never,
        };
        watches.paced(cache, urgency, move |change| {
            let states = [&change.old, &change.new].into_iter().flatten();
            let mut keys = BTreeSet::new();
            for meta in states
                .map(|state| state.meta())
                .filter(|meta| budgets.exist_in(meta.namespace()))
            {
                let sets = sets.owned_by(meta.namespace(), meta.uid());
                let owners = sets.iter().map(|set| set.metadata.uid()).chain([meta.uid()]);
                let pods = owners.flat_map(|uid| pods.owned_by(meta.namespace(), uid));
                keys.extend(pods.flat_map(|pod| budgets_of(&budgets, &pod)));
            }
            keys.into_iter().collect::<Vec<_>>()
        });
    }
}

fn budgets_of(budgets: &Selectors<PodDisruptionBudget>, pod: &Pod) -> Vec<Key> {
    let candidates = budgets.candidates(&pod.metadata);
    candidates
        .iter()
        .map(|budget| Key::from_meta(&budget.metadata))
        .collect()
}

impl Controller for DisruptionController {
    fn name(&self) -> &'static str {
        "disruption-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.objects(&self.budgets);
        let budgets = Selectors::new(&self.budgets);
        watches.paced(&self.pods, Urgency::for_pod, move |change| {
            let states = [&change.old, &change.new].into_iter().flatten();
            states.flat_map(|pod| budgets_of(&budgets, pod)).collect()
        });
        self.watch_workloads(watches, &self.workloads.replica_sets);
        self.watch_workloads(watches, &self.workloads.deployments);
        self.watch_workloads(watches, &self.workloads.stateful_sets);
        self.watch_workloads(watches, &self.workloads.replication_controllers);
    }

    fn sync<'a>(&'a self, key: &'a Key, context: &'a Context) -> BoxFuture<'a, Result<Plan, SyncError>> {
        Box::pin(async move {
            let Some(budget) = self.budgets.get(key) else {
                return Ok(Plan::nothing());
            };
            let pods = self.labeled_pods.selected_by(budget.as_ref());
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
            let observed = Observed {
                budget,
                pods,
                scales,
                now,
            };
            let mut plan = plan(&observed);
            if matches!(plan.actions.first(), Some(Action::UpdateStatus(_))) {
                let mut samples = observed.pods.iter().take(OVERLAP_SAMPLES);
                let overlap = samples
                    .find_map(|pod| plan::overlap_event(pod, &self.selectors.candidates(&pod.metadata)));
                plan.actions.extend(overlap);
            }
            if let Some(again) = again {
                plan.schedule_requeue(again);
            }
            Ok(plan)
        })
    }
}
