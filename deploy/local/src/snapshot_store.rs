//! Keeps the snapshots of one cluster in the subdirectory `snapshots` of its directory.
//!
//! - A snapshot is a directory with `snapshot.json`. It gets its name when it is complete and on disk.
//! - A restore changes nothing until a complete copy has the name `.incoming`.
//!   From then on it only renames, and [`SnapshotStore::finish_restore`] can continue it from any point.
//! - The caller holds the cluster's lock.

use anyhow::{Context as _, ensure};
use kuberules::names::is_dns1123_label;
use serde::Serialize;
use std::fs::File;
use std::path::{Path, PathBuf};
use trireme_host::files::rename;
use trireme_host::{command, files};

/// The file that marks a snapshot, with the time at which it was saved.
const MARK: &str = "snapshot.json";
/// The prefix of the directories that nothing needs: unfinished copies, and what is being deleted.
const SCRAP: &str = ".scrap-";
/// A copy for which the cluster's entries are making room.
const INCOMING: &str = ".incoming";
/// A copy whose entries are moving into the cluster's directory.
const PLACING: &str = ".placing";

pub struct SnapshotStore {
    /// The cluster's directory.
    pub cluster: PathBuf,
    /// The file in it that describes the cluster. It exists at all times.
    pub description: &'static str,
    /// Its other entries that hold the cluster's state. Each may be absent.
    pub entries: &'static [&'static str],
}

#[derive(Debug, Serialize)]
pub struct Listed {
    pub name: String,
    pub saved: String,
}

impl SnapshotStore {
    /// Fails if the cluster's state is partly elsewhere.
    pub fn check(&self) -> anyhow::Result<()> {
        let own = self.entries.iter().map(|entry| self.cluster.join(entry));
        own.chain([self.directory()])
            .try_for_each(|path| Self::ensure_plain(&path))
    }

    /// Fails if a user has put a link or a disk at `path`.
    /// A snapshot would lack its data, or a restore would detach it.
    pub fn ensure_plain(path: &Path) -> anyhow::Result<()> {
        ensure!(
            !(path.is_symlink() || (path.is_dir() && disk::is_mount_point(path)?)),
            "{} is a link or a mount point; snapshots need a cluster whose files are all in its directory",
            path.display()
        );
        Ok(())
    }

    pub fn list(&self) -> anyhow::Result<Vec<Listed>> {
        let listed = self.names()?.into_iter().map(|name| {
            let saved = mark(&self.directory().join(&name)).load().ok().flatten();
            let saved = saved.unwrap_or_else(|| "unknown".to_owned());
            Listed { name, saved }
        });
        Ok(listed.collect())
    }

    /// Returns the directory of a snapshot.
    pub fn find(&self, name: &str) -> anyhow::Result<PathBuf> {
        let names = self.names()?;
        ensure!(
            names.iter().any(|known| known == name),
            "the cluster has no snapshot `{name}`; snapshots: {}",
            if names.is_empty() {
                "none".to_owned()
            } else {
                names.join(", ")
            }
        );
        Ok(self.directory().join(name))
    }

    /// Fails unless a new snapshot can have this name.
    pub fn ensure_free(&self, name: &str) -> anyhow::Result<()> {
        ensure!(
            is_dns1123_label(name),
            "invalid name `{name}`: use 1 to 63 of a-z, 0-9 and `-`, and don't start or end with `-`"
        );
        ensure!(
            self.directory().join(name).symlink_metadata().is_err(),
            "snapshot `{name}` exists; delete it first, or choose another name"
        );
        Ok(())
    }

    /// Saves the files of the cluster, which must be stopped.
    pub fn save(&self, name: &str) -> anyhow::Result<()> {
        self.ensure_free(name)?;
        let copy = self.copy(&self.cluster)?;
        mark(&copy).save(&format!("{:.0}", jiff::Timestamp::now()))?;
        rename(&copy, &self.directory().join(name))
    }

    /// Returns a copy of a snapshot, for [`Self::put_in_place`].
    pub fn take_out(&self, name: &str) -> anyhow::Result<PathBuf> {
        self.copy(&self.find(name)?)
    }

    /// Replaces the files of the cluster, which must be stopped.
    pub fn put_in_place(&self, copy: &Path) -> anyhow::Result<()> {
        rename(copy, &self.directory().join(INCOMING))?;
        self.finish_restore()
    }

    /// Completes a restore, if one has begun to replace the cluster's files.
    pub fn finish_restore(&self) -> anyhow::Result<()> {
        let [incoming, placing] = [INCOMING, PLACING].map(|name| self.directory().join(name));
        if incoming.exists() {
            move_entries(self.entries, &self.cluster, &self.new_scratch_directory()?)?;
            rename(&incoming, &placing)?;
        }
        if placing.exists() {
            move_entries(self.entries, &placing, &self.cluster)?;
            move_entries(&[self.description], &placing, &self.cluster)?;
            files::remove_tree(&placing)?;
            self.sweep()?;
        }
        Ok(())
    }

    pub fn remove(&self, name: &str) -> anyhow::Result<()> {
        // Half a snapshot must not keep its name.
        rename(&self.find(name)?, &self.new_scratch_directory()?.join(name))?;
        self.sweep()
    }

    /// Removes all snapshots and says so. Other files stay.
    pub fn remove_all(&self) -> anyhow::Result<()> {
        for name in self.names()? {
            self.remove(&name)?;
            println!("  deleted its snapshot `{name}`");
        }
        self.sweep()?;
        let _has_other_files = std::fs::remove_dir(self.directory());
        Ok(())
    }

    fn directory(&self) -> PathBuf {
        self.cluster.join("snapshots")
    }

    fn names(&self) -> anyhow::Result<Vec<String>> {
        let paths = files::entries(&self.directory())?;
        let marked = paths
            .iter()
            .filter(|path| !path.is_symlink() && path.join(MARK).exists());
        let names = marked.filter_map(|path| path.file_name()?.to_str());
        Ok(names
            .filter(|name| is_dns1123_label(name))
            .map(str::to_owned)
            .collect())
    }

    /// Copies the state in `source` to a new directory, and waits until that is on disk.
    fn copy(&self, source: &Path) -> anyhow::Result<PathBuf> {
        self.sweep()?;
        let target = self.new_scratch_directory()?;
        let entries = self.entries.iter().map(|entry| source.join(entry));
        let sources = entries
            .filter(|path| path.exists())
            .chain([source.join(self.description)]);
        let paths: Vec<_> = sources
            .chain([target.clone()])
            .map(|path| path.to_string_lossy().into_owned())
            .collect();
        // One `cp` copies all entries, because hard links join them. It keeps holes and whiteouts.
        // With `--archive` alone, it would lose extended attributes without a word.
        let flags = ["--archive", "--preserve=xattr", "--reflink=auto", "--"];
        let arguments: Vec<_> = flags
            .into_iter()
            .chain(paths.iter().map(String::as_str))
            .collect();
        let copied =
            command::run("cp", &arguments).and_then(|_| Ok(rustix::fs::syncfs(File::open(&target)?)?));
        if copied.is_err() {
            // The disk may be full. The next command tries again to remove the copy.
            let _left = self.sweep();
        }
        copied
            .context("failed to copy the cluster's files")
            .map(|()| target)
    }

    /// Creates a directory with a name of its own, because the `cp` of a killed command may still
    /// write to an earlier one.
    fn new_scratch_directory(&self) -> anyhow::Result<PathBuf> {
        let path = self
            .directory()
            .join(format!("{SCRAP}{}", support::Random::from_os().uuid()));
        files::private_directory(&path)?;
        Ok(path)
    }

    fn sweep(&self) -> anyhow::Result<()> {
        let is_scrap = |path: &&PathBuf| {
            path.file_name()
                .is_some_and(|name| name.to_string_lossy().starts_with(SCRAP))
        };
        let paths = files::entries(&self.directory())?;
        paths
            .iter()
            .filter(is_scrap)
            .try_for_each(|path| files::remove_tree(path))
    }
}

fn mark(snapshot: &Path) -> disk::Checkpoint<String> {
    disk::Checkpoint::new(snapshot.join(MARK), "delete the snapshot")
}

/// Moves those of the entries that `from` has.
fn move_entries(entries: &[&str], from: &Path, to: &Path) -> anyhow::Result<()> {
    let mut present = entries
        .iter()
        .filter(|entry| from.join(entry).symlink_metadata().is_ok());
    present.try_for_each(|entry| rename(&from.join(entry), &to.join(entry)))
}

#[cfg(test)]
mod tests {
    use super::{INCOMING, PLACING, SnapshotStore, files, move_entries, rename};
    use std::fs;
    use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};

    /// Returns a cluster that has changed since its snapshot `one`.
    fn changed(directory: &tempfile::TempDir) -> SnapshotStore {
        let snapshot_store = SnapshotStore {
            cluster: directory.path().into(),
            description: "profile",
            entries: &["a", "b", "later"],
        };
        let write = |names: &[&str], text| {
            for name in names {
                fs::write(snapshot_store.cluster.join(name), text).unwrap();
            }
        };
        write(&["profile", "a", "b", "log"], "old");
        snapshot_store.save("one").unwrap();
        write(&["profile", "a", "b", "log", "later"], "new");
        snapshot_store
    }

    fn contents(snapshot_store: &SnapshotStore) -> [String; 5] {
        ["profile", "a", "b", "later", "log"]
            .map(|name| fs::read_to_string(snapshot_store.cluster.join(name)).unwrap_or_default())
    }

    #[test]
    fn a_restore_that_ends_at_any_point_leaves_one_whole_state() {
        for done in 0..=6 {
            let directory = tempfile::tempdir().unwrap();
            let snapshot_store = changed(&directory);
            let copy = snapshot_store.take_out("one").unwrap();
            let scrap = snapshot_store.new_scratch_directory().unwrap();
            let [incoming, placing] = [INCOMING, PLACING].map(|name| snapshot_store.directory().join(name));
            let steps: [&dyn Fn() -> anyhow::Result<()>; 6] = [
                &|| rename(&copy, &incoming),
                &|| move_entries(&["a"], &snapshot_store.cluster, &scrap),
                &|| move_entries(&["b", "later"], &snapshot_store.cluster, &scrap),
                &|| rename(&incoming, &placing),
                &|| move_entries(&["a"], &placing, &snapshot_store.cluster),
                &|| move_entries(&["b", "profile"], &placing, &snapshot_store.cluster),
            ];
            steps[..done].iter().for_each(|step| step().unwrap());
            snapshot_store.finish_restore().unwrap();
            let expected = if done == 0 {
                ["new"; 5]
            } else {
                ["old", "old", "old", "", "new"]
            };
            assert_eq!(contents(&snapshot_store), expected, "after {done} steps");
            assert_eq!(snapshot_store.names().unwrap(), ["one"]);
        }
    }

    #[test]
    fn a_failed_copy_changes_nothing_and_leaves_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let snapshot_store = changed(&directory);
        fs::remove_file(snapshot_store.find("one").unwrap().join("profile")).unwrap();
        assert!(snapshot_store.take_out("one").is_err());
        assert_eq!(contents(&snapshot_store), ["new"; 5]);
        assert_eq!(files::entries(&snapshot_store.directory()).unwrap().len(), 1);
    }

    #[test]
    fn links_modes_and_holes_survive() {
        let directory = tempfile::tempdir().unwrap();
        let snapshot_store = changed(&directory);
        let [a, b] = ["a", "b"].map(|name| snapshot_store.cluster.join(name));
        fs::File::create(&a).unwrap().set_len(1 << 30).unwrap();
        fs::set_permissions(&a, fs::Permissions::from_mode(0o4710)).unwrap();
        fs::remove_file(&b).unwrap();
        fs::hard_link(&a, &b).unwrap();
        snapshot_store.save("two").unwrap();
        snapshot_store
            .put_in_place(&snapshot_store.take_out("two").unwrap())
            .unwrap();
        let [a, b] = [a, b].map(|path| path.metadata().unwrap());
        assert_eq!(
            (a.ino(), a.nlink(), a.mode() & 0o7777, a.len()),
            (b.ino(), 2, 0o4710, 1 << 30)
        );
        assert!(a.blocks() < 1000);
    }

    #[test]
    fn only_snapshots_are_deleted_and_none_is_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let snapshot_store = changed(&directory);
        let foreign = snapshot_store.directory().join("mine");
        fs::create_dir(&foreign).unwrap();
        for name in ["one", "mine", "..", "", "a/b"] {
            assert!(snapshot_store.save(name).is_err(), "{name}");
        }
        for name in ["mine", "..", "", "two"] {
            assert!(snapshot_store.remove(name).is_err(), "{name}");
        }
        snapshot_store.remove_all().unwrap();
        assert_eq!(files::entries(&snapshot_store.directory()).unwrap(), [foreign]);
    }
}
