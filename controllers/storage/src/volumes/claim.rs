//! The plan for one claim.
//! Source: `pv_controller.go` `syncUnboundClaim`, `syncBoundClaim`, `provisionClaim` (1.36).

use super::binding::{bind, claim_phase_to};
use super::matching::{best, is_claimed, is_for, satisfies};
use super::{
    BIND_COMPLETED, CLASS_BETA, IN_TREE, PROVISIONER, PROVISIONER_BETA, SELECTED_NODE, claim_class,
    claim_phase, is_default, migration, named_volume,
};
use controllers_runtime::action::{Action, Plan};
use controllers_runtime::object::MetaView;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use kuberules::csi_migration::serving_provisioner;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

/// How often a pending claim repeats its event, because events expire after an hour. Upstream uses 15 s.
const RECHECK_INTERVAL: Duration = Duration::from_mins(15);

pub struct Observed {
    pub claim: Arc<PersistentVolumeClaim>,
    pub volumes: Vec<Arc<PersistentVolume>>,
    pub classes: Vec<Arc<StorageClass>>,
    /// Names of pods that use the claim and have no node yet.
    pub waiting: Vec<String>,
}

impl Observed {
    fn volume(&self, name: &str) -> Option<&Arc<PersistentVolume>> {
        self.volumes.iter().find(|volume| volume.metadata.name() == name)
    }
}

pub fn plan(observed: &Observed) -> Plan {
    let claim = observed.claim.as_ref();
    if let Some(write) = migration::for_claim(claim) {
        return vec![write].into();
    }
    if claim.metadata.annotation(BIND_COMPLETED).is_some() {
        return bound(observed).into();
    }
    if claim.metadata.is_terminating() {
        return Plan::nothing();
    }
    let (actions, waits) = if named_volume(claim).is_empty() {
        unbound(observed)
    } else {
        prebound(observed)
    };
    Plan {
        requeue_after: waits.then_some(RECHECK_INTERVAL),
        ..actions.into()
    }
}

/// Plans for a claim without `spec.volumeName`. Also returns whether the claim is still waiting for a volume.
fn unbound(observed: &Observed) -> (Vec<Action>, bool) {
    let claim = observed.claim.as_ref();
    let name = claim_class(claim);
    let class = observed
        .classes
        .iter()
        .find(|class| !name.is_empty() && class.metadata.name() == name);
    let waits =
        class.is_some_and(|class| class.volume_binding_mode.as_deref() == Some("WaitForFirstConsumer"));
    if let Some(volume) = best(claim, &observed.volumes, waits) {
        return (bind(volume, claim), false);
    }
    if let Some(class) = default_class(observed) {
        let patch = json!({"spec": {"storageClassName": class.metadata.name()}});
        return (vec![Action::patch_seen(claim, patch)], false);
    }
    let mut actions = Vec::new();
    let selected = claim.metadata.annotation(SELECTED_NODE).is_some();
    match class {
        Some(_) if waits && !selected => {
            let (reason, message) = match observed.waiting.as_slice() {
                [] => (
                    "WaitForFirstConsumer",
                    "waiting for first consumer to be created before binding".to_owned(),
                ),
                [pod] => (
                    "WaitForPodScheduled",
                    format!("waiting for pod {pod} to be scheduled"),
                ),
                pods => (
                    "WaitForPodScheduled",
                    format!("waiting for pods {} to be scheduled", pods.join(",")),
                ),
            };
            actions.push(Action::record(claim, false, reason, message));
        }
        Some(class) => actions.extend(provision(claim, class)),
        None if !name.is_empty() => {
            let message = format!("storageclass.storage.k8s.io \"{name}\" not found");
            actions.push(Action::record(claim, true, "ProvisioningFailed", message));
        }
        None => {
            let message = "no persistent volumes available for this claim and no storage class is set";
            actions.push(Action::record(claim, false, "FailedBinding", message.to_owned()));
        }
    }
    actions.extend(claim_phase_to(claim, "Pending"));
    (actions, true)
}

/// The default StorageClass for a claim that names none. If there are several defaults, the newest wins.
fn default_class(observed: &Observed) -> Option<&Arc<StorageClass>> {
    let claim = observed.claim.as_ref();
    let named = claim
        .spec
        .as_ref()
        .is_some_and(|spec| spec.storage_class_name.is_some());
    if named || claim.metadata.annotation(CLASS_BETA).is_some() {
        return None;
    }
    let defaults = observed.classes.iter().filter(|class| is_default(class));
    defaults.min_by_key(|class| {
        (
            std::cmp::Reverse(class.metadata.created_at()),
            class.metadata.name().to_owned(),
        )
    })
}

/// Asks the provisioner of the class to create a volume.
fn provision(claim: &PersistentVolumeClaim, class: &StorageClass) -> Vec<Action> {
    let provisioner = serving_provisioner(&class.provisioner);
    if provisioner.starts_with(IN_TREE) {
        let message = format!("no volume plugin matched name: {provisioner}");
        return vec![Action::record(claim, true, "ProvisioningFailed", message)];
    }
    let mut actions = Vec::new();
    if claim.metadata.annotation(PROVISIONER) != Some(provisioner) {
        let annotations = json!({PROVISIONER: provisioner, PROVISIONER_BETA: provisioner});
        actions.push(Action::patch_seen(
            claim,
            json!({"metadata": {"annotations": annotations}}),
        ));
    }
    if provisioner != super::directories::PROVISIONER {
        let message = format!(
            "Waiting for a volume to be created either by the external provisioner '{provisioner}' or manually by \
             the system administrator. If volume creation is delayed, please verify that the provisioner is running \
             and correctly registered."
        );
        actions.push(Action::record(claim, false, "ExternalProvisioning", message));
    }
    actions
}

/// Plans for a claim with `spec.volumeName`. Also returns whether the claim is still waiting for that volume.
fn prebound(observed: &Observed) -> (Vec<Action>, bool) {
    let claim = observed.claim.as_ref();
    let name = named_volume(claim);
    let rejection = match observed.volume(name) {
        None => None,
        Some(volume) if is_for(volume, claim) => return (bind(volume, claim), false),
        Some(volume) if is_claimed(volume) => {
            let message = format!("volume \"{name}\" already bound to a different claim.");
            Some(("FailedBinding", message))
        }
        Some(volume) => match satisfies(volume, claim) {
            Ok(()) => return (bind(volume, claim), false),
            Err(why) => {
                let message = format!("Cannot bind to requested volume \"{name}\": {why}");
                Some(("VolumeMismatch", message))
            }
        },
    };
    let event = rejection.map(|(reason, message)| Action::record(claim, true, reason, message));
    let actions = event.into_iter().chain(claim_phase_to(claim, "Pending"));
    (actions.collect(), true)
}

fn bound(observed: &Observed) -> Vec<Action> {
    let claim = observed.claim.as_ref();
    let name = named_volume(claim);
    let (reason, message) = match observed.volume(name) {
        _ if name.is_empty() => (
            "ClaimLost",
            "Bound claim has lost reference to PersistentVolume. Data on the volume is lost!",
        ),
        None => (
            "ClaimLost",
            "Bound claim has lost its PersistentVolume. Data on the volume is lost!",
        ),
        Some(volume) if !is_claimed(volume) || is_for(volume, claim) => return bind(volume, claim),
        Some(_) => (
            "ClaimMisbound",
            "Two claims are bound to the same volume, this one is bound incorrectly",
        ),
    };
    if claim_phase(claim) == "Lost" {
        return Vec::new();
    }
    let lost = claim_phase_to(claim, "Lost");
    lost.into_iter()
        .chain([Action::record(claim, true, reason, message.to_owned())])
        .collect()
}
