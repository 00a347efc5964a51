//! Finalizers that prevent the deletion of PVCs, PVs and VolumeAttributesClasses while they are in use.
//! Source: `pkg/controller/volume/{pvcprotection,pvprotection,vacprotection}` (1.36).

mod live_pods;

use super::{UNCACHED_RECHECK, claims_of, deleted_object, pods_by_claim, volume_phase};
use controllers_runtime::action::{Action, Plan};
use controllers_runtime::object::{Key, MetaView, Object};
use controllers_runtime::pod_state;
use controllers_runtime::runner::{Cache, Context, Controller, Informers, SyncError, Watches};
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::VolumeAttributesClass;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kubeclient::Index;
use live_pods::LivePods;
use std::sync::Arc;

const CLAIM_FINALIZER: &str = "kubernetes.io/pvc-protection";
const VOLUME_FINALIZER: &str = "kubernetes.io/pv-protection";
const ATTRIBUTES_FINALIZER: &str = "kubernetes.io/vac-protection";

/// Adds the finalizer to an object, or removes it once the object is terminating and no longer in use.
pub fn protect<K: Object>(object: &K, finalizer: &str, in_use: bool) -> Plan {
    let meta: &ObjectMeta = object.meta();
    match (meta.is_terminating(), meta.has_finalizer(finalizer)) {
        (false, false) => vec![Action::add_finalizer(object, finalizer)].into(),
        (true, true) if !in_use => vec![Action::remove_finalizer(object, finalizer)].into(),
        _ => Plan::nothing(),
    }
}

fn needs_sync<K: Object>(object: &K, finalizer: &str) -> bool {
    let meta: &ObjectMeta = object.meta();
    meta.is_terminating() == meta.has_finalizer(finalizer)
}

/// Whether the pod blocks the claim's deletion. Unscheduled pods don't, because they can't start with a claim
/// that is being deleted.
/// Source: `podUsesPVCForDeletion`.
pub fn uses(pod: &Pod, claim: &PersistentVolumeClaim) -> bool {
    let meta = &pod.metadata;
    // A force-deleted pod only waits for finalizers, which may in turn be waiting for the claim.
    let shut_down = meta.is_terminating() && meta.deletion_grace_period_seconds == Some(0);
    !pod_state::node(pod).is_empty()
        && claims_of(pod).any(|(name, ephemeral)| {
            name == claim.metadata.name()
                && (!ephemeral || (!shut_down && claim.metadata.is_controlled_by(meta.uid())))
        })
}

pub struct ClaimProtection {
    claims: Cache<PersistentVolumeClaim>,
    pods: Cache<Pod>,
    pods_by_claim: Index<Pod>,
    live: LivePods,
}

impl ClaimProtection {
    pub fn new(informers: &Informers) -> Self {
        Self {
            claims: informers.cache(),
            pods: informers.cache(),
            pods_by_claim: pods_by_claim(informers),
            live: LivePods::default(),
        }
    }
}

impl Controller for ClaimProtection {
    fn name(&self) -> &'static str {
        "persistentvolumeclaim-protection-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.objects_where(&self.claims, |claim| needs_sync(claim, CLAIM_FINALIZER));
        watches.on(&self.pods, |change| {
            // A pod that ended or was deleted may have been the last one that used its PVCs.
            let ended = change
                .new
                .as_ref()
                .filter(|pod| pod_state::is_finished(pod) || pod.metadata.is_terminating());
            let pod = deleted_object(change).or(ended);
            pod.into_iter()
                .flat_map(|pod| {
                    let namespace = pod.metadata.namespace();
                    claims_of(pod).map(move |(name, _)| Key::new(namespace, &name))
                })
                .collect()
        });
    }

    fn sync<'a>(&'a self, key: &'a Key, context: &'a Context) -> BoxFuture<'a, Result<Plan, SyncError>> {
        Box::pin(async move {
            let Some(claim) = self.claims.get(key) else {
                return Ok(Plan::nothing());
            };
            let used = |pods: &[Arc<Pod>]| pods.iter().any(|pod| uses(pod, &claim));
            let is_cached = used(&self.pods_by_claim.get(&key.to_string()));
            let mut in_use = is_cached;
            if !in_use && claim.metadata.is_terminating() && claim.metadata.has_finalizer(CLAIM_FINALIZER) {
                // The cache may be stale, so list the pods from the API server before removing the finalizer.
                in_use = used(&self.live.list(&context.client, &key.namespace).await?);
            }
            in_use &= !context.injected_bug.is(support::Bug::ClaimUnprotected);
            let mut plan = protect(claim.as_ref(), CLAIM_FINALIZER, in_use);
            if in_use && !is_cached {
                plan.schedule_requeue(UNCACHED_RECHECK);
            }
            Ok(plan)
        })
    }
}

pub struct VolumeProtection {
    volumes: Cache<PersistentVolume>,
}

impl VolumeProtection {
    pub fn new(informers: &Informers) -> Self {
        Self {
            volumes: informers.cache(),
        }
    }
}

impl Controller for VolumeProtection {
    fn name(&self) -> &'static str {
        "persistentvolume-protection-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.objects_where(&self.volumes, |volume| needs_sync(volume, VOLUME_FINALIZER));
    }

    fn plan(&self, key: &Key, _context: &Context) -> Plan {
        let volume = self.volumes.get(key);
        volume
            .map(|volume| {
                protect(
                    volume.as_ref(),
                    VOLUME_FINALIZER,
                    volume_phase(&volume) == "Bound",
                )
            })
            .unwrap_or_default()
    }
}

pub struct AttributesClassProtection {
    classes: Cache<VolumeAttributesClass>,
    claims: Cache<PersistentVolumeClaim>,
    volumes: Cache<PersistentVolume>,
}

impl AttributesClassProtection {
    pub fn new(informers: &Informers) -> Self {
        Self {
            classes: informers.cache(),
            claims: informers.cache(),
            volumes: informers.cache(),
        }
    }
}

fn classes_of_claim(claim: &PersistentVolumeClaim) -> Vec<&String> {
    let status = claim.status.as_ref();
    let wanted = claim
        .spec
        .as_ref()
        .and_then(|spec| spec.volume_attributes_class_name.as_ref());
    let current = status.and_then(|status| status.current_volume_attributes_class_name.as_ref());
    let target = status
        .and_then(|status| status.modify_volume_status.as_ref())
        .and_then(|modify| modify.target_volume_attributes_class_name.as_ref());
    [wanted, current, target]
        .into_iter()
        .flatten()
        .filter(|name| !name.is_empty())
        .collect()
}

fn class_of_volume(volume: &PersistentVolume) -> Option<&String> {
    let spec = volume.spec.as_ref()?;
    spec.volume_attributes_class_name
        .as_ref()
        .filter(|name| !name.is_empty())
}

impl Controller for AttributesClassProtection {
    fn name(&self) -> &'static str {
        "volumeattributesclass-protection-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.objects_where(&self.classes, |class| needs_sync(class, ATTRIBUTES_FINALIZER));
        watches.on(&self.claims, |change| {
            let before = change
                .old
                .iter()
                .flat_map(|claim| classes_of_claim(claim).into_iter());
            before.map(|name| Key::cluster(name)).collect()
        });
        watches.on(&self.volumes, |change| {
            let before = change.old.iter().filter_map(|volume| class_of_volume(volume));
            before.map(|name| Key::cluster(name)).collect()
        });
    }

    fn plan(&self, key: &Key, _context: &Context) -> Plan {
        let Some(class) = self.classes.get(key) else {
            return Plan::nothing();
        };
        let claim_uses_it = |claim: &Arc<PersistentVolumeClaim>| classes_of_claim(claim).contains(&&key.name);
        let volume_uses_it = |volume: &Arc<PersistentVolume>| class_of_volume(volume) == Some(&key.name);
        let in_use = class.metadata.is_terminating()
            && (self.claims.list().iter().any(claim_uses_it)
                || self.volumes.list().iter().any(volume_uses_it));
        protect(class.as_ref(), ATTRIBUTES_FINALIZER, in_use)
    }
}
