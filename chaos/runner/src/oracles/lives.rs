//! Records the lives of pods from the store's history.

use crate::namespaces;
use crate::pod_logs::PodLogs;
use chaos_engine::{Journal, Phase, PodIdentity, PodState};
use chaos_oracles::fields::{has_condition, is_terminating, items, number, text};
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

pub struct Lives {
    journal: Journal,
    logs: PodLogs,
    /// The last version of each key.
    known: BTreeMap<String, (PodIdentity, PodState)>,
}

impl Lives {
    pub fn new(journal: Journal, logs: PodLogs) -> Self {
        Self {
            journal,
            logs,
            known: BTreeMap::new(),
        }
    }

    /// Takes a version of a pod, or `None` for its deletion.
    pub fn note(&mut self, key: &str, object: Option<&Value>) {
        let before = self.known.remove(key);
        let Some(object) = object else {
            if let Some((pod, state)) = before {
                let phase = Phase::Gone;
                self.journal.note_pod(pod, PodState { phase, ..state });
            }
            return;
        };
        let (pod, state) = (identity(object), state(object));
        if namespaces::is_own(&pod.namespace) {
            return;
        }
        if state.phase == Phase::Terminating && before.is_some_and(|(_, before)| before.phase != state.phase)
        {
            self.logs.follow(&pod, object);
        }
        self.journal.note_pod(pod.clone(), state.clone());
        self.known.insert(key.to_owned(), (pod, state));
    }
}

/// Returns the kind and the name of a pod's controller. A ReplicaSet stands for its Deployment, whose name it has
/// before the hash of the template.
pub fn controller(pod: &Value) -> Option<(&str, &str)> {
    let owners = items(pod, "/metadata/ownerReferences");
    let owner = owners.iter().find(|owner| owner["controller"] == true)?;
    let (kind, name) = (text(owner, "/kind"), text(owner, "/name"));
    let hash = text(pod, "/metadata/labels/pod-template-hash");
    Some(match name.rsplit_once('-') {
        Some((deployment, suffix)) if kind == "ReplicaSet" && suffix == hash => ("Deployment", deployment),
        _ => (kind, name),
    })
}

fn identity(pod: &Value) -> PodIdentity {
    let (namespace, name) = (text(pod, "/metadata/namespace"), text(pod, "/metadata/name"));
    let (kind, owner) = controller(pod).unwrap_or(("Pod", name));
    PodIdentity {
        uid: text(pod, "/metadata/uid").to_owned(),
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        workload: format!("{kind} {namespace}/{owner}"),
        detection: detection(pod),
    }
}

/// Each attempt of a probe of a container that hangs lasts until its timeout.
fn detection(pod: &Value) -> Duration {
    let probe_time = |probe: &Value| {
        let timeout = number(probe, "/timeoutSeconds");
        let attempts = number(probe, "/periodSeconds").max(timeout) * number(probe, "/failureThreshold");
        probe.is_object().then_some(attempts + timeout)
    };
    let grace = number(pod, "/spec/terminationGracePeriodSeconds");
    let container_time = |container: &Value| {
        probe_time(&container["readinessProbe"])
            .or_else(|| Some(probe_time(&container["livenessProbe"])?.saturating_add(grace)))
    };
    let seconds = items(pod, "/spec/containers")
        .iter()
        .filter_map(container_time)
        .max();
    Duration::from_secs(seconds.unwrap_or(0).clamp(0, 86_400).unsigned_abs())
}

fn state(pod: &Value) -> PodState {
    let phase = match text(pod, "/status/phase") {
        "Succeeded" | "Failed" => Phase::Gone,
        _ if is_terminating(pod) => Phase::Terminating,
        _ if has_condition(pod, "Ready") => Phase::Ready,
        "Running" => Phase::NotReady,
        _ => Phase::Pending,
    };
    let labels = pod["metadata"]["labels"].as_object().into_iter().flatten();
    let containers = items(pod, "/status/containerStatuses").iter();
    let restarts = containers
        .map(|container| number(container, "/restartCount"))
        .max();
    PodState {
        phase,
        restarts: restarts.and_then(|count| count.try_into().ok()).unwrap_or(0),
        node: text(pod, "/spec/nodeName").to_owned(),
        labels: labels
            .filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned())))
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::identity;
    use serde_json::json;

    #[test]
    fn a_pod_belongs_to_its_deployment_and_is_given_the_time_of_its_probe() {
        let probe = json!({"periodSeconds": 10, "timeoutSeconds": 1, "failureThreshold": 3});
        let pod = identity(&json!({
            "metadata": {"namespace": "a", "name": "my-web-1f-x", "labels": {"pod-template-hash": "1f"},
                "ownerReferences": [{"kind": "ReplicaSet", "name": "my-web-1f", "controller": true}]},
            "spec": {"containers": [{}, {"readinessProbe": probe}]},
        }));
        assert_eq!(
            (&*pod.workload, pod.detection.as_secs()),
            ("Deployment a/my-web", 31)
        );
    }
}
