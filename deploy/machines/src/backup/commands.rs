//! `trireme backup schedule` and `trireme backup key`, and what `trireme init` says about backups.

use super::request::{Request, WAITING};
use super::schedule::settle;
use super::stored::Stored;
use crate::access::Access;
use crate::cli::LOCAL_SHELL;
use crate::cli::operations::{Key, Schedule};
use anyhow::{Context as _, ensure};
use std::io::{IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};
use support::Env;
use trireme_backup::progress::{self, describe};
use trireme_backup::settings::{Damaged, interval_text};
use trireme_backup::{catalog, folder, key_copy, migrations};
use trireme_config::config_file::cluster::backups::Policy;
use trireme_config::flags::Server;
use trireme_host::files;

const NO_SERVER: &str = "this machine isn't a server: run the command on a server";

fn is_server(pki: &Path) -> bool {
    pki.join("server.yaml").exists()
}

fn open(pki: &Path) -> anyhow::Result<Access> {
    ensure!(is_server(pki), NO_SERVER);
    Access::by_kubeconfig(&pki.join("admin.conf"))
}

fn policy_of(options: &Schedule) -> anyhow::Result<Policy> {
    if options.off {
        return Ok(Policy {
            disabled: true,
            ..Policy::default()
        });
    }
    ensure!(
        options.s3.is_some() || !options.bucket.is_given(),
        "the flags that begin with --s3- need --s3"
    );
    let absolute = |path: &Option<PathBuf>| path.as_ref().map(std::path::absolute).transpose();
    Ok(Policy {
        disabled: false,
        every: options.every.map(|every| interval_text(every.as_secs())),
        keep: options.keep,
        folder: absolute(&options.directory)?,
        s3: options
            .s3
            .as_deref()
            .map(|url| options.bucket.at(url))
            .transpose()?,
        key_file: absolute(&options.key_file)?,
    })
}

/// Sets the cluster's schedule. If the store doesn't answer, this server sets it later.
///
/// # Errors
/// Fails if this machine isn't a server, a file can't be read, or the bucket can't be written.
pub async fn schedule(options: &Schedule) -> anyhow::Result<()> {
    let pki = &options.pki;
    if options.off && !is_server(pki) {
        files::remove(&pki.join(migrations::FILE))?;
        println!(
            "this machine isn't a server, so it takes no backups; a cluster's schedule is ended on a server"
        );
        return Ok(());
    }
    ensure!(is_server(pki), NO_SERVER);
    let policy = policy_of(options)?;
    // The server would turn this schedule off, because the bucket may be that of a copy's original.
    ensure!(
        policy.s3.is_none() || std::env::var_os(LOCAL_SHELL).is_none(),
        "a local cluster doesn't back up to a bucket, so its schedule stays as it is; use --folder"
    );
    let request = Request::amending(&policy)?;
    check_bucket(&request, pki).await?;
    policy.folder.as_deref().map(folder::create).transpose()?;
    files::remove(&pki.join(WAITING))?;
    let submitting = async {
        let access = open(pki)?;
        let stored = Stored::open(&access)?;
        // A request with a passphrase replaces damaged settings.
        match stored.read().await {
            Ok(Some(present)) => check_reach(&policy, &present.policy)?,
            Err(error) if !error.is::<Damaged>() => return Err(error),
            _ => {}
        }
        let (settings, has_changed) = request.submit(&stored).await?;
        progress::announce_soon(&access.client, &settings).await;
        anyhow::Ok((settings.policy, has_changed))
    };
    match submitting.await {
        Ok((policy, true)) => println!("backups: {}", describe(&policy)),
        Ok((policy, false)) => println!("backups: {} (unchanged)", describe(&policy)),
        Err(error) if error.is::<Damaged>() || error.is::<CutShort>() => {
            return Err(error);
        }
        Err(error) => {
            request.postpone(pki)?;
            println!("the cluster doesn't answer ({error:#})");
            println!(
                "so the schedule waits in {}, and applies once this server runs and has a quorum",
                pki.join(WAITING).display()
            );
        }
    }
    files::remove(&pki.join(migrations::FILE))?;
    if !policy.disabled && policy.key_file.is_none() {
        println!("keep their passphrase away from the cluster: `trireme backup key` prints it");
    }
    Ok(())
}

#[derive(Debug, thiserror::Error)]
#[error(
    "nothing was changed: with this interval, backups would reach back {will} instead of {was}, and the older ones \
     would be deleted; add --keep to say how many you want"
)]
struct CutShort {
    was: String,
    will: String,
}

/// Refuses an interval that deletes old backups as a side effect.
fn check_reach(flags: &Policy, present: &Policy) -> Result<(), CutShort> {
    let next = flags.clone().amending(present);
    if flags.keep.is_none() && present.is_cut_short_by(&next) {
        return Err(CutShort {
            was: reach_text(present),
            will: reach_text(&next),
        });
    }
    Ok(())
}

pub(crate) fn reach_text(policy: &Policy) -> String {
    duration::format(i64::try_from(policy.reach().as_nanos()).unwrap_or(i64::MAX))
}

/// Checks that the bucket works, and that its prefix isn't another cluster's.
async fn check_bucket(request: &Request, pki: &Path) -> anyhow::Result<()> {
    let Some(bucket) = request.bucket().await? else {
        return Ok(());
    };
    match async { request.claimant(&open(pki)?).await }.await {
        Ok(mut claimant) => claimant.check(&bucket).await?,
        Err(_) if catalog::read(&bucket).await?.is_empty() => {}
        Err(error) => {
            eprintln!(
                "warning: failed to check whose backups {} has ({error:#}). If they are another cluster's, this one \
                 writes none there, and `trireme status` says so",
                bucket.url
            );
            return Ok(());
        }
    }
    bucket.probe().await
}

/// Prints the passphrase of scheduled backups.
///
/// # Errors
/// Fails if neither the cluster nor this server has it.
pub async fn key(options: &Key) -> anyhow::Result<()> {
    let stored = async { Stored::open(&open(&options.pki)?)?.read().await };
    let key = match stored.await {
        Ok(settings) => {
            settings
                .context("this cluster has no scheduled backups, and so no passphrase; for `backup save`, choose your own")?
                .passphrase
        }
        Err(error) => {
            let Ok(Some(copy)) = key_copy::read(&options.pki) else {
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
    let settling = async {
        let keys = &server.keys.pki;
        let stored = Stored::new(&Env::production(), server)?;
        Request::resume(keys, &stored).await?;
        let settings = settle(server, &stored, migrations::adopted_schedule(keys)?.as_ref()).await?;
        if let Some(settings) = &settings {
            progress::announce_soon(client, settings).await;
        }
        anyhow::Ok(settings)
    };
    match settling.await {
        Ok(Some(settings)) if !settings.policy.disabled => {
            println!("backups: {}", describe(&settings.policy));
            println!("KEEP THEIR PASSPHRASE away from the cluster; `trireme backup key` prints it");
            // Other output may end up in a log.
            if settings.policy.key_file.is_none() && std::io::stdout().is_terminal() {
                println!("  {}", String::from_utf8_lossy(&settings.passphrase));
            }
            println!();
        }
        Ok(_) => {}
        Err(error) => eprintln!("warning: failed to read the schedule of backups: {error:#}"),
    }
}
