//! CSI migration: the CSI drivers that serve the StorageClasses and PersistentVolumes of in-tree plugins.
//!
//! Stored objects never change. Each component translates what it reads, as the drivers' sidecars do.
//! So handles must be exactly upstream's: the names of attachments and of mounts are derived from them.
//! The inline volumes of pods aren't translated.
//!
//! Source: `k8s.io/csi-translation-lib` (1.36).

mod source;
#[cfg(test)]
mod tests;
mod topology;

use k8s_openapi::api::core::v1::PersistentVolume;
use std::borrow::Cow;

/// An in-tree volume plugin that a CSI driver has replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Plugin {
    AwsEbs,
    AzureDisk,
    AzureFile,
    Cinder,
    GcePd,
    Portworx,
    Vsphere,
}

/// Why a driver can't use an in-tree volume.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TranslationError {
    #[error("the volumeID \"{0}\" isn't of the form aws://ZONE/vol-ID")]
    EbsVolumeId(String),
    #[error("an azureDisk must be of the kind Managed, not {0}")]
    UnmanagedDisk(String),
    #[error("an azureFile needs a secretNamespace or a claimRef")]
    NoSecretNamespace,
    #[error("the zones \"{0}\" aren't those of one region")]
    Region(String),
}

impl Plugin {
    const ALL: [Self; 7] = [
        Self::AwsEbs,
        Self::AzureDisk,
        Self::AzureFile,
        Self::Cinder,
        Self::GcePd,
        Self::Portworx,
        Self::Vsphere,
    ];

    /// The plugin with this [name](Self::name).
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|plugin| plugin.name() == name)
    }

    /// The plugin of the volume's source.
    pub fn for_volume(volume: &PersistentVolume) -> Option<Self> {
        let spec = volume.spec.as_ref()?;
        Self::ALL.into_iter().find(|plugin| match plugin {
            Self::AwsEbs => spec.aws_elastic_block_store.is_some(),
            Self::AzureDisk => spec.azure_disk.is_some(),
            Self::AzureFile => spec.azure_file.is_some(),
            Self::Cinder => spec.cinder.is_some(),
            Self::GcePd => spec.gce_persistent_disk.is_some(),
            Self::Portworx => spec.portworx_volume.is_some(),
            Self::Vsphere => spec.vsphere_volume.is_some(),
        })
    }

    /// The plugin's name as a provisioner.
    pub const fn name(self) -> &'static str {
        match self {
            Self::AwsEbs => "kubernetes.io/aws-ebs",
            Self::AzureDisk => "kubernetes.io/azure-disk",
            Self::AzureFile => "kubernetes.io/azure-file",
            Self::Cinder => "kubernetes.io/cinder",
            Self::GcePd => "kubernetes.io/gce-pd",
            Self::Portworx => "kubernetes.io/portworx-volume",
            Self::Vsphere => "kubernetes.io/vsphere-volume",
        }
    }

    pub const fn driver(self) -> &'static str {
        match self {
            Self::AwsEbs => "ebs.csi.aws.com",
            Self::AzureDisk => "disk.csi.azure.com",
            Self::AzureFile => "file.csi.azure.com",
            Self::Cinder => "cinder.csi.openstack.org",
            Self::GcePd => "pd.csi.storage.gke.io",
            Self::Portworx => "pxd.portworx.com",
            Self::Vsphere => "csi.vsphere.vmware.com",
        }
    }
}

/// The provisioner that serves a StorageClass with this `provisioner`.
pub fn serving_provisioner(provisioner: &str) -> &str {
    match Plugin::named(provisioner) {
        Some(plugin) => plugin.driver(),
        None => provisioner,
    }
}

/// The volume as its driver sees it: with a `csi` source beside its own, and with the driver's topology keys
/// in its node affinity. A volume without a migrated plugin is returned as it is.
///
/// # Errors
/// Fails if the driver can't use the volume.
pub fn translate(volume: &PersistentVolume) -> Result<Cow<'_, PersistentVolume>, TranslationError> {
    let Some(plugin) = Plugin::for_volume(volume) else {
        return Ok(Cow::Borrowed(volume));
    };
    let mut translated = volume.clone();
    let spec = translated.spec.get_or_insert_default();
    spec.csi = Some(source::translate(plugin, &volume.metadata, spec)?);
    topology::translate(plugin, &volume.metadata, spec);
    if plugin == Plugin::GcePd
        && let Some(modes) = &mut spec.access_modes
    {
        *modes = vec![gce_access_mode(modes).to_owned()];
    }
    Ok(Cow::Owned(translated))
}

/// The plugin accepted any modes, but only one node can write to such a disk.
fn gce_access_mode(modes: &[String]) -> &'static str {
    let has = |wanted: &str| modes.iter().any(|mode| mode == wanted);
    if has("ReadOnlyMany") && !has("ReadWriteOnce") && !has("ReadWriteMany") {
        "ReadOnlyMany"
    } else {
        "ReadWriteOnce"
    }
}
