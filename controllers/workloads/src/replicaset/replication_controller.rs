//! ReplicationController: like a ReplicaSet, with a simple map as selector.

use super::plan::{Replicas, Status, decide};
use super::status;
use crate::adoption;
use controllers_runtime::action::{Action, Plan};
use controllers_runtime::object::{Key, controller_reference};
use controllers_runtime::runner::{Cache, Children, Context, Controller, Informers, Urgency, Watches};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec, ReplicationController};
use kuberules::selector::includes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::sync::Arc;

/// The cached objects that are needed to reconcile one ReplicationController.
pub struct Observed {
    pub controller: Arc<ReplicationController>,
    /// The pods that the controller may claim.
    pub pods: Vec<Arc<Pod>>,
    pub failed: Option<String>,
    pub now: Timestamp,
}

pub fn plan(observed: &Observed) -> Plan {
    let controller = observed.controller.as_ref();
    let Some(spec) = &controller.spec else {
        return Plan::nothing();
    };
    let Some(wanted) = spec.selector.as_ref().filter(|wanted| !wanted.is_empty()) else {
        return Plan::nothing();
    };
    let reference = controller_reference::<ReplicationController>(&controller.metadata);
    let candidates = super::candidates(&observed.pods);
    let claimed = adoption::claim(controller, &reference, candidates, |meta| {
        includes(meta.labels.as_ref(), wanted)
    });
    if !claimed.actions.is_empty() {
        return claimed.actions.into();
    }
    let empty = PodTemplateSpec::default();
    let replicas = Replicas {
        meta: &controller.metadata,
        reference,
        count: spec.replicas.unwrap_or(1),
        min_ready_seconds: spec.min_ready_seconds.unwrap_or(0),
        template: spec.template.as_ref().unwrap_or(&empty),
        losses: &super::Losses::default(),
        backoff: super::backoff::remaining(&controller.metadata, &observed.pods, observed.now),
    };
    let decision = decide(
        &replicas,
        &claimed.owned,
        &claimed.owned,
        observed.failed.as_deref(),
        observed.now,
    );
    let mut plan = decision.pods.with_event_owner(controller);
    if let Some(update) = status_update(controller, &decision.status, observed.now) {
        plan.actions.prepend([update]);
    }
    plan
}

fn status_update(controller: &ReplicationController, observed: &Status, now: Timestamp) -> Option<Action> {
    let before = converted(&controller.status.clone().unwrap_or_default());
    let observed = Status {
        terminating_replicas: None,
        ..observed.clone()
    };
    let after = status::next(&before, &observed, now)?;
    let mut updated = controller.clone();
    updated.status = Some(converted(&after));
    Some(Action::update_status(&updated))
}

/// Converts between ReplicaSet and ReplicationController statuses. Only the former has `terminatingReplicas`.
/// Source: `pkg/controller/replication/conversion.go` (1.36).
fn converted<T: DeserializeOwned>(status: &impl Serialize) -> T {
    let fields = serde_json::to_value(status).expect("a status has string keys only");
    serde_json::from_value(fields).expect("both kinds' fields have the same types")
}

pub struct ReplicationControllerController {
    controllers: Cache<ReplicationController>,
    pods: Cache<Pod>,
    owned_pods: Children<Pod>,
}

impl ReplicationControllerController {
    pub fn new(informers: &Informers) -> Self {
        Self {
            controllers: informers.cache(),
            pods: informers.cache(),
            owned_pods: Children::new(&informers.cache()),
        }
    }
}

impl Controller for ReplicationControllerController {
    fn name(&self) -> &'static str {
        "replicationcontroller-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.objects_paced(&self.controllers, Urgency::for_replica_owner);
        watches.children_paced(
            &self.pods,
            &self.controllers,
            Urgency::for_replica,
            |controller, pod| {
                let wanted = controller.spec.as_ref().and_then(|spec| spec.selector.as_ref());
                wanted.is_some_and(|wanted| {
                    !wanted.is_empty() && includes(pod.metadata.labels.as_ref(), wanted)
                })
            },
        );
    }

    fn plan(&self, key: &Key, context: &Context) -> Plan {
        let Some(controller) = self.controllers.get(key) else {
            return Plan::nothing();
        };
        plan(&Observed {
            pods: self.owned_pods.claimable(controller.as_ref()),
            controller,
            failed: context.failure.clone(),
            now: context.now,
        })
    }
}
