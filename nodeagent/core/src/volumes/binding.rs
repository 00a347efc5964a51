//! Whether a pod may mount the volume that its claim names.
//!
//! Follows kubelet `pkg/kubelet/volumemanager/populator/desired_state_of_world_populator.go` (1.36).

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Volume};
use nodeagent_pod_core::PodModel;

const PROTECTION: &str = "kubernetes.io/pvc-protection";

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BindingError {
    #[error("error processing PVC {claim}: PVC is being deleted")]
    Deleted { claim: String },
    #[error("PVC {claim} was not created for pod {pod} (pod is not owner)")]
    NotOwner { claim: String, pod: String },
    #[error("the claimRef of PV {volume} does not point to PVC {claim}")]
    OtherClaim { claim: String, volume: String },
}

/// Checks that the claim and its PersistentVolume are bound to each other and usable by the pod.
pub fn check_binding(
    model: &PodModel,
    volume: &Volume,
    claim: &PersistentVolumeClaim,
    bound: &PersistentVolume,
) -> Result<(), BindingError> {
    let meta = &claim.metadata;
    let claim = format!("{}/{}", model.namespace, meta.name.as_deref().unwrap_or_default());
    let is_protected = meta.finalizers.iter().flatten().any(|name| name == PROTECTION);
    if meta.deletion_timestamp.is_some() && !is_protected {
        return Err(BindingError::Deleted { claim });
    }
    let mut owners = meta.owner_references.iter().flatten();
    let is_owner = owners.any(|owner| owner.controller == Some(true) && owner.uid == model.uid);
    if volume.ephemeral.is_some() && !is_owner {
        let pod = format!("{}/{}", model.namespace, model.name);
        return Err(BindingError::NotOwner { claim, pod });
    }
    let holder = bound
        .spec
        .as_ref()
        .and_then(|spec| spec.claim_ref.as_ref()?.uid.as_ref());
    if holder.is_none() || holder != meta.uid.as_ref() {
        let volume = bound.metadata.name.clone().unwrap_or_default();
        return Err(BindingError::OtherClaim { claim, volume });
    }
    Ok(())
}
