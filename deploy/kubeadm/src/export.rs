//! `trireme kubeadm export`: writes a running cluster's objects to an etcd snapshot on which kube-apiserver runs.

mod handback;

use super::settings::ENCRYPTION_FLAG;
use super::snapshot;
use anyhow::{Context as _, ensure};
use apiserver_server::Migration;
use std::path::{Path, PathBuf};
use trireme_config::flags::Server;
use trireme_config::{encryption, saved};
use trireme_host::files;
use trireme_host::steps::Steps;
use trireme_machines::access::Access;
use trireme_machines::backup::{self, server_files};
use trireme_machines::cli::Target;
use trireme_machines::cli::operations::Export;

/// Exports the cluster. `open` is the function that connects to it.
///
/// # Errors
/// Fails if the store has no quorum, a stored value is unreadable, or the file can't be written.
/// An existing file is then left unchanged.
pub async fn export(options: &Export, open: fn(&Target) -> anyhow::Result<Access>) -> anyhow::Result<()> {
    let Some(file) = &options.file else {
        return handback::run(options, open).await;
    };
    // The magic number of bbolt follows the header of the first page.
    files::ensure_replaceable(file, "a snapshot", 16, &0xED0C_DAED_u32.to_le_bytes())?;
    let access = open(&options.target)?;
    let (keys, server, providers) = keys_of(&access)?;
    let steps = Steps::begin("exporting the cluster:");
    let tally = steps
        .step(
            "translating its store for kube-apiserver",
            write(&access, file, "/registry"),
        )
        .await?;
    println!("  {}", tally.summary());
    steps.finish(&format!("the snapshot is in {}", file.display()));
    println!(
        "kube-apiserver needs ca.crt, sa.key and sa.pub from {}",
        keys.display()
    );
    if let Some(server) = &server {
        println!("and --service-cluster-ip-range={}", server.network.service_cidr);
    }
    match providers {
        Some(file) => println!("and --{ENCRYPTION_FLAG} with the contents of {}", file.display()),
        None => println!("WARNING: the Secrets in the snapshot aren't encrypted"),
    }
    Ok(())
}

/// Returns the directory with the servers' keys, the server's settings, and its encryption configuration.
fn keys_of(access: &Access) -> anyhow::Result<(&Path, Option<Server>, Option<PathBuf>)> {
    let keys = access.keys.as_deref();
    let keys = keys.context(
        "an export needs the keys of the servers: run this on a server, or name their directory with --pki",
    )?;
    ensure!(
        !access.stores.is_empty(),
        "a cluster with an external store can't be exported"
    );
    let server = saved::saved_server(keys)?;
    let providers = server.as_ref().and_then(|server| {
        let file = server.protection.encryption_provider_config.as_deref()?;
        Some(server_files::seen_from_here(file, keys, &server.keys.pki))
    });
    Ok((keys, server, providers))
}

/// Writes a snapshot for a kube-apiserver with this `--etcd-prefix`.
pub(super) async fn write(access: &Access, file: &Path, prefix: &str) -> anyhow::Result<snapshot::Tally> {
    let (keys, _, providers) = keys_of(access)?;
    let migration = Migration::new(
        encryption::codec(keys, providers.as_deref(), &access.env.random)?,
        prefix,
    );
    let part = files::with_suffix(file, "store.part");
    let source = files::nameless(&part)?;
    let endpoint = backup::current(access, keys).await?;
    let endpoint = endpoint.context("no member of the store can reach a quorum")?;
    let snapshot = backup::open_snapshot(access, keys, &endpoint).await?;
    snapshot.copy_to(&source, &part).await?;
    let fresh = files::with_suffix(file, "new.part");
    let translate = || {
        // A link with this name must not be followed.
        files::remove(&fresh)?;
        let out = files::create_secret(&fresh)?;
        let tally = snapshot::translate(source, &out, |key, value| migration.export(key, value))?;
        let losses: Vec<String> = tally.losses().collect();
        ensure!(
            losses.is_empty(),
            "repair or delete these values first: {}",
            losses.join("; ")
        );
        out.sync_all()?;
        disk::rename(&fresh, file)?;
        Ok(tally)
    };
    let tally = translate();
    if tally.is_err() {
        // Ignore a cleanup failure, so that the original error is reported.
        let _left = files::remove(&fresh);
    }
    tally
}
