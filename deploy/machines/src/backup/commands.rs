//! `trireme backup schedule` and `trireme backup key`, and what `trireme init` says about backups.

use super::bucket::Bucket;
use super::policy::{self, Policy, S3, interval_text};
use super::progress::describe;
use super::schedule::{KEY_COPY, settle};
use super::{folder, released, settings};
use crate::access::Access;
use crate::cli::operations::{Key, Schedule};
use anyhow::{Context as _, ensure};
use std::io::{IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};
use trireme_config::flags::Server;
use trireme_host::files;

fn open(pki: &Path) -> anyhow::Result<Access> {
    ensure!(
        pki.join("server.yaml").exists(),
        "this machine isn't a server: run the command on a server"
    );
    Access::by_kubeconfig(&pki.join("admin.conf"))
}

/// Sets the cluster's schedule.
///
/// # Errors
/// Fails if this machine isn't a running server, a file can't be read, or the bucket can't be written.
pub async fn schedule(options: &Schedule) -> anyhow::Result<()> {
    let access = open(&options.pki)?;
    let absolute = |path: &Option<PathBuf>| path.as_ref().map(std::path::absolute).transpose();
    let mut policy = Policy {
        off: true,
        ..Policy::default()
    };
    if !options.off {
        policy = Policy {
            off: false,
            every: Some(interval_text(options.every.as_secs())),
            keep: Some(options.keep.max(1)),
            folder: absolute(&options.directory)?,
            s3: options.s3.as_deref().map(|url| S3::of(url, &options.bucket)),
            key_file: absolute(&options.key_file)?,
        };
    }
    ensure!(
        policy.s3.is_some() || options.off || !options.bucket.is_given(),
        "the flags that begin with --s3- need --s3"
    );
    policy.check()?;
    if let Some(s3) = policy.bucket() {
        Bucket::new(s3, &s3.connection()?)?.probe().await?;
    }
    policy.folder.as_deref().map(folder::create).transpose()?;
    let has_changed = policy::apply(&access.client, &policy).await?;
    files::remove(&options.pki.join(released::FILE))?;
    let stored = settings::read(&access.client)
        .await?
        .context("the schedule was deleted")?;
    println!(
        "backups: {}{}",
        describe(&stored),
        if has_changed { "" } else { " (unchanged)" }
    );
    if !policy.off && policy.key_file.is_none() {
        println!("keep their passphrase away from the cluster: `trireme backup key` prints it");
    }
    Ok(())
}

/// Prints the passphrase of scheduled backups.
///
/// # Errors
/// Fails if neither the cluster nor this server has it.
pub async fn key(options: &Key) -> anyhow::Result<()> {
    let stored = async { settings::read(&open(&options.pki)?.client).await };
    let key = match stored.await {
        Ok(settings) => settings.context("this cluster has no scheduled backups")?.key,
        Err(error) => {
            let Ok(copy) = std::fs::read(options.pki.join(KEY_COPY)) else {
                return Err(error);
            };
            eprintln!("warning: failed to ask the cluster ({error:#}), so this is the server's copy");
            copy
        }
    };
    Ok(std::io::stdout().write_all(&[&key[..], b"\n"].concat())?)
}

/// Tells the operator about the backups of a cluster that has just started.
pub async fn announce(client: &kube::Client, server: &Server) {
    match settle(client, server).await {
        Ok(Some(settings)) if !settings.policy.off => {
            println!("backups: {}", describe(&settings));
            println!("KEEP THEIR PASSPHRASE away from the cluster; `trireme backup key` prints it");
            // Other output may end up in a log.
            if settings.policy.key_file.is_none() && std::io::stdout().is_terminal() {
                println!("  {}", String::from_utf8_lossy(&settings.key));
            }
            println!();
        }
        Ok(_) => {}
        Err(error) => eprintln!("warning: failed to read the schedule of backups: {error:#}"),
    }
}
