//! Marks a PV once a pod has run with its directory. From then on, the node agent doesn't recreate a missing
//! directory, because an empty directory would hide the data loss.

use super::is_directory;
use crate::volumes::claims_of;
use controllers_runtime::action::{Action, Plan};
use controllers_runtime::object::MetaView;
use controllers_runtime::pod_state;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use kuberules::folder_volumes::USED;
use serde_json::json;
use std::sync::Arc;

/// Whether this is a directory volume that isn't marked as used yet.
pub fn is_unused(volume: &PersistentVolume) -> bool {
    is_directory(volume) && volume.metadata.annotation(USED).is_none()
}

/// The names of the PVCs that a running or succeeded pod has mounted.
pub fn mounted_claims(pod: &Pod) -> Vec<String> {
    let Some(spec) = pod.spec.as_ref() else {
        return Vec::new();
    };
    if !matches!(pod_state::phase(pod), "Running" | "Succeeded") {
        return Vec::new();
    }
    let containers = spec
        .containers
        .iter()
        .chain(spec.init_containers.iter().flatten());
    let mounts = containers.flat_map(|container| container.volume_mounts.iter().flatten());
    let volumes = spec.volumes.iter().flatten();
    let from_claims =
        volumes.filter(|volume| volume.persistent_volume_claim.is_some() || volume.ephemeral.is_some());
    from_claims
        .zip(claims_of(pod))
        .filter(|(volume, _)| mounts.clone().any(|mount| mount.name == volume.name))
        .map(|(_, (claim, _))| claim)
        .collect()
}

/// Marks the volume as used if any of `pods` has mounted it. `pods` are in the claim's namespace.
pub fn plan(claim: &PersistentVolumeClaim, volume: &PersistentVolume, pods: &[Arc<Pod>]) -> Plan {
    // A finished pod that is older than the claim used an earlier claim with the same name.
    let uses = |pod: &Arc<Pod>| {
        let is_current = !pod_state::is_finished(pod)
            || pod.metadata.creation_timestamp >= claim.metadata.creation_timestamp;
        is_current
            && mounted_claims(pod)
                .iter()
                .any(|name| name == claim.metadata.name())
    };
    if !is_unused(volume) || !pods.iter().any(uses) {
        return Plan::nothing();
    }
    vec![Action::patch_seen(
        volume,
        json!({"metadata": {"annotations": {USED: "true"}}}),
    )]
    .into()
}

#[cfg(test)]
mod tests {
    use super::plan;
    use controllers_runtime::testing::object;
    use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
    use serde_json::{Value, json};
    use std::sync::Arc;

    #[test]
    fn a_directory_counts_as_used_once_a_container_has_run_with_it() {
        let claim: Arc<PersistentVolumeClaim> =
            object(json!({"metadata": {"name": "data", "creationTimestamp": "2026-01-02T00:00:00Z"}}));
        let marks = |annotations: Value, phase: &str, mount: &str| {
            let volume: Arc<PersistentVolume> =
                object(json!({"metadata": {"name": "v", "annotations": annotations}}));
            let pod: Arc<Pod> = object(json!({
                "metadata": {"name": "p", "creationTimestamp": "2026-01-01T00:00:00Z"},
                "spec": {
                    "containers": [{"name": "c", "volumeMounts": [{"name": mount, "mountPath": "/d"}]}],
                    "volumes": [{"name": "tmp", "emptyDir": {}}, {"name": "d", "persistentVolumeClaim": {"claimName": "data"}}],
                },
                "status": {"phase": phase},
            }));
            !plan(&claim, &volume, &[pod]).actions.is_empty()
        };
        let ours = json!({"pv.kubernetes.io/provisioned-by": "trireme.io/folder"});
        assert!(marks(ours.clone(), "Running", "d"));
        assert!(!marks(ours.clone(), "Pending", "d"));
        assert!(!marks(ours.clone(), "Running", "tmp"));
        assert!(!marks(ours, "Succeeded", "d"), "it is older than the claim");
        assert!(!marks(json!({}), "Running", "d"));
    }
}
