//! Chooses the store's directory for `--server-data`.
//!
//! The store makes its directory private, because RocksDB's files aren't. That would lock other users out of their files,
//! so in a shared directory a new server gets a subdirectory.

use crate::cli::Machine;
use kvstore_server::holds_store;
use trireme_config::machine::{Directories, Part};
use trireme_host::files;

const SUBDIRECTORY: &str = "trireme-store";
const FLAG: &str = "server-data";

/// Replaces the named directory by the subdirectory, if this machine uses or needs that. A store is never moved.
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
