//! Volume expansion: handles PVCs that request more storage than their volume has. Source:
//! `pkg/controller/volume/expand/expand_controller.go` (1.36). CSI drivers have their own resizers.

use super::matching::{claim_uid, is_bound};
use super::{
    bytes, capacity, claim_key, claim_phase, created_object, directories, named_volume, requested, storage,
};
use controllers_runtime::action::{Action, Plan};
use controllers_runtime::object::{Key, MetaView};
use controllers_runtime::runner::{Cache, Context, Controller, Informers, Watches};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kuberules::csi_migration::Plugin;
use serde_json::json;

/// The annotation that makes a driver's resizer expand the PVC of an in-tree volume.
const RESIZER: &str = "volume.kubernetes.io/storage-resizer";

pub fn plan(claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> Plan {
    let wanted = requested(claim);
    let status = claim.status.as_ref();
    let has = storage(status.and_then(|status| status.capacity.as_ref()));
    if !is_bound(volume, claim) || bytes(wanted) <= bytes(has) {
        return Plan::nothing();
    }
    if let Some(plugin) = Plugin::for_volume(volume) {
        return hand_over(claim, plugin).into();
    }
    if !directories::is_directory(volume) {
        let message = "waiting for an external controller to expand this PVC".to_owned();
        return vec![Action::record(claim, false, "ExternalExpanding", message)].into();
    }
    // A directory has no size limit, so only the recorded capacity changes.
    let mut actions = Vec::new();
    if bytes(capacity(volume)) < bytes(wanted) {
        actions.push(Action::patch_seen(
            volume,
            json!({"spec": {"capacity": {"storage": wanted}}}),
        ));
    }
    actions.push(Action::patch_status_seen(
        claim,
        json!({"status": {"capacity": {"storage": wanted}, "allocatedResources": {"storage": wanted}}}),
    ));
    let message = "Resize volume succeeded".to_owned();
    actions.push(Action::record(claim, false, "VolumeResizeSuccessful", message));
    actions.into()
}

fn hand_over(claim: &PersistentVolumeClaim, plugin: Plugin) -> Vec<Action> {
    let mut actions = Vec::new();
    if claim.metadata.annotation(RESIZER) != Some(plugin.driver()) {
        let patch = json!({"metadata": {"annotations": {RESIZER: plugin.driver()}}});
        actions.push(Action::patch_seen(claim, patch));
    }
    let message = format!(
        "CSI migration enabled for {}; waiting for external resizer to expand the pvc",
        plugin.name()
    );
    actions.push(Action::record(claim, false, "ExternalExpanding", message));
    actions
}

pub struct VolumeExpander {
    claims: Cache<PersistentVolumeClaim>,
    volumes: Cache<PersistentVolume>,
}

impl VolumeExpander {
    pub fn new(informers: &Informers) -> Self {
        Self {
            claims: informers.cache(),
            volumes: informers.cache(),
        }
    }
}

impl Controller for VolumeExpander {
    fn name(&self) -> &'static str {
        "persistentvolume-expander-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.on(&self.claims, |change| {
            let ask =
                |claim: &PersistentVolumeClaim| (bytes(requested(claim)), claim_phase(claim).to_owned());
            let same = created_object(change).is_none()
                && change.old.as_deref().map(ask) == change.new.as_deref().map(ask);
            let claim = change.new.as_ref().filter(|_| !same);
            claim
                .map(|claim| Key::from_meta(&claim.metadata))
                .into_iter()
                .collect()
        });
        // A claim may have been planned before the cache showed its volume as bound.
        watches.on(&self.volumes, |change| {
            let before = change.old.as_deref().and_then(claim_uid);
            let bound = change.new.as_deref().filter(|volume| claim_uid(volume) != before);
            bound.and_then(claim_key).into_iter().collect::<Vec<_>>()
        });
    }

    fn plan(&self, key: &Key, _context: &Context) -> Plan {
        let Some(claim) = self.claims.get(key) else {
            return Plan::nothing();
        };
        let volume = self.volumes.get(&Key::cluster(named_volume(&claim)));
        volume.map(|volume| plan(&claim, &volume)).unwrap_or_default()
    }
}
