//! Replaces the keys and the store of a machine by restored ones, so that every step can be repeated after a crash.
//!
//! 1. The new files are created in a subfolder of each folder, which may be a disk of its own.
//! 2. The marker is written. From here on, the server doesn't start.
//! 3. The former files are collected in `replaced-TIME.partial`, which is then renamed. If `replaced-TIME` exists, whatever is
//!    beside it goes into a subfolder of it.
//! 4. The new files are moved into place, and the marker is removed.

use crate::backup::archive::key_names;
use crate::images;
use crate::unfinished::RESTORE_MARKER;
use anyhow::Context as _;
use jiff::Timestamp;
use std::fs::File;
use std::path::{Path, PathBuf};
use trireme_config::machine::{Folders, Part, moving};
use trireme_config::pki::{OF_SERVERS, Pki};
use trireme_host::files;

const STAGE: &str = ".restore";
const REPLACED: &str = "replaced-";
/// The mark of `trireme kvstore snapshot restore`, and of this command in earlier releases, on an incomplete store.
const INCOMPLETE: &str = ".restoring";
/// What else belongs to the former cluster beside its keys. Earlier releases left `store.snapshot` behind.
const OF_CLUSTER: [&str; 4] = ["admin.conf", "store-members.json", "next", "store.snapshot"];
/// A node's certificates, and the API servers that it has learned.
const OF_NODE: [&str; 3] = ["pki/kubelet-client.pem", "pki/kubelet-server.pem", "servers"];

/// Whether the folder contains a complete store.
pub fn has_store(data: &Path) -> bool {
    data.join("CURRENT").exists() && !data.join(INCOMPLETE).exists()
}

/// One attempt. Its subfolders are removed when it is dropped.
pub struct Exchange {
    folders: Folders,
    /// Keeps other attempts out.
    _lock: File,
}

impl Exchange {
    /// Creates empty subfolders for the new files.
    ///
    /// # Errors
    /// When another restore is running, or a folder can't be written.
    pub fn begin(folders: &Folders) -> anyhow::Result<Self> {
        files::private_folder(&folders.pki)?;
        let lock = File::open(&folders.pki).with_context(|| format!("opening {}", folders.pki.display()))?;
        lock.try_lock()
            .context("another `trireme restore` is running on this machine")?;
        files::private_folder(&folders.server_data)?;
        let exchange = Self {
            folders: folders.clone(),
            _lock: lock,
        };
        exchange.clear()?;
        files::private_folder(&exchange.keys())?;
        Ok(exchange)
    }

    /// Whether an earlier attempt has already begun to replace the files.
    pub fn is_repeated(&self) -> bool {
        self.marker().exists()
    }

    /// The folder for the new keys.
    pub fn keys(&self) -> PathBuf {
        self.folders.pki.join(STAGE)
    }

    /// The folder for the new store.
    pub fn store(&self) -> PathBuf {
        self.folders.server_data.join(STAGE)
    }

    /// Puts the new files in place. Returns a remark for each folder with former ones.
    ///
    /// # Errors
    /// When a folder can't be written.
    pub fn swap(&self) -> anyhow::Result<Vec<String>> {
        let Folders {
            pki,
            server_data,
            agent_data,
            ..
        } = &self.folders;
        if !self.is_repeated() {
            let name = format!("{REPLACED}{}", Timestamp::now().strftime("%Y%m%dT%H%M%S%.3fZ"));
            files::write(&self.marker(), name.as_bytes(), files::PUBLIC)?;
        }
        let name = files::read(&self.marker())?;
        // They stay until they are replaced, because the next attempt reads them.
        let configurations = [Part::Server, Part::Agent].map(|part| self.folders.config(part));
        let keys = set_aside(&pki.join(&name), &self.former_keys(), &configurations);
        let keys = keys.with_context(|| format!("setting aside the keys in {}", pki.display()))?;
        let store = self
            .former_store()
            .and_then(|store| set_aside(&server_data.join(&name), &store, &[]));
        let store = store.with_context(|| format!("setting aside the store in {}", server_data.display()))?;
        for (stage, folder) in [(self.keys(), pki), (self.store(), server_data)] {
            let moved =
                entries(&stage).and_then(|new| new.iter().try_for_each(|path| move_into(path, folder)));
            moved.with_context(|| format!("writing {}", folder.display()))?;
        }
        OF_NODE
            .iter()
            .try_for_each(|name| files::remove(&agent_data.join(name)))?;
        let remark = |(what, folder): (&str, Option<PathBuf>)| {
            Some(format!(
                "the former {what} in {}; delete that when it isn't needed",
                folder?.display()
            ))
        };
        let former = [("keys and settings are", keys), ("store is", store)];
        Ok(former.into_iter().filter_map(remark).collect())
    }

    /// Lets the server start.
    ///
    /// # Errors
    /// When a folder can't be written.
    pub fn finish(self) -> anyhow::Result<()> {
        let name = files::read(&self.marker())?;
        files::remove(&self.marker())?;
        for folder in [&self.folders.pki, &self.folders.server_data] {
            // This succeeds only if nothing was set aside.
            let _used = std::fs::remove_dir(folder.join(&name));
        }
        Ok(())
    }

    fn marker(&self) -> PathBuf {
        self.folders.pki.join(RESTORE_MARKER)
    }

    fn clear(&self) -> anyhow::Result<()> {
        files::remove_folder(&self.keys())?;
        files::remove_folder(&self.store())
    }

    /// Files of the user, such as a passphrase, aren't among them.
    fn former_keys(&self) -> Vec<PathBuf> {
        let pki = &self.folders.pki;
        let identities = OF_SERVERS.map(|holder| Pki::new(pki).identity_files(holder));
        let named = key_names().chain(OF_CLUSTER).map(|name| pki.join(name));
        named
            .chain(identities.into_iter().flat_map(|files| [files.cert, files.key]))
            .chain([moving(pki)])
            .filter(|path| path.exists())
            .collect()
    }

    fn former_store(&self) -> anyhow::Result<Vec<PathBuf>> {
        let data = &self.folders.server_data;
        let stays = [self.store(), images::kept(data), data.join("lost+found")];
        let is_replaced = |path: &Path| {
            path.file_name()
                .is_some_and(|name| name.to_string_lossy().starts_with(REPLACED))
        };
        let mut former = entries(data)?;
        former.retain(|path| !stays.contains(path) && !is_replaced(path));
        Ok(former)
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        // The next attempt removes what is left.
        let _left = self.clear();
    }
}

/// Collects `moved` and copies of `copied` in the folder `aside`. Returns it unless it is empty.
fn set_aside(aside: &Path, moved: &[PathBuf], copied: &[PathBuf]) -> anyhow::Result<Option<PathBuf>> {
    let mut partial = aside.as_os_str().to_owned();
    partial.push(".partial");
    let partial = PathBuf::from(partial);
    let is_done = aside.exists();
    if is_done {
        // Usually these are the files of the earlier attempt, but the user may have moved the former ones back.
        if !moved.is_empty() {
            let later = aside.join(format!("attempt-{}", entries(aside)?.len()));
            files::private_folder(&later)?;
            moved.iter().try_for_each(|path| move_into(path, &later))?;
        }
    } else {
        files::private_folder(&partial)?;
        for path in copied.iter().filter(|path| path.exists()) {
            let copy = partial.join(path.file_name().unwrap_or_default());
            files::write(&copy, &std::fs::read(path)?, files::SECRET)?;
        }
        moved.iter().try_for_each(|path| move_into(path, &partial))?;
        files::rename(&partial, aside)?;
    }
    Ok((!entries(aside)?.is_empty()).then(|| aside.to_owned()))
}

fn move_into(path: &Path, folder: &Path) -> anyhow::Result<()> {
    let moved = files::rename(path, &folder.join(path.file_name().unwrap_or_default()));
    moved.with_context(|| format!("moving {}", path.display()))
}

fn entries(folder: &Path) -> anyhow::Result<Vec<PathBuf>> {
    std::fs::read_dir(folder)?
        .map(|entry| Ok(entry?.path()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::{Exchange, REPLACED, entries};
    use crate::unfinished::reject_if_restoring;
    use std::fs::{create_dir_all, read_to_string, write};
    use std::path::{Path, PathBuf};
    use trireme_config::machine::Folders;

    fn attempt(folders: &Folders, content: &str) -> Exchange {
        let exchange = Exchange::begin(folders).expect("begun");
        create_dir_all(exchange.store()).expect("made");
        write(exchange.keys().join("ca.key"), content).expect("written");
        write(exchange.store().join("CURRENT"), content).expect("written");
        exchange
    }

    fn aside(folder: &Path) -> PathBuf {
        let mut found = entries(folder).expect("a folder");
        found.retain(|path| path.to_string_lossy().contains(REPLACED));
        assert_eq!(found.len(), 1, "{found:?}");
        found.remove(0)
    }

    #[test]
    fn an_interrupted_exchange_is_repeated_and_keeps_the_former_files() {
        let top = tempfile::tempdir().expect("a folder");
        let at = |name: &str| top.path().join(name);
        let folders = Folders {
            pki: at("pki"),
            server_data: at("data"),
            agent_data: at("agent"),
            agent_run: at("run"),
        };
        let former = ["pki/ca.key", "pki/server.yaml", "data/CURRENT", "data/7.sst"];
        let staying = ["pki/passphrase", "data/images/a.tar", "agent/volumes/v/rows"];
        for name in former.iter().chain(&staying) {
            create_dir_all(at(name).parent().expect("a folder")).expect("made");
            write(at(name), "former").expect("written");
        }
        let read = |path: PathBuf| read_to_string(path).expect("a file");

        drop(attempt(&folders, "refused"));
        reject_if_restoring(&folders.pki).expect("nothing has changed");
        assert_eq!(read(at("data/CURRENT")), "former");

        let first = attempt(&folders, "first");
        assert!(Exchange::begin(&folders).is_err());
        first.swap().expect("swapped");
        write(at("data/8.sst"), "first").expect("written");
        drop(first);
        reject_if_restoring(&folders.pki).expect_err("it was interrupted");

        let second = attempt(&folders, "second");
        assert!(second.is_repeated());
        assert_eq!(second.swap().expect("swapped").len(), 2);
        second.finish().expect("finished");
        reject_if_restoring(&folders.pki).expect("it is finished");
        assert_eq!([read(at("pki/ca.key")), read(at("data/CURRENT"))], ["second"; 2]);
        assert!(!at("data/7.sst").exists() && !at("data/8.sst").exists());
        assert_eq!(read(aside(&at("data")).join("attempt-2/8.sst")), "first");
        for (folder, name) in former.map(|path| path.split_once('/').expect("a folder")) {
            assert_eq!(read(aside(&at(folder)).join(name)), "former");
        }
        for name in staying {
            assert_eq!(read(at(name)), "former");
        }
    }
}
