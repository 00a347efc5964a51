//! Controllers for PersistentVolumes (PVs) and their claims (PVCs): binding, provisioning,
//! attaching, reclaiming.

mod attachment;
mod binder;
mod binding;
mod claim;
mod default_class;
mod directories;
mod ephemeral;
mod expander;
mod matching;
mod migration;
mod protection;
mod release;
#[cfg(test)]
mod tests;

pub use attachment::{AttachedVolumes, AttachmentController};
pub use binder::VolumeBinder;
pub use default_class::DefaultClassController;
pub use directories::DirectoryProvisioner;
pub use ephemeral::EphemeralVolumeController;
pub use expander::VolumeExpander;
pub use protection::{AttributesClassProtection, ClaimProtection, VolumeProtection};

use controllers_runtime::object::{Key, MetaView, Object};
use controllers_runtime::runner::Informers;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kubeclient::{Change, Index};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The annotation of a PVC whose binding has completed.
/// From then on, a missing PV means that the data is lost.
const BIND_COMPLETED: &str = "pv.kubernetes.io/bind-completed";
/// The annotation of a PVC or PV that a controller bound, not a user. The controller may undo such a binding.
const BOUND_BY_CONTROLLER: &str = "pv.kubernetes.io/bound-by-controller";
const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";
const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
/// The annotation that names the provisioner that should create a PV for the PVC.
const PROVISIONER: &str = "volume.kubernetes.io/storage-provisioner";
const PROVISIONER_BETA: &str = "volume.beta.kubernetes.io/storage-provisioner";
const CLASS_BETA: &str = "volume.beta.kubernetes.io/storage-class";
const DEFAULT_CLASS: &str = "storageclass.kubernetes.io/is-default-class";
const DEFAULT_CLASS_BETA: &str = "storageclass.beta.kubernetes.io/is-default-class";
/// How the names of in-tree volume plugins begin.
const IN_TREE: &str = "kubernetes.io/";
/// When to repeat a plan that relies on an object that only the API server has shown. If that is deleted
/// before a cache has it, no change reports the deletion.
const UNCACHED_RECHECK: Duration = Duration::from_secs(15);

type Amounts = BTreeMap<String, Quantity>;

/// Returns the new object if the change is a creation, or replaces an object of the same name.
fn created_object<K: Object>(change: &Change<K>) -> Option<&Arc<K>> {
    change.new.as_ref().filter(|_| is_other(change))
}

/// The object that a change deleted or replaced.
fn deleted_object<K: Object>(change: &Change<K>) -> Option<&Arc<K>> {
    change.old.as_ref().filter(|_| is_other(change))
}

fn is_other<K: Object>(change: &Change<K>) -> bool {
    let [old, new] =
        [&change.old, &change.new].map(|object| object.as_ref().map(|object| object.meta().uid()));
    old != new
}

fn keys_of<K: Object>(objects: &[Arc<K>]) -> Vec<Key> {
    objects
        .iter()
        .map(|object| Key::from_meta(object.meta()))
        .collect()
}

/// The key of the PVC in the PV's `claimRef`.
fn claim_key(volume: &PersistentVolume) -> Option<Key> {
    let claim = volume.spec.as_ref()?.claim_ref.as_ref()?;
    Some(Key::new(claim.namespace.as_deref()?, claim.name.as_deref()?))
}

/// The pods that use a PVC, by the PVC's key.
fn pods_by_claim(informers: &Informers) -> Index<Pod> {
    informers.cache::<Pod>().index("volume-claim", |pod| {
        let key = |(name, _): (String, bool)| Key::new(pod.metadata.namespace(), &name).to_string();
        claims_of(pod).map(key).collect()
    })
}

/// The value of [`claims_by_volume`] for the PVCs that name no PV.
const WITHOUT_VOLUME: &str = "";

/// The PVCs by their `spec.volumeName`.
fn claims_by_volume(informers: &Informers) -> Index<PersistentVolumeClaim> {
    let claims = informers.cache::<PersistentVolumeClaim>();
    claims.index("volume", |claim| vec![named_volume(claim).to_owned()])
}

/// The storage class of a PV or PVC. The beta annotation takes precedence over the field.
fn class_of<'a>(meta: &'a ObjectMeta, field: Option<&'a String>) -> &'a str {
    let field = || field.map(String::as_str).unwrap_or_default();
    meta.annotation(CLASS_BETA).unwrap_or_else(field)
}

fn claim_class(claim: &PersistentVolumeClaim) -> &str {
    let spec = claim.spec.as_ref();
    class_of(
        &claim.metadata,
        spec.and_then(|spec| spec.storage_class_name.as_ref()),
    )
}

fn volume_class(volume: &PersistentVolume) -> &str {
    let spec = volume.spec.as_ref();
    class_of(
        &volume.metadata,
        spec.and_then(|spec| spec.storage_class_name.as_ref()),
    )
}

fn is_default(class: &StorageClass) -> bool {
    [DEFAULT_CLASS, DEFAULT_CLASS_BETA]
        .into_iter()
        .any(|key| class.metadata.annotation(key) == Some("true"))
}

fn claim_phase(claim: &PersistentVolumeClaim) -> &str {
    let status = claim.status.as_ref();
    status
        .and_then(|status| status.phase.as_deref())
        .unwrap_or_default()
}

fn volume_phase(volume: &PersistentVolume) -> &str {
    let status = volume.status.as_ref();
    status
        .and_then(|status| status.phase.as_deref())
        .unwrap_or_default()
}

/// The PVC's `spec.volumeName`, or an empty string.
fn named_volume(claim: &PersistentVolumeClaim) -> &str {
    let spec = claim.spec.as_ref();
    spec.and_then(|spec| spec.volume_name.as_deref())
        .unwrap_or_default()
}

fn storage(amounts: Option<&Amounts>) -> Option<&Quantity> {
    amounts?.get("storage")
}

fn requested(claim: &PersistentVolumeClaim) -> Option<&Quantity> {
    storage(claim.spec.as_ref()?.resources.as_ref()?.requests.as_ref())
}

fn capacity(volume: &PersistentVolume) -> Option<&Quantity> {
    storage(volume.spec.as_ref()?.capacity.as_ref())
}

fn bytes(quantity: Option<&Quantity>) -> i64 {
    quantity.map_or(0, |quantity| quantity::whole(&quantity.0))
}

fn reclaim_policy(volume: &PersistentVolume) -> &str {
    let spec = volume.spec.as_ref();
    spec.and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref())
        .unwrap_or("Retain")
}

/// The names of the PVCs that a pod uses. The flag is true for the PVC of a generic ephemeral volume.
fn claims_of(pod: &Pod) -> impl Iterator<Item = (String, bool)> {
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    volumes.filter_map(move |volume| {
        let claim = volume.persistent_volume_claim.as_ref();
        claim.map(|claim| (claim.claim_name.clone(), false)).or_else(|| {
            volume
                .ephemeral
                .is_some()
                .then(|| (format!("{}-{}", pod.metadata.name(), volume.name), true))
        })
    })
}
