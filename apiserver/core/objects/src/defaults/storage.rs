//! Defaults of PersistentVolumes, PVCs, StorageClasses and CSIDrivers
//! (`pkg/apis/{core,storage}/v1/defaults.go`, 1.36).

use jsontree::Value;
use kubeview::core_v1::{
    PersistentVolume, PersistentVolumeClaim, PersistentVolumeClaimSpec, PersistentVolumeClaimStatus,
    PersistentVolumeSpec, TypedObjectReference, VolumeResourceRequirements, VolumeSource,
};
use kubeview::storage_v1::{CSIDriver, StorageClass, VolumeAttachment};
use kubeview::{Edit, View};

use super::canonicalize;

pub(super) fn volume(object: &mut Value) {
    let mut volume = PersistentVolume::edit(object);
    volume.status().phase().set_if_zero("Pending");
    let mut spec = volume.spec();
    spec.persistent_volume_reclaim_policy().set_if_zero("Retain");
    spec.volume_mode().set_default("Filesystem");
    canonicalize(&mut spec, &[PersistentVolumeSpec::CAPACITY]);
    volume_source(spec.cast());
}

/// Defaults the sources that both a pod's volume and a PersistentVolume may have.
pub(super) fn volume_source(mut source: Edit<'_, VolumeSource<'static>>) {
    if let Some(mut host) = source.host_path().present() {
        host.type_().set_default("");
    }
    if let Some(mut iscsi) = source.iscsi().present() {
        iscsi.iscsi_interface().set_if_zero("default");
    }
    if let Some(mut rbd) = source.rbd().present() {
        rbd.pool().set_if_zero("rbd");
        rbd.user().set_if_zero("admin");
        rbd.keyring().set_if_zero("/etc/ceph/keyring");
    }
    if let Some(mut disk) = source.azure_disk().present() {
        disk.caching_mode().set_default("ReadWrite");
        disk.kind().set_default("Shared");
        disk.fs_type().set_default("ext4");
        disk.read_only().set_default(false);
    }
    if let Some(mut scale) = source.scale_io().present() {
        scale.storage_mode().set_if_zero("ThinProvisioned");
        scale.fs_type().set_if_zero("xfs");
    }
}

pub(super) fn attachment(object: &mut Value) {
    volume_source(
        VolumeAttachment::edit(object)
            .spec()
            .source()
            .inline_volume_spec()
            .cast(),
    );
}

/// Defaults a PVC that isn't a template.
pub(super) fn claim_object(object: &mut Value) {
    let mut object = PersistentVolumeClaim::edit(object);
    claim(&mut object);
    object.status().phase().set_if_zero("Pending");
}

/// Copies `dataSource` to `dataSourceRef` or back, if only one is set (`NormalizeDataSources`).
/// A reference to another namespace doesn't fit into `dataSource`.
pub fn copy_data_source(mut spec: Edit<'_, PersistentVolumeClaimSpec<'static>>) {
    let given = spec.view();
    let (mut source, target) = match (given.data_source().raw(), given.data_source_ref().raw()) {
        (Some(source), None) => (source.clone(), spec.data_source_ref()),
        (None, Some(source)) if given.data_source_ref().namespace().is_none_or(str::is_empty) => {
            (source.clone(), spec.data_source().cast())
        }
        _ => return,
    };
    TypedObjectReference::edit(&mut source).remove(TypedObjectReference::NAMESPACE);
    target.set(source);
}

pub(super) fn claim(claim: &mut Edit<'_, PersistentVolumeClaim<'static>>) {
    claim_spec(claim.spec());
    canonicalize(&mut claim.status(), &[PersistentVolumeClaimStatus::CAPACITY]);
}

/// Defaults a PVC spec, which may be inside a template.
pub(super) fn claim_spec(mut spec: Edit<'_, PersistentVolumeClaimSpec<'static>>) {
    use VolumeResourceRequirements as Resources;
    spec.volume_mode().set_default("Filesystem");
    canonicalize(&mut spec.resources(), &[Resources::REQUESTS, Resources::LIMITS]);
}

pub(super) fn class(object: &mut Value) {
    let mut class = StorageClass::edit(object);
    class.reclaim_policy().set_default("Delete");
    class.volume_binding_mode().set_default("Immediate");
}

pub(super) fn csi_driver(object: &mut Value) {
    let mut driver = CSIDriver::edit(object);
    let mut spec = driver.spec();
    spec.attach_required().set_default(true);
    spec.pod_info_on_mount().set_default(false);
    spec.storage_capacity().set_default(false);
    spec.requires_republish().set_default(false);
    spec.se_linux_mount().set_default(false);
    spec.fs_group_policy().set_default("ReadWriteOnceWithFSType");
    if spec.view().volume_lifecycle_modes().is_empty() {
        spec.volume_lifecycle_modes().set(["Persistent"]);
    }
}
