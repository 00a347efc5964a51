//! Chooses the store's directory for `--server-data`, and for a server's `--data`.
//!
//! The store makes its directory private, because RocksDB's files aren't.
//! That would lock other users out of their files, so in a shared directory a new server gets a subdirectory.

use crate::cli::Machine;
use kvstore_server::{holds_store, is_store_entry};
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use trireme_config::machine::{Directories, Part};
use trireme_config::members;
use trireme_host::files;

const SUBDIRECTORY: &str = "trireme-store";
/// What a server keeps beside its store.
const BESIDE_STORE: [&str; 4] = ["history", "images", "trireme-keys.json", "lost+found"];
const FLAG: &str = "server-data";

/// Replaces the named directory by the subdirectory, if this machine uses or needs that.
/// A store is never moved.
pub fn resolve(directories: &mut Directories) -> anyhow::Result<()> {
    let named = &directories.server_data;
    let inner = named.join(SUBDIRECTORY);
    let is_inner = match directories.server() {
        Ok(saved) => saved.data == inner,
        Err(_) if holds_store(named) => false,
        Err(_) => inner.is_dir() || !directories.config(Part::Server).exists() && files::is_shared(named)?,
    };
    if is_inner {
        directories.server_data = inner;
    }
    Ok(())
}

/// Like [`resolve`], for a command whose flags are compared with the saved settings.
pub fn resolve_flag(machine: &mut Machine) -> anyhow::Result<()> {
    resolve(&mut machine.directories)?;
    if machine.given.contains(FLAG) {
        machine
            .given
            .insert(FLAG, machine.directories.server_data.to_string_lossy().into());
    }
    Ok(())
}

/// Like [`resolve`], for a server that runs from flags.
/// One that has run before stays, even if it has lost its store.
pub fn from_flags(named: &Path, pki: &Path) -> anyhow::Result<PathBuf> {
    let inner = named.join(SUBDIRECTORY);
    if holds_store(named) {
        return Ok(named.to_owned());
    }
    let is_own = |name: &OsStr| is_store_entry(name) || BESIDE_STORE.iter().any(|own| name == *own);
    let has_foreign = !files::entries(named)?
        .iter()
        .filter_map(|entry| entry.file_name())
        .all(is_own);
    let is_inner =
        inner.is_dir() || has_foreign && files::is_shared(named)? && members::known(pki)?.is_empty();
    Ok(if is_inner { inner } else { named.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::{SUBDIRECTORY, from_flags};

    #[test]
    fn a_new_server_leaves_a_shared_directory_alone_and_no_store_moves() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        for (name, is_inner) in [("history", false), ("postgres", true), ("CURRENT", false)] {
            std::fs::write(dir.join(name), "content").unwrap();
            assert_eq!(
                from_flags(dir, dir).unwrap().ends_with(SUBDIRECTORY),
                is_inner,
                "{name}"
            );
        }
    }
}
