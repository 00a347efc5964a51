//! Deployment: a ReplicaSet for each version of the pod template, and the transition between them.

mod observed;
mod plan;
mod recreate;
mod revision;
mod rollback;
mod rolling;
mod scaling;
mod status;
#[cfg(test)]
mod tests;

pub use observed::Observed;
pub use plan::plan;

use crate::action::Plan;
use crate::adoption;
use crate::object::{Key, MetaView};
use crate::runner::{Cache, Context, Controller, Informers, Watches};
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use std::sync::Arc;
use support::InjectedBug;

pub struct DeploymentController {
    deployments: Cache<Deployment>,
    sets: Cache<ReplicaSet>,
    pods: Cache<Pod>,
    injected_bug: InjectedBug,
}

impl DeploymentController {
    pub fn new(informers: &Informers, injected_bug: InjectedBug) -> Self {
        Self {
            injected_bug,
            deployments: informers.of(),
            sets: informers.of(),
            pods: informers.of(),
        }
    }
}

impl Controller for DeploymentController {
    fn name(&self) -> &'static str {
        "deployment-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.objects(&self.deployments);
        watches.children(&self.sets, &self.deployments, |deployment, set| {
            let spec = deployment.spec.as_ref();
            spec.is_some_and(|spec| adoption::selects(&spec.selector, &set.metadata))
        });
        // The Recreate strategy waits for the last old pod to go, so a pod's deletion requeues its Deployment.
        let sets = self.sets.clone();
        watches.on(&self.pods, move |change| {
            let Some(pod) = change.old.as_ref().filter(|_| change.new.is_none()) else {
                return Vec::new();
            };
            let set = pod
                .metadata
                .controller_key("ReplicaSet")
                .and_then(|key| sets.get(&key));
            Vec::from_iter(set.and_then(|set| set.metadata.controller_key("Deployment")))
        });
    }

    fn plan(&self, key: &Key, context: &Context) -> Plan {
        let Some(mut deployment) = self.deployments.get(key) else {
            return Plan::nothing();
        };
        if self.injected_bug.is(support::Bug::RolloutTakesAll) {
            take_all(Arc::make_mut(&mut deployment));
        }
        plan(&Observed {
            deployment,
            sets: self.sets.list_namespace(&key.namespace),
            pods: self.pods.list_namespace(&key.namespace),
            failed: context.failure.clone(),
            now: context.now,
        })
    }
}

/// A deliberate bug that tests can enable: it makes the rollout ignore `maxUnavailable`.
fn take_all(deployment: &mut Deployment) {
    let strategy = deployment.spec.as_mut().and_then(|spec| spec.strategy.as_mut());
    if let Some(update) = strategy.and_then(|strategy| strategy.rolling_update.as_mut()) {
        update.max_unavailable = Some(IntOrString::String("100%".to_owned()));
    }
}
