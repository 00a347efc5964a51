//! Rebuilds a backup's store in a temporary directory, and decrypts every value.

use crate::archive::Contents;
use crate::inspect::inspect;
use crate::scratch::{self, descriptor_path, ensure_free};
use anyhow::{Context as _, ensure};
use kvstore_backup_cli::RestoreOptions;
use std::fs::File;
use std::path::Path;
use trireme_formats::identity::ClusterId;

/// The rebuilt store is never started, so nothing uses this address.
const PEER: &str = "http://localhost:2380";

/// Creates a store in `directory` whose only member has this name and peer URL.
pub fn rebuild_store(snapshot: &File, directory: &Path, name: &str, peer_url: &str) -> anyhow::Result<()> {
    let restored = kvstore_backup_cli::restore(&RestoreOptions {
        file: descriptor_path(snapshot),
        data_dir: directory.to_owned(),
        name: name.to_owned(),
        initial_cluster: format!("{name}={peer_url}"),
        initial_cluster_token: String::new(),
        peer_urls: vec![peer_url.to_owned()],
        skip_hash_check: false,
        bump_revision: 0,
        mark_compacted: false,
    });
    restored.map(drop).context("failed to rebuild the store")
}

/// Does with the store what a restore does, and prints the result. With `own`, it must be that cluster's.
pub fn rehearse(
    name: &str,
    contents: &Contents,
    snapshot: &File,
    own: Option<ClusterId>,
) -> anyhow::Result<()> {
    let inventory = inspect(contents, snapshot)?;
    let identity = &inventory.identity;
    ensure!(
        own.is_none_or(|own| own == identity.id),
        "it is a backup of another cluster, {identity}"
    );
    let directory = scratch::directory()?;
    ensure_free(directory.path(), 2 * snapshot.metadata()?.len())?;
    rebuild_store(snapshot, &directory.path().join("store"), "verify", PEER)?;
    println!("{name} can be restored");
    println!("  state of cluster {identity} at {}", contents.about.time);
    println!(
        "  all {} values are readable; {}",
        inventory.counts.values().sum::<usize>(),
        inventory.summary()
    );
    if contents.about.stale {
        eprintln!("WARNING: it was saved without a quorum, so the latest writes may be missing");
    }
    for warning in contents.named.warnings() {
        eprintln!("WARNING: {warning}");
    }
    Ok(())
}
