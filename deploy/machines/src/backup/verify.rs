//! `trireme backup verify`: rebuilds a backup's store in a temporary directory, and decrypts every value.

use super::archive::Contents;
use super::bucket::Bucket;
use super::inspect::inspect;
use super::places::{Open, Places};
use super::replay::{self, Wanted};
use super::stored::Stored;
use super::{ensure_free, folder, path_of, scratch, store_id};
use crate::cli::operations::Verify;
use crate::passphrase::Passphrase;
use anyhow::{Context as _, ensure};
use kvstore_backup_cli::RestoreOptions;
use std::fs::File;
use std::path::Path;
use trireme_config::identity::ClusterId;
use trireme_host::output::{explain, printable};

/// The rebuilt store is never started, so nothing uses this address.
const PEER: &str = "http://localhost:2380";

/// Verifies the newest backup in each place. It changes neither them nor the cluster.
///
/// # Errors
/// Fails if a place has no backup, or one that wouldn't restore.
pub async fn verify(options: &Verify, open: Open) -> anyhow::Result<()> {
    let places = Places::of(&options.backups, open).await?;
    let mut wanted = Wanted {
        at: options.at,
        cluster: options.cluster_id,
    };
    let is_latest = wanted.at.is_none() && wanted.cluster.is_none();
    ensure!(
        is_latest || places.bucket.is_some(),
        "--at and --cluster-id need a bucket"
    );
    let passphrase = places
        .passphrase
        .clone()
        .map_or_else(|| Passphrase { key_file: None }.read(false), Ok)?;
    let mut own = None;
    if let (Some(access), None) = (&places.cluster, wanted.cluster) {
        let id = Stored::open(access)?.identity().await?.id;
        own = Some(id);
        // A backup from before the last recovery doesn't show that the schedule works.
        wanted.cluster = Some(if is_latest { store_id(access).await? } else { id.0 });
    }
    let mut results = Vec::new();
    if let Some(path) = places.path.as_ref().filter(|_| is_latest) {
        results.push(verify_file(&places, path, &passphrase, own));
    }
    if let Some((s3, connection)) = &places.bucket {
        let verifying = async {
            let bucket = Bucket::open(s3, connection).await?;
            let (snapshot, directory) = (scratch::file()?, scratch::directory()?);
            let spool = directory.path().join("spool");
            let contents = replay::rebuild(&bucket, wanted, &passphrase, &snapshot, &spool).await?;
            rehearse(&bucket.url, &contents, &snapshot, own)
        };
        results.push(
            verifying
                .await
                .with_context(|| format!("failed to verify {}", s3.url)),
        );
    }
    ensure!(!results.is_empty(), "the bucket has no credentials");
    let errors = Vec::from_iter(
        results
            .iter()
            .filter_map(|result| result.as_ref().err())
            .map(explain),
    );
    ensure!(errors.is_empty(), errors.join("\n"));
    Ok(())
}

fn verify_file(
    places: &Places,
    path: &Path,
    passphrase: &[u8],
    own: Option<ClusterId>,
) -> anyhow::Result<()> {
    let mut files = places.files()?;
    if let Some(access) = &places.cluster
        && let Some(server) = access.own_server()?
    {
        let now = jiff::Timestamp::now();
        files.retain(|(time, file)| *time <= now && folder::is_named_after(file, &server));
    }
    let (_, file) = files
        .pop()
        .with_context(|| format!("{} has no backup to verify", path.display()))?;
    let name = printable(&file.to_string_lossy());
    let snapshot = scratch::file()?;
    Contents::unpack(&file, passphrase, &snapshot)
        .and_then(|contents| rehearse(&name, &contents, &snapshot, own))
        .with_context(|| format!("failed to verify {name}"))
}

/// Does with the store what a restore does, and prints the result. With `own`, it must be that cluster's.
fn rehearse(name: &str, contents: &Contents, snapshot: &File, own: Option<ClusterId>) -> anyhow::Result<()> {
    let inventory = inspect(contents, snapshot)?;
    let identity = &inventory.identity;
    ensure!(
        own.is_none_or(|own| own == identity.id),
        "it is a backup of another cluster, {identity}"
    );
    let directory = scratch::directory()?;
    ensure_free(directory.path(), 2 * snapshot.metadata()?.len())?;
    let restored = kvstore_backup_cli::restore(&RestoreOptions {
        file: path_of(snapshot),
        data_dir: directory.path().join("store"),
        name: "verify".to_owned(),
        initial_cluster: format!("verify={PEER}"),
        initial_cluster_token: String::new(),
        peer_urls: vec![PEER.to_owned()],
        skip_hash_check: false,
        bump_revision: 0,
        mark_compacted: false,
    });
    restored.context("failed to rebuild the store")?;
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
    for path in contents.named.left_out() {
        eprintln!("WARNING: {} isn't in the backup", path.display());
    }
    Ok(())
}
