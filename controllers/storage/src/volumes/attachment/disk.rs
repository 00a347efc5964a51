//! The storage behind a PV, and the names under which nodes know it.

use controllers_runtime::object::{Key, MetaView};
use k8s_openapi::api::core::v1::PersistentVolume;
use k8s_openapi::api::storage::v1::VolumeAttachment;
use kuberules::csi_migration;
use sha2::{Digest as _, Sha256};

const PLUGIN: &str = "kubernetes.io/csi/";

/// A volume of a CSI driver. Several PVs may name the same one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Disk {
    pub driver: String,
    pub handle: String,
}

impl Disk {
    /// `None` if no CSI driver can use the PV.
    pub fn from_volume(volume: &PersistentVolume) -> Option<Self> {
        let volume = csi_migration::translate(volume).ok()?;
        let source = volume.spec.as_ref()?.csi.as_ref()?;
        Some(Self {
            driver: source.driver.clone(),
            handle: source.volume_handle.clone(),
        })
    }

    /// The disk with this [unique name](Self::unique_name).
    pub fn named(unique_name: &str) -> Option<Self> {
        let (driver, handle) = unique_name.strip_prefix(PLUGIN)?.split_once('^')?;
        Some(Self {
            driver: driver.to_owned(),
            handle: handle.to_owned(),
        })
    }

    /// The disk's name in a node's status.
    pub fn unique_name(&self) -> String {
        format!("{PLUGIN}{}^{}", self.driver, self.handle)
    }

    pub fn key(&self) -> Key {
        Key::cluster(&self.unique_name())
    }

    /// Nodes look for a VolumeAttachment with exactly this name.
    pub fn attachment_name(&self, node: &str) -> String {
        let digest = [self.handle.as_str(), &self.driver, node]
            .iter()
            .fold(Sha256::new(), |digest, part| digest.chain_update(part));
        format!("csi-{}", hex::encode(digest.finalize()))
    }

    /// Whether the attachment's name is that of this disk. Unlike its PV, the name can't change or go away.
    pub fn has(&self, attachment: &VolumeAttachment) -> bool {
        attachment.metadata.name() == self.attachment_name(&attachment.spec.node_name)
    }
}

/// Whether an attach/detach controller has named this attachment.
pub fn is_own(attachment: &VolumeAttachment) -> bool {
    let digest = attachment.metadata.name().strip_prefix("csi-");
    digest.is_some_and(|digest| digest.len() == 64 && hex::decode(digest).is_ok())
}

/// The name of the PV that an attachment refers to.
pub fn volume_of(attachment: &VolumeAttachment) -> Option<&str> {
    attachment.spec.source.persistent_volume_name.as_deref()
}
