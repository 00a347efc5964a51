//! Deployment: a ReplicaSet for each version of the pod template, and the transition between them.

mod observed;
mod plan;
mod recreate;
mod revision;
mod rollback;
mod rolling;
mod scaling;
mod status;
mod step;
#[cfg(test)]
mod tests;

pub use observed::Observed;
pub use plan::plan;

use crate::adoption;
use controllers_runtime::action::Plan;
use controllers_runtime::object::{Key, MetaView};
use controllers_runtime::runner::{
    Cache, Children, Context, Controller, Informers, Urgency, Watches, distinct,
};
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use std::sync::Arc;

/// Whether the Deployment's strategy allows more pods than its replicas.
pub(crate) fn surges(deployment: &Deployment) -> bool {
    let spec = deployment.spec.as_ref();
    spec.is_some_and(|spec| observed::Desired::from_spec(spec).max_surge > 0)
}

pub struct DeploymentController {
    deployments: Cache<Deployment>,
    sets: Cache<ReplicaSet>,
    pods: Cache<Pod>,
    owned_sets: Children<ReplicaSet>,
    owned_pods: Children<Pod>,
    names: revision::Names,
}

impl DeploymentController {
    pub fn new(informers: &Informers) -> Self {
        Self {
            deployments: informers.cache(),
            sets: informers.cache(),
            pods: informers.cache(),
            owned_sets: Children::new(&informers.cache()),
            owned_pods: Children::new(&informers.cache()),
            names: revision::Names::default(),
        }
    }
}

impl Controller for DeploymentController {
    fn name(&self) -> &'static str {
        "deployment-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.objects_paced(&self.deployments, Urgency::for_object);
        watches.children_paced(
            &self.sets,
            &self.deployments,
            Urgency::for_object,
            |deployment, set| {
                let spec = deployment.spec.as_ref();
                spec.is_some_and(|spec| adoption::selects(&spec.selector, &set.metadata))
            },
        );
        // The Recreate strategy waits for the last old pod to go, so a pod's deletion requeues
        // its Deployment.
        let sets = self.sets.clone();
        let deployments = self.deployments.clone();
        watches.on(&self.pods, move |change| {
            let Some(pod) = change.old.as_ref().filter(|_| change.new.is_none()) else {
                return Vec::new();
            };
            let set = pod
                .metadata
                .controller_key("ReplicaSet")
                .and_then(|key| sets.get(&key));
            let key = set.and_then(|set| set.metadata.controller_key("Deployment"));
            key.filter(|key| {
                deployments
                    .get(key)
                    .is_some_and(|deployment| recreates(&deployment))
            })
            .into_iter()
            .collect::<Vec<_>>()
        });
    }

    fn plan(&self, key: &Key, context: &Context) -> Plan {
        let Some(mut deployment) = self.deployments.get(key) else {
            return Plan::nothing();
        };
        if context.injected_bug.is(support::Bug::RolloutTakesAll) {
            take_all(Arc::make_mut(&mut deployment));
        }
        let next_name = deployment
            .spec
            .as_ref()
            .map(|spec| self.names.name(&deployment, spec));
        let namesake = next_name.and_then(|name| self.sets.get(&Key::new(&key.namespace, &name)));
        let sets = distinct(
            self.owned_sets
                .claimable(deployment.as_ref())
                .into_iter()
                .chain(namesake),
        );
        let awaited = sets.iter().filter(|_| recreates(&deployment));
        let pods = awaited
            .flat_map(|set| self.owned_pods.owned_by(&key.namespace, set.metadata.uid()))
            .collect();
        plan(&Observed {
            deployment,
            sets,
            pods,
            failed: context.failure.clone(),
            now: context.now,
        })
    }
}

fn recreates(deployment: &Deployment) -> bool {
    let spec = deployment.spec.as_ref();
    spec.is_some_and(|spec| !observed::Desired::from_spec(spec).rolling)
}

/// A deliberate bug that tests can enable: it makes the rollout ignore `maxUnavailable`.
fn take_all(deployment: &mut Deployment) {
    let strategy = deployment.spec.as_mut().and_then(|spec| spec.strategy.as_mut());
    if let Some(update) = strategy.and_then(|strategy| strategy.rolling_update.as_mut()) {
        update.max_unavailable = Some(IntOrString::String("100%".to_owned()));
    }
}
