//! Writes a pod's status to the API server.
//!
//! The worker holds back a status that only reports progress, so that a quick start or stop costs fewer writes. That a
//! pod is no longer ready is written at once, because its Services must know.

use k8s_openapi::api::core::v1::{Pod, PodStatus};
use kube::Resource as _;
use kube::api::{Api, Patch, PatchParams};
use kube::core::{ObjectMeta, Request};
use kubeclient::{is_unreadable, status_patch};
use kuberules::status::is_terminal;
use nodeagent_core::is_own_condition;
use nodeagent_server_runtime::context::Context;
use serde::Deserialize;
use serde_json::{Value, json};
use std::error::Error;
use std::sync::Arc;

const ATTEMPTS: usize = 4;

pub(super) enum StatusWrite {
    /// The status was written. This holds the updated pod.
    Written(Arc<Pod>),
    /// The pod no longer exists, or another one has its name.
    Gone,
    Failed,
}

/// A status that was written, and the version of the pod that resulted.
///
/// The server or a webhook may store it in another form. So it isn't sent again, but only for as long as
/// that version is the stored one.
pub(super) struct Sent {
    pub status: PodStatus,
    version: Option<String>,
}

impl Sent {
    pub fn new(status: PodStatus, result: &Pod) -> Self {
        let version = result.metadata.resource_version.clone();
        Self { status, version }
    }

    pub fn is_stored_in(&self, pod: &Pod) -> bool {
        self.version == pod.metadata.resource_version
    }
}

/// The parts of a pod that a write of its status changes.
#[derive(Deserialize)]
struct Patched {
    metadata: Version,
    status: Option<PodStatus>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Version {
    resource_version: Option<String>,
}

/// Updates the pod's status with optimistic concurrency.
/// On a conflict, reads the pod again and keeps what others wrote.
pub(super) async fn write(context: &Context, pod: &Pod, status: &PodStatus) -> StatusWrite {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let name = pod.metadata.name.as_deref().unwrap_or_default();
    // A patch replaces whole lists, so it could delete the value that wasn't read.
    if is_unreadable(&pod.metadata) {
        log_limit::warn!(
            pod = name,
            namespace,
            "failed to update the status of an unreadable pod"
        );
        return StatusWrite::Failed;
    }
    let mut base = pod.clone();
    for _ in 0..ATTEMPTS {
        let mut next = status.clone();
        keep_foreign(base.status.as_ref(), &mut next);
        let old = base.status.take().unwrap_or_default();
        match send(context, namespace, name, patch(&base.metadata, old, next)).await {
            Ok(patched) => {
                base.metadata.resource_version = patched.metadata.resource_version;
                base.status = patched.status;
                return StatusWrite::Written(Arc::new(base));
            }
            Err(kube::Error::Api(response)) if response.is_not_found() => return StatusWrite::Gone,
            Err(kube::Error::Api(response)) if response.is_conflict() => {}
            Err(error) => {
                log_limit::warn!(
                    pod = name,
                    namespace,
                    error = &error as &dyn Error,
                    "failed to update a pod's status"
                );
                return StatusWrite::Failed;
            }
        }
        let pods: Api<Pod> = Api::namespaced(context.client.clone(), namespace);
        match pods.get_opt(name).await {
            Ok(Some(fresh)) if fresh.metadata.uid == pod.metadata.uid => {
                if undoes_end(&fresh, status) {
                    // The caller computes the status again when its watch has caught up.
                    return StatusWrite::Failed;
                }
                base = fresh;
            }
            Ok(_) => return StatusWrite::Gone,
            Err(error) => {
                log_limit::warn!(
                    pod = name,
                    namespace,
                    error = &error as &dyn Error,
                    "failed to read a pod after a conflict on its status"
                );
                return StatusWrite::Failed;
            }
        }
    }
    StatusWrite::Failed
}

async fn send(context: &Context, namespace: &str, name: &str, patch: Value) -> kube::Result<Patched> {
    let request = Request::new(Pod::url_path(&(), Some(namespace)))
        .patch_subresource("status", name, &PatchParams::default(), &Patch::Merge(patch))
        .map_err(kube::Error::BuildRequest)?;
    context.client.request(request).await
}

fn patch(meta: &ObjectMeta, mut old: PodStatus, mut next: PodStatus) -> Value {
    trim(&mut old.conditions, &mut next.conditions);
    trim(&mut old.container_statuses, &mut next.container_statuses);
    trim(
        &mut old.init_container_statuses,
        &mut next.init_container_statuses,
    );
    status_patch(meta, json!(old), json!(next))
}

/// Drops the versions of a list that needn't be serialized, because a patch has all of a list or nothing.
fn trim<T: PartialEq>(old: &mut Option<Vec<T>>, next: &mut Option<Vec<T>>) {
    if next.is_some() && old.take() == *next {
        *next = None;
    }
}

/// Whether `next` says nothing new except for the generation that it has observed.
pub(super) fn only_acknowledges(stored: &PodStatus, next: &PodStatus) -> bool {
    let content = |status: &PodStatus| {
        let mut status = status.clone();
        status.observed_generation = None;
        for condition in status.conditions.iter_mut().flatten() {
            condition.observed_generation = None;
        }
        status
    };
    stored.phase == next.phase && content(stored) == content(next)
}

/// Whether `next` would take a pod out of its terminal phase. The pod garbage collector may have set that.
fn undoes_end(stored: &Pod, next: &PodStatus) -> bool {
    let status = stored.status.as_ref();
    status.is_some_and(|status| is_terminal(status) && status.phase != next.phase)
}

fn keep_foreign(base: Option<&PodStatus>, next: &mut PodStatus) {
    let Some(base) = base else { return };
    let foreign: Vec<_> = base
        .conditions
        .iter()
        .flatten()
        .filter(|c| !is_own_condition(&c.type_))
        .cloned()
        .collect();
    let conditions = next.conditions.get_or_insert_default();
    conditions.retain(|c| is_own_condition(&c.type_) || !foreign.iter().any(|f| f.type_ == c.type_));
    conditions.splice(..0, foreign);
    next.nominated_node_name.clone_from(&base.nominated_node_name);
    next.resource_claim_statuses
        .clone_from(&base.resource_claim_statuses);
    next.extended_resource_claim_status
        .clone_from(&base.extended_resource_claim_status);
    // The class is immutable. Admission can give a mirror pod another one than its static pod has.
    if base.qos_class.is_some() {
        next.qos_class.clone_from(&base.qos_class);
    }
}

#[cfg(test)]
mod tests {
    use super::{keep_foreign, only_acknowledges, patch, undoes_end};
    use k8s_openapi::api::core::v1::PodStatus;
    use serde_json::json;

    #[test]
    fn a_patch_has_the_preconditions_and_only_what_changes() {
        let metadata = json!({"uid": "u", "resourceVersion": "7"});
        let pod = json!({"metadata": metadata, "status": {"phase": "Pending", "podIP": "a", "reason": "r",
            "conditions": [], "containerStatuses": [{"name": "c"}], "initContainerStatuses": [],
            "podIPs": [{"ip": "a"}], "allocatedResources": {"cpu": "1", "memory": "1"}}});
        let next = json!({"phase": "Running", "podIP": "a", "hostIP": "h",
            "conditions": [], "containerStatuses": [],
            "podIPs": [{"ip": "a"}, {"ip": "b"}], "allocatedResources": {"cpu": "1"}});
        let changed = json!({"phase": "Running", "reason": null, "hostIP": "h",
            "containerStatuses": [], "initContainerStatuses": null,
            "podIPs": [{"ip": "a"}, {"ip": "b"}], "allocatedResources": {"memory": null}});
        let pod: super::Pod = serde_json::from_value(pod).expect("a pod");
        let next = serde_json::from_value(next).expect("a status");
        assert_eq!(
            patch(&pod.metadata, pod.status.expect("a status"), next),
            json!({"metadata": metadata, "status": changed})
        );
    }

    #[test]
    fn a_change_of_readiness_is_more_than_an_acknowledgement() {
        let status = |generation: i64, ready: &str| -> PodStatus {
            let condition = json!({"type": "Ready", "status": ready, "observedGeneration": generation});
            let status = json!({"observedGeneration": generation, "conditions": [condition]});
            serde_json::from_value(status).expect("a status")
        };
        assert!(only_acknowledges(&status(1, "True"), &status(2, "True")));
        assert!(!only_acknowledges(&status(1, "True"), &status(2, "False")));
    }

    #[test]
    fn only_a_terminal_phase_is_final() {
        for (stored, next, is_undone) in [
            ("Failed", "Running", true),
            ("Succeeded", "Failed", true),
            ("Failed", "Failed", false),
            ("Running", "Failed", false),
        ] {
            let pod = serde_json::from_value(json!({"status": {"phase": stored}})).expect("a pod");
            let status = serde_json::from_value(json!({"phase": next})).expect("a status");
            assert_eq!(undoes_end(&pod, &status), is_undone, "{stored} to {next}");
        }
    }

    #[test]
    fn conditions_of_others_stay_and_own_ones_go_when_they_are_over() {
        let status = |types: &[&str]| -> PodStatus {
            let conditions: Vec<_> = types
                .iter()
                .map(|t| json!({"type": t, "status": "True"}))
                .collect();
            serde_json::from_value(json!({"conditions": conditions})).expect("a status")
        };
        let base = status(&[
            "Ready",
            "PodResizePending",
            "PodResizeInProgress",
            "example.com/gate",
        ]);
        let mut next = status(&["Ready"]);
        keep_foreign(Some(&base), &mut next);
        let types: Vec<String> = next.conditions.into_iter().flatten().map(|c| c.type_).collect();
        assert_eq!(types, ["example.com/gate", "Ready"]);
    }
}
