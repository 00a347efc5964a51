//! Writes the result of scheduling to a pod's status.

use k8s_openapi::api::core::v1::Pod;
use kube::api::{Patch, PatchParams};
use kube::{Api, Client};
use scheduler_core::PodInfo;
use serde_json::json;
use support::Env;

/// The changes to make; `None` leaves a field as it is.
#[derive(Debug, Default)]
pub(crate) struct StatusChange {
    /// The message of the `PodScheduled` condition: why the pod is unschedulable.
    pub(crate) message: Option<String>,
    pub(crate) nominated_node: Option<String>,
}

impl StatusChange {
    /// Merges a later change, which takes precedence.
    pub(crate) fn update(&mut self, later: Self) {
        self.message = later.message.or(self.message.take());
        self.nominated_node = later.nominated_node.or(self.nominated_node.take());
    }

    /// Whether the status of `pod` already contains the change.
    pub(crate) fn is_in(&self, pod: &PodInfo) -> bool {
        let said = self.message.as_ref().is_none_or(|message| {
            pod.unscheduled.as_ref().is_some_and(|condition| {
                condition.reason.as_deref() == Some("Unschedulable")
                    && condition.message.as_ref() == Some(message)
                    && condition.observed_generation.unwrap_or(0) == pod.generation
            })
        });
        said && self
            .nominated_node
            .as_ref()
            .is_none_or(|node| pod.nominated_node == *node)
    }
}

/// Writes `change`, unless the pod was replaced by another one with its name.
pub(crate) async fn write(
    client: Client,
    env: Env,
    pod: &PodInfo,
    change: &StatusChange,
    was_false: bool,
) -> Result<(), kube::Error> {
    let mut status = json!({});
    if let Some(message) = &change.message {
        let mut condition = json!({
            "type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": message,
            "observedGeneration": pod.generation,
        });
        if !was_false {
            let now = jiff::Timestamp::from_second(env.clock.now().as_second()).unwrap_or_default();
            condition["lastTransitionTime"] = json!(now.to_string());
        }
        status["conditions"] = json!([condition]);
    }
    if let Some(node) = &change.nominated_node {
        // Null removes the field.
        status["nominatedNodeName"] = if node.is_empty() { json!(null) } else { json!(node) };
    }
    let patch = json!({"metadata": {"uid": pod.uid}, "status": status});
    let api: Api<Pod> = Api::namespaced(client, &pod.namespace);
    api.patch_status(&pod.name, &PatchParams::default(), &Patch::Strategic(patch))
        .await
        .map(drop)
}
