//! Defaults of PersistentVolumes, PVCs, StorageClasses and CSIDrivers (`pkg/apis/{core,storage}/v1/defaults.go`, 1.36).

use kubeview::core_v1::{
    AzureDiskVolumeSource, HostPathVolumeSource, ISCSIVolumeSource, PersistentVolume, PersistentVolumeClaim,
    PersistentVolumeClaimSpec, PersistentVolumeClaimStatus, PersistentVolumeSpec, RBDVolumeSource,
    ScaleIOVolumeSource, VolumeResourceRequirements, VolumeSource,
};
use kubeview::storage_v1::{CSIDriver, CSIDriverSpec, StorageClass};
use kubeview::{Edit, View};
use serde_json::Value;

use super::canonicalize;

pub(super) fn volume(object: &mut Value) {
    let mut volume = PersistentVolume::edit(object);
    let mut spec = volume.spec();
    spec.set_if_zero(PersistentVolumeSpec::PERSISTENT_VOLUME_RECLAIM_POLICY, "Retain");
    spec.set_if_zero(PersistentVolumeSpec::VOLUME_MODE, "Filesystem");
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
        disk.set_if_zero(AzureDiskVolumeSource::CACHING_MODE, "ReadWrite");
        disk.set_if_zero(AzureDiskVolumeSource::KIND, "Shared");
        disk.set_if_zero(AzureDiskVolumeSource::FS_TYPE, "ext4");
        disk.set_default(AzureDiskVolumeSource::READ_ONLY, false);
    }
    if let Some(mut scale) = source.scale_io().present() {
        scale.set_if_zero(ScaleIOVolumeSource::STORAGE_MODE, "ThinProvisioned");
        scale.set_if_zero(ScaleIOVolumeSource::FS_TYPE, "xfs");
    }
}

pub(super) fn claim(claim: &mut Edit<'_, PersistentVolumeClaim<'static>>) {
    claim_spec(claim.spec());
    canonicalize(&mut claim.status(), &[PersistentVolumeClaimStatus::CAPACITY]);
}

/// Defaults a PVC spec, which may be inside a template.
pub(super) fn claim_spec(mut spec: Edit<'_, PersistentVolumeClaimSpec<'static>>) {
    use VolumeResourceRequirements as Resources;
    spec.set_if_zero(PersistentVolumeClaimSpec::VOLUME_MODE, "Filesystem");
    canonicalize(&mut spec.resources(), &[Resources::REQUESTS, Resources::LIMITS]);
}

pub(super) fn class(object: &mut Value) {
    let mut class = StorageClass::edit(object);
    class.set_if_zero(StorageClass::RECLAIM_POLICY, "Delete");
    class.set_if_zero(StorageClass::VOLUME_BINDING_MODE, "Immediate");
}

pub(super) fn csi_driver(object: &mut Value) {
    let mut driver = CSIDriver::edit(object);
    let mut spec = driver.spec();
    spec.set_default(CSIDriverSpec::ATTACH_REQUIRED, true);
    spec.set_default(CSIDriverSpec::POD_INFO_ON_MOUNT, false);
    spec.set_default(CSIDriverSpec::STORAGE_CAPACITY, false);
    spec.set_default(CSIDriverSpec::REQUIRES_REPUBLISH, false);
    spec.set_default(CSIDriverSpec::SE_LINUX_MOUNT, false);
    spec.set_if_zero(CSIDriverSpec::FS_GROUP_POLICY, "ReadWriteOnceWithFSType");
    if spec.view().volume_lifecycle_modes().is_empty() {
        spec.set(CSIDriverSpec::VOLUME_LIFECYCLE_MODES, ["Persistent"]);
    }
}
