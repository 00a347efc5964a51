//! Finds the PVs, users and attachments of disks.

use super::disk::{Disk, is_own, volume_of};
use super::users::{User, users};
use crate::volumes::{claim_key, pods_by_claim};
use controllers_runtime::object::{Key, MetaView};
use controllers_runtime::runner::{Cache, Informers};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::VolumeAttachment;
use kubeclient::Index;
use std::sync::Arc;

#[derive(Clone)]
pub struct Caches {
    pub volumes: Cache<PersistentVolume>,
    pub claims: Cache<PersistentVolumeClaim>,
    pub nodes: Cache<Node>,
    pub attachments: Cache<VolumeAttachment>,
    pub attachments_by_node: Index<VolumeAttachment>,
    pub attachments_by_volume: Index<VolumeAttachment>,
    volumes_by_disk: Index<PersistentVolume>,
    pods_by_claim: Index<Pod>,
}

impl Caches {
    pub fn new(informers: &Informers) -> Self {
        let volumes = informers.cache::<PersistentVolume>();
        let attachments = informers.cache::<VolumeAttachment>();
        Self {
            attachments_by_node: attachments.index("node", |found| vec![found.spec.node_name.clone()]),
            attachments_by_volume: attachments.index("volume", |found| {
                volume_of(found)
                    .map(str::to_owned)
                    .into_iter()
                    .collect::<Vec<_>>()
            }),
            volumes_by_disk: volumes.index("disk", |volume| {
                Disk::from_volume(volume)
                    .map(|disk| disk.unique_name())
                    .into_iter()
                    .collect::<Vec<_>>()
            }),
            pods_by_claim: pods_by_claim(informers),
            claims: informers.cache(),
            nodes: informers.cache(),
            volumes,
            attachments,
        }
    }

    /// The disk of the PV with this name.
    pub fn disk_of(&self, volume: &str) -> Option<Disk> {
        let volume = self.volumes.get(&Key::cluster(volume))?;
        Disk::from_volume(&volume)
    }

    /// The key of the attachment's disk. If its PV is gone, it is the key of that PV.
    ///
    /// An attachment whose PV has another disk has no key, and stays: its attacher would detach that other disk.
    pub fn key_of(&self, attachment: &VolumeAttachment) -> Option<Key> {
        let key = Key::cluster(volume_of(attachment)?);
        let Some(volume) = self.volumes.get(&key) else {
            return is_own(attachment).then_some(key);
        };
        let disk = Disk::from_volume(&volume)?;
        disk.has(attachment).then(|| disk.key())
    }

    pub fn keys_of_driver(&self, driver: &str) -> Vec<Key> {
        let names = self.volumes_by_disk.values();
        let disks = names.iter().filter_map(|name| Disk::named(name));
        disks
            .filter(|disk| disk.driver == driver)
            .map(|disk| disk.key())
            .collect()
    }

    pub fn users(&self, disk: &Disk) -> Vec<User> {
        let mut found = Vec::new();
        for volume in self.volumes_by_disk.get(&disk.unique_name()) {
            if let Some(key) = claim_key(&volume)
                && let Some(claim) = self.claims.get(&key)
            {
                found.extend(users(&volume, &claim, &self.pods_by_claim.get(&key.to_string())));
            }
        }
        found
    }

    pub fn attachments_of(&self, disk: &Disk) -> Vec<Arc<VolumeAttachment>> {
        let volumes = self.volumes_by_disk.get(&disk.unique_name());
        volumes
            .iter()
            .flat_map(|volume| self.attachments_by_volume.get(volume.metadata.name()))
            .filter(|found| disk.has(found))
            .collect()
    }

    /// The attachments that have outlived the PV with this key.
    pub fn orphans(&self, volume: &Key) -> Vec<Arc<VolumeAttachment>> {
        let mut attachments = self.attachments_by_volume.get(&volume.name);
        attachments.retain(|found| self.key_of(found).as_ref() == Some(volume));
        attachments
    }
}
