//! The files in a profile's directory.

use super::Profile;
use super::directories::directory;
use crate::snapshot_store::SnapshotStore;
use anyhow::ensure;
use disk::Checkpoint;
use std::path::PathBuf;
use trireme_host::files;

/// The entries that a cluster creates, apart from `profile.json`. `images` is there until
/// [`crate::migrations`] has emptied it.
const ENTRIES: [&str; 7] = [
    "nodes",
    "store",
    "pki",
    "images",
    "logs",
    "servers",
    "trireme.previous",
];
const REMEDY: &str = "restore it, or move its directory away to give the cluster up";

pub(super) fn file<T>(name: &str) -> Checkpoint<T> {
    Checkpoint::new(directory(name).join("profile.json"), REMEDY).with_mode(files::PUBLIC)
}

/// Returns a cluster's snapshots. They leave out its logs and its previous binary.
pub(crate) fn snapshots(name: &str) -> SnapshotStore {
    SnapshotStore {
        cluster: directory(name),
        description: "profile.json",
        entries: &["nodes", "store", "pki", "images", "servers"],
    }
}

/// Fails if a cluster has lost its profile. A new profile would give its data other addresses and machines.
pub(super) fn refuse_orphaned_data(name: &str) -> anyhow::Result<()> {
    // The directory of a node may be an empty disk that the user has mounted for it.
    let nodes = files::entries(&directory(name).join("nodes"))?;
    for data in nodes.into_iter().chain([directory(name).join("store")]) {
        ensure!(
            files::entries(&data)?
                .iter()
                .all(|entry| entry.ends_with("lost+found")),
            "{} has files, but {} is missing; {REMEDY}",
            data.display(),
            file::<Profile>(name).path().display()
        );
    }
    Ok(())
}

impl Profile {
    /// Removes the cluster's files, and the profile last.
    /// Returns the other files in its directory, which are kept.
    pub fn remove(&self) -> anyhow::Result<Vec<PathBuf>> {
        let own = ENTRIES.map(|entry| self.directory().join(entry));
        for path in [self.run_directory()].iter().chain(&own) {
            disk::mounts::unmount_below(path)?;
            files::remove_tree(path)?;
        }
        snapshots(&self.name).remove_all()?;
        self.forget()?;
        files::entries(&self.directory())
    }

    /// Removes the profile, and its directory if that is empty.
    pub fn forget(&self) -> anyhow::Result<()> {
        files::remove(file::<Self>(&self.name).path())?;
        let _has_other_files = std::fs::remove_dir(self.directory());
        Ok(())
    }
}
