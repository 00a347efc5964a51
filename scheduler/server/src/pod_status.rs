//! Writes the result of scheduling to a pod's status.

use k8s_openapi::api::core::v1::Pod;
use kube::api::{Patch, PatchParams};
use kube::{Api, Client};
use kubeclient::Precompiled;
use scheduler_core::PodInfo;
use serde_json::json;
use support::Env;

/// The reason of the `PodScheduled` condition if no node fits. Autoscalers add nodes for such pods.
pub(crate) const UNSCHEDULABLE: &str = "Unschedulable";
/// The reason if an attempt has ended with an error.
pub(crate) const SCHEDULER_ERROR: &str = "SchedulerError";
/// How often a write may meet a newer version of the pod.
const MAX_CONFLICTS: usize = 5;

/// The changes to make; `None` leaves a field as it is.
#[derive(Debug, Default)]
pub(crate) struct StatusChange {
    /// The reason and the message of the false `PodScheduled` condition.
    pub(crate) failure: Option<(&'static str, String)>,
    pub(crate) nominated_node: Option<String>,
}

impl StatusChange {
    /// Sets the nominated node. An empty name removes it.
    pub(crate) fn nominating(node: &str) -> Self {
        Self {
            nominated_node: Some(node.to_owned()),
            ..Self::default()
        }
    }

    /// Merges a later change, which takes precedence.
    pub(crate) fn update(&mut self, later: Self) {
        self.failure = later.failure.or(self.failure.take());
        self.nominated_node = later.nominated_node.or(self.nominated_node.take());
    }

    /// Whether `current` is still the pod with this uid, has no node, and lacks the change.
    pub(crate) fn is_needed(&self, uid: &str, current: &PodInfo) -> bool {
        current.uid == uid && current.node_name.is_empty() && !self.is_in(current)
    }

    /// Whether the status of `pod` already contains the change.
    pub(crate) fn is_in(&self, pod: &PodInfo) -> bool {
        let said = self.failure.as_ref().is_none_or(|(reason, message)| {
            pod.unscheduled.as_ref().is_some_and(|condition| {
                condition.reason.as_deref() == Some(*reason)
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

/// Writes `change`, unless the pod has been bound or replaced by another one with its name.
///
/// Each write has a resourceVersion precondition, because a binding can overtake it. The bound pod would
/// then be marked as unschedulable.
pub(crate) async fn write(
    client: Client,
    env: &Env,
    cached: &PodInfo,
    change: &StatusChange,
) -> Result<(), kube::Error> {
    let api: Api<Precompiled<Pod>> = Api::namespaced(client, &cached.namespace);
    let mut result = write_to_version(&api, env, cached, change).await;
    for _ in 0..MAX_CONFLICTS {
        if !matches!(&result, Err(kube::Error::Api(status)) if status.code == 409) {
            break;
        }
        let current = PodInfo::new(&api.get(&cached.name).await?.0);
        if !change.is_needed(&cached.uid, &current) {
            return Ok(());
        }
        result = write_to_version(&api, env, &current, change).await;
    }
    result
}

async fn write_to_version(
    api: &Api<Precompiled<Pod>>,
    env: &Env,
    pod: &PodInfo,
    change: &StatusChange,
) -> Result<(), kube::Error> {
    let mut status = json!({});
    if let Some((reason, message)) = &change.failure {
        let mut condition = json!({
            "type": "PodScheduled", "status": "False", "reason": reason, "message": message,
            "observedGeneration": pod.generation,
        });
        if pod.unscheduled.is_none() {
            let now = jiff::Timestamp::from_second(env.clock.now().as_second()).unwrap_or_default();
            condition["lastTransitionTime"] = json!(now.to_string());
        }
        status["conditions"] = json!([condition]);
    }
    if let Some(node) = &change.nominated_node {
        // Null removes the field.
        status["nominatedNodeName"] = if node.is_empty() { json!(null) } else { json!(node) };
    }
    let metadata = json!({"uid": pod.uid, "resourceVersion": pod.resource_version.to_string()});
    let patch = json!({"metadata": metadata, "status": status});
    api.patch_status(&pod.name, &PatchParams::default(), &Patch::Strategic(patch))
        .await
        .map(drop)
}

#[cfg(test)]
mod tests {
    use super::{StatusChange, UNSCHEDULABLE, write};
    use k8s_openapi::api::core::v1::Pod;
    use kube::api::{Patch, PatchParams};
    use kubeclient::{ClientConfig, Credentials};
    use scheduler_core::PodInfo;
    use serde_json::{Value, json};
    use support::Env;
    use test_api::{Api, Faults, Server};

    /// Whether a pod is marked as unschedulable if `patch` overtakes that write.
    async fn is_marked_after(patch: Value) -> bool {
        let env = Env::production();
        let api = Api::with_events(&env);
        let server = Server::start(&api, &env, Faults::NONE).await;
        let config = ClientConfig {
            servers: vec![server.address.clone()],
            ca_pem: None,
            credentials: Credentials::Anonymous,
            user_agent: "test".to_owned(),
        };
        let client = kubeclient::client(&env, &config).expect("a client");
        let pods: kube::Api<Pod> = kube::Api::namespaced(client.clone(), "default");
        let metadata = json!({"name": "p", "namespace": "default"});
        api.create("pods", json!({"metadata": metadata, "spec": {"containers": []}}));
        let cached = PodInfo::new(&pods.get("p").await.expect("a pod"));
        let patched = pods
            .patch("p", &PatchParams::default(), &Patch::Merge(patch))
            .await;
        patched.expect("patched");
        let change = StatusChange {
            failure: Some((UNSCHEDULABLE, "no room".to_owned())),
            nominated_node: None,
        };
        write(client, &env, &cached, &change).await.expect("no error");
        let pod = api.get("pods", "default", "p").expect("a pod");
        pod["status"]["conditions"][0]["reason"] == UNSCHEDULABLE
    }

    #[tokio::test]
    async fn a_late_write_reaches_a_changed_pod_but_not_a_bound_one() {
        assert!(is_marked_after(json!({"metadata": {"labels": {"a": "b"}}})).await);
        assert!(!is_marked_after(json!({"spec": {"nodeName": "n"}})).await);
    }
}
