//! Stops and starts a cluster of machines for its snapshots.

use super::{Cluster, fault};
use crate::network;
use crate::profile::{self, Profile};
use crate::snapshot::Subject;
use crate::snapshot_store::SnapshotStore;
use anyhow::{Context as _, ensure};
use std::fs::File;
use std::path::Path;

impl Subject for Cluster {
    fn snapshot_store(&self) -> SnapshotStore {
        profile::snapshots(&self.profile.name)
    }

    fn is_running(&self) -> bool {
        network::exists(&self.profile)
    }

    fn check(&self) -> anyhow::Result<()> {
        let mut directories = self
            .profile
            .machines()
            .map(|machine| self.profile.directory_of(machine));
        directories.try_for_each(|directory| SnapshotStore::ensure_plain(&directory))
    }

    fn accept(&self, description: &Path) -> anyhow::Result<()> {
        let saved = Profile::read(description)?;
        ensure!(
            (&saved.name, saved.slot) == (&self.profile.name, self.profile.slot),
            "it is of a cluster with another name or other addresses"
        );
        Ok(())
    }

    async fn rest(&self) -> anyhow::Result<()> {
        self.shut_down().await?;
        self.unmount_disks()
    }

    async fn abandon(&self) -> anyhow::Result<()> {
        for machine in fault::names(&self.profile) {
            fault::kill(&self.profile, &machine).await?;
        }
        self.halt().await?;
        self.profile
            .machines()
            .try_for_each(|machine| self.power_off(machine))?;
        self.unmount_disks()
    }

    async fn resume(&self) -> anyhow::Result<()> {
        Self::open(&self.profile.name)?.launch().await
    }
}

impl Cluster {
    /// Leaves the contents of the machines' disks in their images. The next start mounts them again.
    fn unmount_disks(&self) -> anyhow::Result<()> {
        for machine in self.profile.machines() {
            let directory = self.profile.directory_of(machine);
            let unmount = || {
                // Another mount namespace may keep a file system mounted, so unmounting alone may
                // not write it out.
                for point in disk::mounts::below(&directory)? {
                    rustix::fs::syncfs(File::open(point)?)?;
                }
                disk::mounts::unmount_below(&directory)
            };
            unmount().with_context(|| format!("failed to unmount the disks of {}", machine.name))?;
        }
        Ok(())
    }
}
