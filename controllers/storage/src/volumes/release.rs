//! The plan for one volume: its binding, and its reclaim policy when the claim is gone.
//! Source: `pv_controller.go` `syncVolume`, `reclaimVolume`, `deleteVolumeOperation` (1.36).

use super::binding::{unbind, volume_phase_to};
use super::matching::{claim_uid, modes_differ};
use super::migration::{self, MIGRATED_TO};
use super::{IN_TREE, PROVISIONED_BY, directories, named_volume, reclaim_policy, volume_phase};
use controllers_runtime::action::{Action, Plan};
use controllers_runtime::object::MetaView;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use std::sync::Arc;

pub struct Observed {
    pub volume: Arc<PersistentVolume>,
    /// The volume's claim according to the API server. `None` if it doesn't exist any more.
    pub claim: Option<Arc<PersistentVolumeClaim>>,
    /// Whether the node that holds the volume's directory still exists.
    pub has_node: bool,
    /// The error from executing the previous plan for this object, if that failed.
    pub failed: Option<String>,
}

pub fn plan(observed: &Observed) -> Plan {
    let volume = observed.volume.as_ref();
    if let Some(write) = migration::for_volume(volume) {
        return vec![write].into();
    }
    if claim_uid(volume).is_none() {
        let mut actions: Vec<Action> = volume_phase_to(volume, "Available", None).into_iter().collect();
        if volume.metadata.is_terminating() {
            actions.extend(directories::remove_finalizer(volume));
        }
        return actions.into();
    }
    let Some(claim) = &observed.claim else {
        return released(observed).into();
    };
    match named_volume(claim) {
        "" if modes_differ(volume, claim) => mismatch(volume, claim).into(),
        // The claim has no `volumeName` yet. Reconciling the claim will complete the binding.
        "" => Plan::nothing(),
        name if name == volume.metadata.name() => {
            let phase = volume_phase_to(volume, "Bound", None);
            phase.into_iter().collect::<Vec<_>>().into()
        }
        _ if volume.metadata.annotation(PROVISIONED_BY).is_some() && reclaim_policy(volume) == "Delete" => {
            // The volume was provisioned for a claim that is now bound to another one, so it isn't needed.
            released(observed).into()
        }
        _ => unbind(volume).into(),
    }
}

fn mismatch(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> Vec<Action> {
    let volume_name = volume.metadata.name();
    let claim_name = claim.metadata.name();
    let volume_message = format!(
        "Cannot bind PersistentVolume to requested PersistentVolumeClaim \"{claim_name}\" due to incompatible volumeMode."
    );
    let claim_message = format!(
        "Cannot bind PersistentVolume \"{volume_name}\" to requested PersistentVolumeClaim due to incompatible volumeMode."
    );
    vec![
        Action::record(volume, true, "VolumeMismatch", volume_message),
        Action::record(claim, true, "VolumeMismatch", claim_message),
    ]
}

/// Marks a volume whose claim is gone as `Released`, then applies its reclaim policy.
fn released(observed: &Observed) -> Vec<Action> {
    let volume = observed.volume.as_ref();
    let phase = volume_phase(volume);
    if !matches!(phase, "Released" | "Failed") {
        // Only set the phase now. The reclaim policy is applied once the cache shows the phase `Released`.
        return volume_phase_to(volume, "Released", None).into_iter().collect();
    }
    let mut actions = Vec::new();
    if volume.metadata.annotation(MIGRATED_TO).is_some() {
        // The driver's external provisioner applies the reclaim policy.
        return actions;
    }
    let provisioner = volume.metadata.annotation(PROVISIONED_BY);
    let failure = match reclaim_policy(volume) {
        "Retain" => {
            if volume.metadata.is_terminating() {
                actions.extend(directories::remove_finalizer(volume));
            }
            return actions;
        }
        "Delete" if provisioner == Some(directories::PROVISIONER) => {
            if let Some(error) = &observed.failed
                && phase != "Failed"
            {
                actions.extend(volume_phase_to(volume, "Failed", Some(error)));
                actions.push(Action::record(volume, true, "VolumeFailedDelete", error.clone()));
                return actions;
            }
            actions.extend(directories::delete(volume, observed.has_node));
            return actions;
        }
        "Delete" => {
            let name = volume.metadata.name();
            let has_driver = volume.spec.as_ref().is_some_and(|spec| spec.csi.is_some());
            let message = match provisioner.unwrap_or_default() {
                plugin if plugin.starts_with(IN_TREE) => format!("no volume plugin matched name: {plugin}"),
                "" if !has_driver => format!(
                    "error getting deleter volume plugin for volume \"{name}\": no deletable volume plugin matched"
                ),
                // The external provisioner or CSI driver deletes the volume.
                _ => return actions,
            };
            ("VolumeFailedDelete", message)
        }
        "Recycle" => (
            "VolumeFailedRecycle",
            "No recycler plugin found for the volume!".to_owned(),
        ),
        _ => (
            "VolumeUnknownReclaimPolicy",
            "Volume has unrecognized PersistentVolumeReclaimPolicy".to_owned(),
        ),
    };
    if phase != "Failed" {
        let (reason, message) = failure;
        actions.extend(volume_phase_to(volume, "Failed", Some(&message)));
        actions.push(Action::record(volume, true, reason, message));
    } else if volume.metadata.is_terminating() {
        actions.extend(directories::remove_finalizer(volume));
    }
    actions
}
