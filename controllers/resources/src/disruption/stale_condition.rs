//! Resets the condition `DisruptionTarget` of a pod that wasn't deleted after all. Otherwise, a Job's failure
//! policy could ignore a later failure of the pod. Source: `syncStalePodDisruption` (1.36).

use controllers_runtime::action::{Action, Plan, time_left};
use controllers_runtime::object::Key;
use controllers_runtime::pod_state;
use controllers_runtime::runner::{Cache, Context, Controller, Informers, Watches};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Pod, PodCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::json;

const CONDITION: &str = "DisruptionTarget";
const TIMEOUT: SignedDuration = SignedDuration::from_mins(2);

/// The condition of a pod that waits to be deleted. A node that sets the condition ends the pod itself.
fn pending(pod: &Pod) -> Option<&PodCondition> {
    pod_state::condition(pod, CONDITION).filter(|condition| {
        condition.status == "True"
            && condition.reason.as_deref() != Some("TerminationByKubelet")
            && pod_state::is_active(pod)
    })
}

pub fn plan(pod: &Pod, now: Timestamp) -> Plan {
    let Some(condition) = pending(pod) else {
        return Plan::nothing();
    };
    let since = condition.last_transition_time.as_ref();
    if let Some(left) = since.and_then(|since| time_left(TIMEOUT - now.duration_since(since.0))) {
        return Plan::wait(left);
    }
    let mut conditions = pod_state::conditions(pod).to_vec();
    for condition in conditions
        .iter_mut()
        .filter(|condition| condition.type_ == CONDITION)
    {
        *condition = PodCondition {
            type_: CONDITION.into(),
            status: "False".into(),
            last_transition_time: Some(Time(now)),
            observed_generation: pod.metadata.generation,
            ..PodCondition::default()
        };
    }
    vec![Action::patch_status_seen(
        pod,
        json!({"status": {"conditions": conditions}}),
    )]
    .into()
}

pub struct StaleConditionController {
    pods: Cache<Pod>,
}

impl StaleConditionController {
    pub fn new(informers: &Informers) -> Self {
        Self {
            pods: informers.cache(),
        }
    }
}

impl Controller for StaleConditionController {
    fn name(&self) -> &'static str {
        "stale-disruption-condition-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.objects_where(&self.pods, |pod| pending(pod).is_some());
    }

    fn plan(&self, key: &Key, context: &Context) -> Plan {
        self.pods
            .get(key)
            .map(|pod| plan(&pod, context.now))
            .unwrap_or_default()
    }
}
