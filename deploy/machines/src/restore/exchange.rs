//! Replaces a machine's keys and store with restored ones. Every step can be repeated after a crash.
//!
//! 1. The new files are staged in a subdirectory of each target directory, because each may be on
//!    its own disk.
//! 2. The marker file is written. From here on, the server refuses to start.
//! 3. The former files are moved into `replaced-TIME.partial`, which is then renamed.
//!    If `replaced-TIME` already exists, they are moved into a subdirectory of it.
//! 4. The new files are moved into place, and the marker is removed.

use crate::ownership::{Ownership, names};
use crate::unfinished::RESTORE_MARKER;
use anyhow::{Context as _, ensure};
use jiff::Timestamp;
use kvstore_server::holds_store;
use nodeagent_server::CertificatePurpose;
use std::fs::File;
use std::path::{Path, PathBuf};
use trireme_config::machine::{Directories, Part, moving};
use trireme_config::pki::{MEMBERS, file_names};
use trireme_host::files::{self, entries};

const STAGE: &str = ".trireme-restore";
/// It has another name, because the keys and the store may share a directory.
const STORE_STAGE: &str = ".trireme-restore-store";
const REPLACED: &str = "replaced-";
/// Marker file of an incomplete store. `trireme kvstore snapshot restore` writes it.
const INCOMPLETE: &str = ".restoring";
/// Files in the PKI directory, other than keys, that belong to the former cluster. `store.snapshot` may be left
/// from a restore long ago.
const CLUSTER_FILES: [&str; 6] = [
    "admin.conf",
    MEMBERS,
    "next",
    "store.snapshot",
    "server-revision.json",
    "agent-revision.json",
];

/// Whether the directory may contain a store, even a damaged one.
/// What an interrupted restore has left doesn't count.
pub fn has_store(data: &Path) -> bool {
    holds_store(data) && !data.join(INCOMPLETE).exists()
}

/// One restore attempt. Its staging directories are removed when it is dropped.
pub struct Exchange {
    directories: Directories,
    /// The directories that this attempt has created.
    created: Vec<PathBuf>,
    /// A file lock that prevents concurrent restores.
    _lock: File,
}

impl Exchange {
    /// Takes the lock and prepares empty staging directories.
    ///
    /// # Errors
    /// Fails if another restore is running, or a directory can't be written.
    pub fn begin(directories: &Directories) -> anyhow::Result<Self> {
        let mut created = vec![directories.server_data.clone(), directories.pki.clone()];
        created.retain(|directory| !directory.exists());
        files::chosen_directory(&directories.pki)?;
        let lock = File::open(&directories.pki)
            .with_context(|| format!("failed to open {}", directories.pki.display()))?;
        lock.try_lock()
            .context("another `trireme backup restore` is running on this machine")?;
        files::chosen_directory(&directories.server_data)?;
        for path in names::for_store(&directories.server_data)? {
            ensure!(
                !disk::is_mount_point(&path)?,
                "{} is a mount point, so it can't be set aside; unmount it first",
                path.display()
            );
        }
        let exchange = Self {
            directories: directories.clone(),
            created,
            _lock: lock,
        };
        exchange.clear()?;
        files::private_directory(&exchange.keys())?;
        Ok(exchange)
    }

    /// Whether an earlier attempt has already begun to replace the files.
    pub fn is_repeated(&self) -> bool {
        self.marker().exists()
    }

    /// Returns the directories with the keys that the machine had before the first attempt.
    pub fn places_of_former_keys(&self) -> Vec<PathBuf> {
        let pki = &self.directories.pki;
        let name = files::read(&self.marker())
            .ok()
            .filter(|name| name.starts_with(REPLACED));
        match name.map(|name| pki.join(name)) {
            Some(aside) if aside.exists() => vec![aside],
            Some(aside) => vec![files::with_suffix(&aside, "partial"), pki.clone()],
            None => vec![pki.clone()],
        }
    }

    /// Returns the directories in which earlier restores have set keys aside, oldest first.
    pub fn replaced_keys(&self) -> anyhow::Result<Vec<PathBuf>> {
        names::matching(&self.directories.pki, &format!("{REPLACED}.+"))
    }

    /// Returns the staging directory for the new keys.
    pub fn keys(&self) -> PathBuf {
        self.directories.pki.join(STAGE)
    }

    /// Returns the staging directory for the new store.
    pub fn store(&self) -> PathBuf {
        self.directories.server_data.join(STORE_STAGE)
    }

    /// Moves the new files into place. Returns a notice for each directory in which former files
    /// were set aside.
    pub fn swap(&self, ownership: &mut Ownership) -> anyhow::Result<Vec<String>> {
        let Directories {
            pki,
            server_data,
            agent_data,
            ..
        } = &self.directories;
        ownership.save()?;
        if !self.is_repeated() || !files::read(&self.marker())?.starts_with(REPLACED) {
            let name = format!("{REPLACED}{}", Timestamp::now().strftime("%Y%m%dT%H%M%S%.3fZ"));
            files::write(&self.marker(), name.as_bytes(), files::PUBLIC)?;
        }
        let name = files::read(&self.marker())?;
        // The configuration files are copied instead of moved, because a repeated attempt reads them.
        let [server, agent] = [Part::Server, Part::Agent].map(|part| self.directories.config(part));
        let configurations = [server, agent, crate::cluster_record::file(pki).path().to_owned()];
        let keys = set_aside(&pki.join(&name), &self.former_keys(), &configurations);
        let keys = keys.with_context(|| format!("failed to set aside the keys in {}", pki.display()))?;
        let store = self
            .former_store()
            .and_then(|store| set_aside(&server_data.join(&name), &store, &[]));
        let store =
            store.with_context(|| format!("failed to set aside the store in {}", server_data.display()))?;
        ownership.forget_moved()?;
        for (stage, directory) in [(self.keys(), pki), (self.store(), server_data)] {
            let moved =
                entries(&stage).and_then(|new| new.iter().try_for_each(|path| move_into(path, directory)));
            moved.with_context(|| format!("failed to write {}", directory.display()))?;
        }
        // Without a node's certificate, the directory may be somebody else's.
        if CertificatePurpose::Client.file(agent_data).exists() {
            nodeagent_server::known_servers::forget(agent_data)
                .context("failed to remove the agent's list of servers")?;
        }
        for purpose in CertificatePurpose::ALL {
            files::remove(&purpose.file(agent_data))?;
        }
        let remark = |(what, directory): (&str, Option<PathBuf>)| {
            Some(format!(
                "the former {what} in {}; delete that when it isn't needed",
                directory?.display()
            ))
        };
        let former = [("keys and settings are", keys), ("store is", store)];
        Ok(former.into_iter().filter_map(remark).collect())
    }

    /// Removes the marker file, so that the server can start.
    pub fn finish(self) -> anyhow::Result<()> {
        let name = files::read(&self.marker())?;
        files::remove(&self.marker())?;
        for directory in [&self.directories.pki, &self.directories.server_data] {
            // Remove the directory for replaced files if it is empty.
            // Otherwise this call fails, and the directory is kept.
            let _used = std::fs::remove_dir(directory.join(&name));
        }
        Ok(())
    }

    fn marker(&self) -> PathBuf {
        self.directories.pki.join(RESTORE_MARKER)
    }

    fn clear(&self) -> anyhow::Result<()> {
        files::remove_tree(&self.keys())?;
        files::remove_tree(&self.store())
    }

    /// Lists the former cluster's files in the PKI directory.
    /// The user's own files, such as a passphrase, are excluded.
    fn former_keys(&self) -> Vec<PathBuf> {
        let pki = &self.directories.pki;
        file_names()
            .chain(CLUSTER_FILES.map(str::to_owned))
            .map(|name| pki.join(name))
            .chain([moving(pki)])
            .filter(|path| path.exists())
            .collect()
    }

    fn former_store(&self) -> anyhow::Result<Vec<PathBuf>> {
        let data = &self.directories.server_data;
        let mut former = names::for_store(data)?;
        former.extend(names::matching(data, r"trireme-keys\.json")?);
        Ok(former)
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        // Ignore errors, because the next attempt removes any leftovers.
        let _left = self.clear();
        for directory in &self.created {
            let _used = std::fs::remove_dir(directory);
        }
    }
}

/// Moves the `moved` paths and copies the `copied` paths into the directory `aside`.
/// Returns that directory unless it is empty.
fn set_aside(aside: &Path, moved: &[PathBuf], copied: &[PathBuf]) -> anyhow::Result<Option<PathBuf>> {
    let partial = files::with_suffix(aside, "partial");
    let is_done = aside.exists();
    if is_done {
        // An earlier attempt has already set files aside. The files that are now in place usually come from
        // that attempt, but keep them too, because the user may have moved the originals back.
        if !moved.is_empty() {
            let later = aside.join(format!("attempt-{}", entries(aside)?.len()));
            files::private_directory(&later)?;
            moved.iter().try_for_each(|path| move_into(path, &later))?;
        }
    } else {
        files::private_directory(&partial)?;
        for path in copied.iter().filter(|path| path.exists()) {
            let copy = partial.join(path.file_name().unwrap_or_default());
            files::write(&copy, &std::fs::read(path)?, files::SECRET)?;
        }
        moved.iter().try_for_each(|path| move_into(path, &partial))?;
        disk::rename(&partial, aside)?;
    }
    Ok((!entries(aside)?.is_empty()).then(|| aside.to_owned()))
}

fn move_into(path: &Path, directory: &Path) -> anyhow::Result<()> {
    let moved = disk::rename(path, &directory.join(path.file_name().unwrap_or_default()));
    moved.with_context(|| format!("failed to move {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::{Exchange, Ownership, REPLACED, entries};
    use crate::unfinished::reject_if_restoring;
    use std::fs::{create_dir_all, read_to_string, write};
    use std::path::{Path, PathBuf};
    use trireme_config::machine::Directories;

    fn attempt(directories: &Directories, content: &str) -> Exchange {
        let exchange = Exchange::begin(directories).expect("begun");
        create_dir_all(exchange.store()).expect("made");
        write(exchange.keys().join("ca.key"), content).expect("written");
        write(exchange.store().join("CURRENT"), content).expect("written");
        exchange
    }

    fn aside(directory: &Path) -> PathBuf {
        let mut found = entries(directory).expect("a directory");
        found.retain(|path| path.to_string_lossy().contains(REPLACED));
        assert_eq!(found.len(), 1, "{found:?}");
        found.remove(0)
    }

    #[test]
    fn an_interrupted_exchange_is_repeated_and_keeps_the_former_files() {
        let top = tempfile::tempdir().expect("a directory");
        let at = |name: &str| top.path().join(name);
        let directories = Directories {
            pki: at("pki"),
            server_data: at("data"),
            agent_data: at("agent"),
            agent_run: at("run"),
        };
        let former = ["pki/ca.key", "pki/server.yaml", "data/CURRENT", "data/000007.sst"];
        let staying = [
            "pki/passphrase",
            "data/images/a.tar",
            "data/postgres/rows",
            "agent/volumes/v/rows",
        ];
        for name in former.iter().chain(&staying) {
            create_dir_all(at(name).parent().expect("a directory")).expect("made");
            write(at(name), "former").expect("written");
        }
        let read = |path: PathBuf| read_to_string(path).expect("a file");

        drop(attempt(&directories, "refused"));
        reject_if_restoring(&directories.pki).expect("nothing has changed");
        assert_eq!(read(at("data/CURRENT")), "former");

        let first = attempt(&directories, "first");
        assert!(Exchange::begin(&directories).is_err());
        first
            .swap(&mut Ownership::load(&directories).expect("read"))
            .expect("swapped");
        write(at("data/000008.sst"), "first").expect("written");
        drop(first);
        reject_if_restoring(&directories.pki).expect_err("it was interrupted");

        let second = attempt(&directories, "second");
        assert!(second.is_repeated());
        assert_eq!(
            second
                .swap(&mut Ownership::load(&directories).expect("read"))
                .expect("swapped")
                .len(),
            2
        );
        second.finish().expect("finished");
        reject_if_restoring(&directories.pki).expect("it is finished");
        assert_eq!([read(at("pki/ca.key")), read(at("data/CURRENT"))], ["second"; 2]);
        assert!(!at("data/000007.sst").exists() && !at("data/000008.sst").exists());
        assert_eq!(read(aside(&at("data")).join("attempt-2/000008.sst")), "first");
        for (directory, name) in former.map(|path| path.split_once('/').expect("a directory")) {
            assert_eq!(read(aside(&at(directory)).join(name)), "former");
        }
        for name in staying {
            assert_eq!(read(at(name)), "former");
        }
    }
}
