//! Decides which pods a restarted agent looks after while it reaches no API server.
//!
//! It restarts containers from the records that its predecessor has left in memory, but never on a guess: the pod may
//! have been replaced on another node meanwhile. So a pod whose containers have stopped must be one that may run twice.

use crate::observation::{ContainerState, PodObservation};
use crate::pod_model::{ContainerKind, PodModel, is_static};
use k8s_openapi::api::core::v1::Volume;

/// Whether the agent may restart the containers of a pod that it knows only from an earlier agent's `record`.
///
/// The cluster may have replaced the pod since. That changes nothing for a pod that still runs, or whose
/// replicas may overlap anyway. Any other pod stays down.
pub fn may_resume(record: &PodModel, observed: &PodObservation) -> bool {
    let Some(sandbox) = observed.ready_sandbox().filter(|_| !is_static(&record.pod)) else {
        return false;
    };
    let may_overlap = may_overlap(record);
    let mut lasting = record
        .by_kind(ContainerKind::Regular)
        .chain(record.by_kind(ContainerKind::Sidecar));
    lasting.all(|container| {
        observed
            .latest_in(container.name(), &sandbox.id)
            .is_some_and(|latest| {
                // With another hash, the record is outdated.
                latest.spec_hash == container.hash()
                    && (may_overlap || latest.state == ContainerState::Running)
            })
    })
}

/// Whether the pod can run beside its replacement. It can't if they may write to the same data.
fn may_overlap(record: &PodModel) -> bool {
    let mut owners = record.pod.metadata.owner_references.iter().flatten();
    owners.any(|owner| match owner.kind.as_str() {
        // A path of the host may be a shared file system.
        "ReplicaSet" => record.volumes().all(is_private),
        // Only this agent can start the replacement.
        "DaemonSet" => record
            .volumes()
            .all(|volume| is_private(volume) || volume.host_path.is_some()),
        _ => false,
    })
}

/// Whether the node makes the volume for this pod alone. An ephemeral claim can be detached, so it doesn't count.
fn is_private(volume: &Volume) -> bool {
    volume.config_map.is_some()
        || volume.secret.is_some()
        || volume.projected.is_some()
        || volume.downward_api.is_some()
        || volume.empty_dir.is_some()
        || volume.image.is_some()
}
