//! Knows which nodes were off. At first the API has their old status, and that of their pods.

use super::Cluster;
use crate::profile::Machine;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ContainerStatus, NodeCondition, Pod};
use kube::ResourceExt as _;
use kube::api::{Api, ListParams};
use kuberules::status::is_pod_terminal;
use std::time::Duration;
use trireme_config::api;
use trireme_host::output::explain;
use trireme_host::process;
use trireme_host::steps::Steps;

const RECOVERY_TIMEOUT: Duration = Duration::from_mins(1);

/// What didn't run at one time.
pub(super) struct Outage {
    /// The nodes that had no process, and so no container.
    nodes: Vec<String>,
    /// The nodes that had no agent.
    agents: Vec<String>,
    seen: Timestamp,
}

#[derive(Debug, thiserror::Error)]
enum NotRecovered {
    #[error("the pod {namespace}/{name} hasn't started again")]
    Pod { namespace: String, name: String },
    #[error("{}", explain(.0))]
    Unknown(anyhow::Error),
}

impl Outage {
    pub(super) fn observe(cluster: &Cluster) -> Self {
        let profile = &cluster.profile;
        let off = profile
            .with_runtime()
            .filter(|node| process::namespace_processes(&profile.namespace_of(node)).is_empty());
        let without_agent = profile
            .with_runtime()
            .filter(|node| cluster.processes.find(&node.name).is_none());
        Self {
            nodes: off.map(|node| node.name.clone()).collect(),
            agents: without_agent.map(|node| node.name.clone()).collect(),
            seen: Timestamp::now(),
        }
    }

    pub(super) fn lacked_agent(&self, node: &Machine) -> bool {
        self.agents.contains(&node.name)
    }

    /// Whether the condition is from before the outage.
    /// A Node stays Ready for a while after its agent has ended.
    pub(super) fn is_outdated(&self, node: &Machine, ready: &NodeCondition) -> bool {
        self.lacked_agent(node) && !api::is_reported(ready, self.seen, Timestamp::now())
    }

    /// A pod that doesn't come back gets a warning, because the cluster works without it.
    pub(super) async fn wait_for_pods(&self, steps: &Steps, client: &kube::Client) {
        let pods: Api<Pod> = Api::all(client.clone());
        if self.check(&pods).await.is_ok() {
            return;
        }
        let waiting = api::wait_for(RECOVERY_TIMEOUT, || async { Ok(self.check(&pods).await) });
        if let Err(error) = steps.step("waiting for the pods to start again", waiting).await {
            let why = trireme_client::advice::command("trireme why -A");
            println!("  WARNING: {}; `{why}` says more", explain(&error));
        }
    }

    async fn check(&self, pods: &Api<Pod>) -> Result<(), NotRecovered> {
        for node in &self.nodes {
            let on_node = ListParams::default().fields(&format!("spec.nodeName={node}"));
            let listed = api::bounded(pods.list(&on_node))
                .await
                .map_err(NotRecovered::Unknown)?;
            if let Some(pod) = listed.items.iter().find(|pod| is_interrupted(pod, self.seen)) {
                return Err(NotRecovered::Pod {
                    namespace: pod.namespace().unwrap_or_default(),
                    name: pod.name_any(),
                });
            }
        }
        Ok(())
    }
}

/// Whether the pod's status still shows a container that has ended with its node.
fn is_interrupted(pod: &Pod, outage: Timestamp) -> bool {
    let lists = pod
        .status
        .iter()
        .flat_map(|status| [&status.init_container_statuses, &status.container_statuses]);
    let mut states = lists
        .flatten()
        .flatten()
        .filter_map(|container| container.state.as_ref());
    !is_pod_terminal(pod)
        && pod.metadata.deletion_timestamp.is_none()
        && (was_shut_down(pod, outage)
            || states.any(|state| {
                let started = state
                    .running
                    .as_ref()
                    .and_then(|running| running.started_at.as_ref());
                let ended = state
                    .terminated
                    .as_ref()
                    .and_then(|ended| ended.reason.as_deref());
                let waits_for = state
                    .waiting
                    .as_ref()
                    .and_then(|waiting| waiting.reason.as_deref());
                waits_for == Some("Interrupted")
                    || started.is_some_and(|time| time.0.as_second() < outage.as_second())
                    || matches!(ended, Some("Unknown" | "ContainerStatusUnknown"))
            }))
}

/// Whether the pod's status shows that all its containers had ended before the outage, as after
/// `trireme stop`.
fn was_shut_down(pod: &Pod, outage: Timestamp) -> bool {
    let has_ended = |container: &ContainerStatus| {
        let ended = container
            .state
            .as_ref()
            .and_then(|state| state.terminated.as_ref());
        ended
            .and_then(|ended| ended.finished_at.as_ref())
            .is_some_and(|time| time.0 <= outage)
    };
    let containers = pod
        .status
        .as_ref()
        .and_then(|status| status.container_statuses.as_ref());
    containers.is_some_and(|containers| containers.iter().all(has_ended))
}

#[cfg(test)]
mod tests {
    use super::{Pod, Timestamp, is_interrupted};
    use serde_json::{from_value, json};

    #[test]
    fn only_containers_that_ended_with_their_node_are_waited_for() {
        let outage: Timestamp = "2026-01-01T00:00:10.5Z".parse().unwrap();
        let unknown = json!({"terminated": {"exitCode": 255, "reason": "Unknown"}});
        let stopped = |time: &str| json!({"terminated": {"exitCode": 0, "finishedAt": time}});
        for (phase, state, expected) in [
            (
                "Running",
                json!({"running": {"startedAt": "2026-01-01T00:00:09Z"}}),
                true,
            ),
            (
                "Running",
                json!({"running": {"startedAt": "2026-01-01T00:00:10Z"}}),
                false,
            ),
            ("Running", stopped("2026-01-01T00:00:10Z"), true),
            ("Running", stopped("2026-01-01T00:00:11Z"), false),
            ("Running", unknown.clone(), true),
            ("Running", json!({"waiting": {"reason": "Interrupted"}}), true),
            ("Failed", unknown, false),
            ("Pending", json!({"waiting": {"reason": "ErrImagePull"}}), false),
        ] {
            let status = json!({"phase": phase, "containerStatuses": [{"name": "c", "state": state}]});
            let pod: Pod = from_value(json!({"metadata": {}, "status": status})).unwrap();
            assert_eq!(is_interrupted(&pod, outage), expected, "{status}");
        }
    }
}
