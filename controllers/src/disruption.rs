//! PodDisruptionBudget: determines how many pods may be evicted now. Source:
//! `pkg/controller/disruption/disruption.go` (1.36).

use crate::action::{Action, Plan};
use crate::count::{saturated, sum};
use crate::object::{Key, MetaView, Object};
use crate::pod_state;
use crate::proportion::{Round, scaled};
use crate::runner::{Cache, Context, Controller, Informers, Watches};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::core::v1::{Pod, ReplicationController};
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, OwnerReference, Time};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kuberules::selector::selects;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// If a pod isn't terminating this long after its eviction was approved, the eviction is assumed to have failed.
/// Source: `DeletionTimeout`.
const DELETION_TIMEOUT: SignedDuration = SignedDuration::from_mins(2);

pub struct Observed {
    pub budget: Arc<PodDisruptionBudget>,
    /// All pods of the namespace.
    pub pods: Vec<Arc<Pod>>,
    /// The desired replica count of each pod's controller, by the controller's uid.
    pub scales: BTreeMap<String, i32>,
    pub now: Timestamp,
}

pub fn plan(observed: &Observed) -> Plan {
    let budget = observed.budget.as_ref();
    let Some(spec) = &budget.spec else {
        return Plan::nothing();
    };
    let before = budget.status.clone().unwrap_or_default();
    let selected: Vec<&Arc<Pod>> = observed
        .pods
        .iter()
        .filter(|pod| {
            spec.selector
                .as_ref()
                .is_some_and(|selector| selects(selector, pod.metadata.labels.as_ref()))
        })
        .collect();
    let mut plan = Plan::nothing();
    let mut disrupted = BTreeMap::new();
    for (name, at) in before.disrupted_pods.clone().unwrap_or_default() {
        let pod = selected
            .iter()
            .find(|pod| pod.metadata.name() == name && !pod.metadata.is_terminating());
        let left = DELETION_TIMEOUT - observed.now.duration_since(at.0);
        if let (Some(_), Ok(left)) = (pod, Duration::try_from(left)) {
            plan.schedule_requeue(left + Duration::from_secs(1));
            disrupted.insert(name, at);
        }
    }
    let healthy = selected
        .iter()
        .filter(|pod| pod_state::is_ready(pod) && !pod.metadata.is_terminating())
        .filter(|pod| !disrupted.contains_key(pod.metadata.name()))
        .count();
    let healthy = i32::try_from(healthy).unwrap_or(i32::MAX);
    let (expected, desired) = expectation(observed, &selected);
    let allowed = if expected > 0 {
        healthy.saturating_sub(desired).max(0)
    } else {
        0
    };
    let after = PodDisruptionBudgetStatus {
        current_healthy: Some(healthy),
        desired_healthy: Some(desired),
        expected_pods: Some(expected),
        disruptions_allowed: Some(allowed),
        disrupted_pods: Some(disrupted).filter(|all| !all.is_empty()),
        observed_generation: budget.metadata.generation,
        conditions: Some(vec![condition(budget, &before, allowed, observed.now)]),
    };
    if before != after {
        let mut updated = budget.clone();
        updated.status = Some(after);
        plan.push(Action::update_status(&updated));
    }
    plan
}

/// The number of expected pods, and how many of them must stay healthy.
fn expectation(observed: &Observed, selected: &[&Arc<Pod>]) -> (i32, i32) {
    let Some(spec) = &observed.budget.spec else {
        return (0, 0);
    };
    let mut scales: BTreeMap<&str, i32> = BTreeMap::new();
    for pod in selected {
        // Pods without a scalable controller are only counted if `minAvailable` is an absolute number.
        if let Some(owner) = pod.metadata.controller()
            && let Some(scale) = observed.scales.get(&owner.uid)
        {
            scales.insert(&owner.uid, *scale);
        }
    }
    let scaled_total = saturated(sum(scales.into_values()));
    let count = i32::try_from(selected.len()).unwrap_or(i32::MAX);
    match (&spec.max_unavailable, &spec.min_available) {
        (Some(max), _) => {
            let unavailable = scaled(max, scaled_total, Round::Up).unwrap_or(0);
            (scaled_total, scaled_total.saturating_sub(unavailable).max(0))
        }
        (None, Some(IntOrString::Int(min))) => (count, *min),
        (None, Some(percent)) => (
            scaled_total,
            scaled(percent, scaled_total, Round::Up).unwrap_or(0),
        ),
        (None, None) => (count, 1.min(count)),
    }
}

fn condition(
    budget: &PodDisruptionBudget,
    before: &PodDisruptionBudgetStatus,
    allowed: i32,
    now: Timestamp,
) -> Condition {
    let (status, reason) = if allowed > 0 {
        ("True", "SufficientPods")
    } else {
        ("False", "InsufficientPods")
    };
    let existing = before
        .conditions
        .iter()
        .flatten()
        .find(|condition| condition.type_ == "DisruptionAllowed");
    let since = existing
        .filter(|existing| existing.status == status)
        .map_or(Time(now), |existing| existing.last_transition_time.clone());
    Condition {
        type_: "DisruptionAllowed".into(),
        status: status.into(),
        reason: reason.into(),
        message: String::new(),
        last_transition_time: since,
        observed_generation: budget.metadata.generation,
    }
}

pub struct DisruptionController {
    budgets: Cache<PodDisruptionBudget>,
    pods: Cache<Pod>,
    replica_sets: Cache<ReplicaSet>,
    deployments: Cache<Deployment>,
    stateful_sets: Cache<StatefulSet>,
    replication_controllers: Cache<ReplicationController>,
}

impl DisruptionController {
    pub fn new(informers: &Informers) -> Self {
        Self {
            budgets: informers.of(),
            pods: informers.of(),
            replica_sets: informers.of(),
            deployments: informers.of(),
            stateful_sets: informers.of(),
            replication_controllers: informers.of(),
        }
    }

    /// Requeues all budgets in the namespace of a changed object.
    fn watch_namespace<K: Object>(&self, watches: &mut Watches<'_>, cache: &Cache<K>) {
        let budgets = self.budgets.clone();
        watches.related(cache, move |object| {
            budgets.keys_in(object.meta().namespace(), |_| true)
        });
    }

    /// The desired replica count of a pod's controller, or of the Deployment that owns it.
    fn scale(&self, namespace: &str, owner: &OwnerReference) -> Option<i32> {
        let key = Key::new(namespace, &owner.name);
        let replicas = match owner.kind.as_str() {
            "ReplicaSet" => {
                let set = self.replica_sets.get(&key)?;
                match set.metadata.controller_key("Deployment") {
                    Some(key) => self.deployments.get(&key)?.spec.as_ref()?.replicas,
                    None => set.spec.as_ref()?.replicas,
                }
            }
            "StatefulSet" => self.stateful_sets.get(&key)?.spec.as_ref()?.replicas,
            "ReplicationController" => self.replication_controllers.get(&key)?.spec.as_ref()?.replicas,
            _ => return None,
        };
        Some(replicas.unwrap_or(1))
    }
}

impl Controller for DisruptionController {
    fn name(&self) -> &'static str {
        "disruption-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.objects(&self.budgets);
        self.watch_namespace(watches, &self.pods);
        self.watch_namespace(watches, &self.deployments);
        self.watch_namespace(watches, &self.stateful_sets);
    }

    fn plan(&self, key: &Key, context: &Context) -> Plan {
        let Some(budget) = self.budgets.get(key) else {
            return Plan::nothing();
        };
        let pods = self.pods.list_namespace(&key.namespace);
        let scales = pods
            .iter()
            .filter_map(|pod| {
                let owner = pod.metadata.controller()?;
                Some((owner.uid.clone(), self.scale(&key.namespace, owner)?))
            })
            .collect();
        plan(&Observed {
            budget,
            pods,
            scales,
            now: context.now,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Observed, plan};
    use crate::action::Action;
    use crate::testing::{ago, now, object, owned_by, pod};
    use k8s_openapi::api::policy::v1::PodDisruptionBudget;
    use serde_json::{Value, json};
    use std::collections::BTreeMap;
    use std::sync::Arc;

    fn status(spec: Value, disrupted: Value) -> [i64; 4] {
        let owner = || Some(owned_by("apps/v1", "ReplicaSet", "rs"));
        let spec = crate::testing::merged(json!({"selector": {"matchLabels": {"app": "web"}}}), spec);
        let observed = Observed {
            budget: object::<PodDisruptionBudget>(
                json!({"metadata": {"name": "b", "namespace": "default"}, "spec": spec, "status": {"disruptedPods": disrupted}}),
            ),
            pods: vec![
                pod("a", owner(), json!({})),
                pod("b", owner(), json!({})),
                pod("c", owner(), json!({})),
                pod("d", owner(), json!({"status": {"conditions": []}})),
            ],
            scales: BTreeMap::from([("uid-rs".into(), 5)]),
            now: now(),
        };
        let Some(Action::UpdateStatus(body)) = plan(&observed).actions.first().cloned() else {
            panic!("a status")
        };
        let _: Arc<PodDisruptionBudget> = object(body.value.clone());
        [
            "currentHealthy",
            "desiredHealthy",
            "expectedPods",
            "disruptionsAllowed",
        ]
        .map(|field| body.value["status"][field].as_i64().unwrap())
    }

    #[test]
    fn budgets_count_healthy_pods_against_what_is_asked() {
        assert_eq!(status(json!({"minAvailable": 2}), json!({})), [3, 2, 4, 1]);
        assert_eq!(status(json!({"minAvailable": "50%"}), json!({})), [3, 3, 5, 0]);
        assert_eq!(status(json!({"maxUnavailable": 3}), json!({})), [3, 2, 5, 1]);
        assert_eq!(
            status(json!({"minAvailable": 1}), json!({"a": ago(1)})),
            [2, 1, 4, 1],
            "a granted eviction counts"
        );
        assert_eq!(
            status(json!({"minAvailable": 1}), json!({"a": ago(121)})),
            [3, 1, 4, 2],
            "for two minutes"
        );
    }
}
