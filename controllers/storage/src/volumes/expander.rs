//! Volume expansion: handles PVCs that request more storage than their volume has. Source:
//! `pkg/controller/volume/expand/expand_controller.go` (1.36). CSI drivers have their own resizers.

use super::{
    bytes, capacity, claim_key, claim_phase, created_object, directories, named_volume, requested, storage,
};
use controllers_runtime::action::{Action, Plan};
use controllers_runtime::object::Key;
use controllers_runtime::runner::{Cache, Context, Controller, Informers, Watches};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use serde_json::json;

pub fn plan(claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> Plan {
    let wanted = requested(claim);
    let status = claim.status.as_ref();
    let has = storage(status.and_then(|status| status.capacity.as_ref()));
    if claim_phase(claim) != "Bound" || bytes(wanted) <= bytes(has) {
        return Plan::nothing();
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

pub struct VolumeExpander {
    claims: Cache<PersistentVolumeClaim>,
    volumes: Cache<PersistentVolume>,
}

impl VolumeExpander {
    pub fn new(informers: &Informers) -> Self {
        Self {
            claims: informers.of(),
            volumes: informers.of(),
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
            claim.map(|claim| Key::of(&claim.metadata)).into_iter().collect()
        });
        // A claim may have been planned before its volume was in the cache.
        watches.on(&self.volumes, |change| {
            Vec::from_iter(created_object(change).and_then(|volume| claim_key(volume)))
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
