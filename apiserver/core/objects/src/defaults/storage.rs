//! Defaults of PersistentVolumes, PVCs, StorageClasses and CSIDrivers (`pkg/apis/{core,storage}/v1/defaults.go`, 1.36).

use jsontree::Value;
use kubeview::core_v1::{
    AzureDiskVolumeSource, HostPathVolumeSource, ISCSIVolumeSource, PersistentVolume, PersistentVolumeClaim,
    PersistentVolumeClaimSpec, PersistentVolumeClaimStatus, PersistentVolumeSpec, PersistentVolumeStatus,
    RBDVolumeSource, ScaleIOVolumeSource, TypedObjectReference, VolumeResourceRequirements, VolumeSource,
};
use kubeview::storage_v1::{CSIDriver, CSIDriverSpec, StorageClass, VolumeAttachment};
use kubeview::{Edit, View};

use super::canonicalize;

pub(super) fn volume(object: &mut Value) {
    let mut volume = PersistentVolume::edit(object);
    volume
        .status()
        .set_if_zero(PersistentVolumeStatus::PHASE, "Pending");
    let mut spec = volume.spec();
    spec.set_if_zero(PersistentVolumeSpec::PERSISTENT_VOLUME_RECLAIM_POLICY, "Retain");
    spec.set_default(PersistentVolumeSpec::VOLUME_MODE, "Filesystem");
    canonicalize(&mut spec, &[PersistentVolumeSpec::CAPACITY]);
    volume_source(spec.cast());
}

/// Defaults the sources that both a pod's volume and a PersistentVolume may have.
pub(super) fn volume_source(mut source: Edit<'_, VolumeSource<'static>>) {
    if let Some(mut host) = source.host_path().present() {
        host.set_default(HostPathVolumeSource::TYPE, "");
    }
    if let Some(mut iscsi) = source.iscsi().present() {
        iscsi.set_if_zero(ISCSIVolumeSource::ISCSI_INTERFACE, "default");
    }
    if let Some(mut rbd) = source.rbd().present() {
        rbd.set_if_zero(RBDVolumeSource::POOL, "rbd");
        rbd.set_if_zero(RBDVolumeSource::USER, "admin");
        rbd.set_if_zero(RBDVolumeSource::KEYRING, "/etc/ceph/keyring");
    }
    if let Some(mut disk) = source.azure_disk().present() {
        disk.set_default(AzureDiskVolumeSource::CACHING_MODE, "ReadWrite");
        disk.set_default(AzureDiskVolumeSource::KIND, "Shared");
        disk.set_default(AzureDiskVolumeSource::FS_TYPE, "ext4");
        disk.set_default(AzureDiskVolumeSource::READ_ONLY, false);
    }
    if let Some(mut scale) = source.scale_io().present() {
        scale.set_if_zero(ScaleIOVolumeSource::STORAGE_MODE, "ThinProvisioned");
        scale.set_if_zero(ScaleIOVolumeSource::FS_TYPE, "xfs");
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
    object
        .status()
        .set_if_zero(PersistentVolumeClaimStatus::PHASE, "Pending");
}

/// Copies `dataSource` to `dataSourceRef` or back, if only one is set (`NormalizeDataSources`). A reference to another
/// namespace doesn't fit into `dataSource`.
pub fn copy_data_source(mut spec: Edit<'_, PersistentVolumeClaimSpec<'static>>) {
    let given = spec.view();
    let (target, source) = match (given.data_source().raw(), given.data_source_ref().raw()) {
        (Some(source), None) => (PersistentVolumeClaimSpec::DATA_SOURCE_REF, source),
        (None, Some(source)) if given.data_source_ref().namespace().is_none_or(str::is_empty) => {
            (PersistentVolumeClaimSpec::DATA_SOURCE, source)
        }
        _ => return,
    };
    let mut source = source.clone();
    TypedObjectReference::edit(&mut source).remove(TypedObjectReference::NAMESPACE);
    spec.set(target, source);
}

pub(super) fn claim(claim: &mut Edit<'_, PersistentVolumeClaim<'static>>) {
    claim_spec(claim.spec());
    canonicalize(&mut claim.status(), &[PersistentVolumeClaimStatus::CAPACITY]);
}

/// Defaults a PVC spec, which may be inside a template.
pub(super) fn claim_spec(mut spec: Edit<'_, PersistentVolumeClaimSpec<'static>>) {
    use VolumeResourceRequirements as Resources;
    spec.set_default(PersistentVolumeClaimSpec::VOLUME_MODE, "Filesystem");
    canonicalize(&mut spec.resources(), &[Resources::REQUESTS, Resources::LIMITS]);
}

pub(super) fn class(object: &mut Value) {
    let mut class = StorageClass::edit(object);
    class.set_default(StorageClass::RECLAIM_POLICY, "Delete");
    class.set_default(StorageClass::VOLUME_BINDING_MODE, "Immediate");
}

pub(super) fn csi_driver(object: &mut Value) {
    let mut driver = CSIDriver::edit(object);
    let mut spec = driver.spec();
    spec.set_default(CSIDriverSpec::ATTACH_REQUIRED, true);
    spec.set_default(CSIDriverSpec::POD_INFO_ON_MOUNT, false);
    spec.set_default(CSIDriverSpec::STORAGE_CAPACITY, false);
    spec.set_default(CSIDriverSpec::REQUIRES_REPUBLISH, false);
    spec.set_default(CSIDriverSpec::SE_LINUX_MOUNT, false);
    spec.set_default(CSIDriverSpec::FS_GROUP_POLICY, "ReadWriteOnceWithFSType");
    if spec.view().volume_lifecycle_modes().is_empty() {
        spec.set(CSIDriverSpec::VOLUME_LIFECYCLE_MODES, ["Persistent"]);
    }
}
