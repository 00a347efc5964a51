//! Names the sources of volumes that nodes can't mount.

use super::VolumeError;
use k8s_openapi::api::core::v1::{PersistentVolumeSpec, Volume};

/// Pods and PersistentVolumes have these fields in common, but not their types.
macro_rules! without_driver {
    ($volume:ident) => {
        refusal(&[
            ("awsElasticBlockStore", $volume.aws_elastic_block_store.is_some()),
            ("azureDisk", $volume.azure_disk.is_some()),
            ("azureFile", $volume.azure_file.is_some()),
            ("cephfs", $volume.cephfs.is_some()),
            ("cinder", $volume.cinder.is_some()),
            ("fc", $volume.fc.is_some()),
            ("flexVolume", $volume.flex_volume.is_some()),
            ("flocker", $volume.flocker.is_some()),
            ("gcePersistentDisk", $volume.gce_persistent_disk.is_some()),
            ("glusterfs", $volume.glusterfs.is_some()),
            ("iscsi", $volume.iscsi.is_some()),
            ("photonPersistentDisk", $volume.photon_persistent_disk.is_some()),
            ("portworxVolume", $volume.portworx_volume.is_some()),
            ("quobyte", $volume.quobyte.is_some()),
            ("rbd", $volume.rbd.is_some()),
            ("scaleIO", $volume.scale_io.is_some()),
            ("storageos", $volume.storageos.is_some()),
            ("vsphereVolume", $volume.vsphere_volume.is_some()),
        ])
    };
}

pub(super) fn for_pod(volume: &Volume) -> VolumeError {
    if volume.git_repo.is_some() {
        return VolumeError::Unsupported("gitRepo", "clone into an emptyDir in an init container");
    }
    without_driver!(volume)
}

pub(super) fn persistent(volume: &PersistentVolumeSpec) -> VolumeError {
    without_driver!(volume)
}

fn refusal(sources: &[(&'static str, bool)]) -> VolumeError {
    let source = sources.iter().find(|(_, is_set)| *is_set);
    let name = source.map_or("this type of volume", |(name, _)| name);
    VolumeError::Unsupported(name, "use a volume of type csi with the storage's driver")
}
