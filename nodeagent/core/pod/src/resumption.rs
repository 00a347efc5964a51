//! Decides which pods a restarted agent looks after while it reaches no API server.

use crate::observation::{ContainerState, PodObservation};
use crate::pod_model::{ContainerKind, PodModel, is_static};

/// Whether the agent may restart the containers of a pod that it knows only from an earlier agent's `record`.
///
/// The cluster may have replaced the pod since. That changes nothing for a pod that still runs, or whose
/// replicas may overlap anyway. Any other pod stays down.
pub fn may_resume(record: &PodModel, observed: &PodObservation) -> bool {
    let Some(sandbox) = observed.ready_sandbox().filter(|_| !is_static(&record.pod)) else {
        return false;
    };
    let mut owners = record.pod.metadata.owner_references.iter().flatten();
    let may_overlap = !record.has_volume_claims()
        && owners.any(|owner| matches!(owner.kind.as_str(), "ReplicaSet" | "DaemonSet"));
    let mut lasting = record
        .of_kind(ContainerKind::Regular)
        .chain(record.of_kind(ContainerKind::Sidecar));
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
