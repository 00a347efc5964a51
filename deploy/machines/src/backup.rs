//! `trireme backup save`: writes a cluster's state, keys and settings to one encrypted file.
//!
//! - The file is renamed into place only after it is complete, synced and read back.
//! - The snapshot comes from a member that can reach a quorum.
//!   Any other backup needs `--allow-stale` and is marked as stale.
//! - The unencrypted snapshot is never written to a disk.
//! - The time and path of the last backup are recorded in the cluster.

pub mod commands;
pub(crate) mod declared;
pub(crate) mod examine;
mod folder;
mod renewal;
mod request;
pub mod schedule;
pub mod server_files;
mod source;
mod stored;

use crate::access::Access;
use crate::cli::Target;
use crate::cli::operations::Save;
use crate::desired::local::{Local, TRIAL_TIMEOUT};
use crate::quorum;
use anyhow::{Context as _, bail, ensure};
use futures::future::join_all;
use jiff::Timestamp;
use kvstore_backup_cli::{ConnectOptions, SnapshotStream};
use std::path::Path;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use trireme_backup::archive::Contents;
use trireme_backup::last_backup::remember;
use trireme_backup::scratch::ensure_free;
use trireme_backup::sealed;
use trireme_config::machine::Part;
use trireme_config::pki::Pki;
use trireme_host::files;
use trireme_host::steps::Steps;

/// How long to wait for a quorum. This is long enough for an election.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for a trial of new settings. This covers the server's restart, and its wait
/// for readiness.
const TRIAL_WAIT_TIMEOUT: Duration = TRIAL_TIMEOUT.saturating_add(Duration::from_secs(60));
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Whether a backup may come from a member without a quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Staleness {
    Refused,
    Allowed,
}

/// A backup that was written successfully.
pub struct Written {
    pub bytes: u64,
    contents: Contents,
}

/// Saves a backup of the cluster. `open` is the function that connects to the cluster.
///
/// # Errors
/// Fails if the store has no quorum, keys are missing, or the file can't be written.
/// An existing file is then left unchanged.
pub async fn save(options: &Save, open: fn(&Target) -> anyhow::Result<Access>) -> anyhow::Result<()> {
    files::ensure_replaceable(&options.file, "a backup", 0, sealed::MAGIC)?;
    let folder = options.file.with_file_name(".").metadata();
    folder.with_context(|| format!("failed to write {}", options.file.display()))?;
    let access = open(&options.target)?;
    let passphrase = options.passphrase.read(true)?;
    let steps = Steps::begin("saving the cluster:");
    let staleness = if options.allow_stale {
        Staleness::Allowed
    } else {
        Staleness::Refused
    };
    let saving = write(&access, &options.file, &passphrase, staleness);
    let Written { bytes, contents } = steps.step("saving its store, keys and settings", saving).await?;
    for warning in contents.named.warnings() {
        eprintln!("WARNING: {warning}");
    }
    let place = format!("{} ({} KB)", options.file.display(), bytes >> 10);
    if contents.about.stale {
        eprintln!("WARNING: no quorum of the store can be reached, so the latest writes may be missing");
        steps.finish(&format!("a backup that may be STALE is in {place}"));
        return Ok(());
    }
    let noted = steps.step(
        "recording it in the cluster",
        remember(&access.client, &options.file, Timestamp::now()),
    );
    if let Err(error) = noted.await {
        eprintln!("the backup is complete, but `trireme status` won't show it: {error:#}");
    }
    steps.finish(&format!("the backup is in {place}"));
    println!("it doesn't contain images or the contents of volumes");
    Ok(())
}

/// Saves a backup to `file`.
///
/// # Errors
/// Fails in the same cases as [`save`].
pub async fn write(
    access: &Access,
    file: &Path,
    passphrase: &[u8],
    staleness: Staleness,
) -> anyhow::Result<Written> {
    let Some(keys) = &access.keys else {
        bail!(
            "a backup contains the keys of the servers: run this on a server, or name the directory with its keys with --pki"
        );
    };
    if access.stores.is_empty() {
        bail!(
            "the cluster's store is external: back it up with its own tools, and keep a copy of {}",
            keys.display()
        );
    }
    let mut contents = match staleness {
        Staleness::Allowed => server_files::collect(keys)?,
        Staleness::Refused => proven_contents(access, keys).await?,
    };
    let endpoint = match (current(access, keys).await?, staleness) {
        (Some(endpoint), _) => endpoint,
        (None, Staleness::Allowed) => {
            contents.about.stale = true;
            newest(access).await?
        }
        (None, Staleness::Refused) => bail!(
            "no member of the store can reach a quorum, so the latest writes may be missing. Try another server, \
             or use --allow-stale to save the possibly outdated data"
        ),
    };
    // Where the identity can't be read, the snapshot still tells it.
    if !contents.about.stale
        && let Ok(stored) = stored::Stored::open(access)
    {
        contents.about.identity = stored.identity().await.ok();
    }
    let snapshot = open_snapshot(access, keys, &endpoint).await;
    let snapshot =
        snapshot.with_context(|| format!("failed to fetch a snapshot from store member {endpoint}"))?;

    let fresh = files::with_suffix(file, "new.part");
    let packing = async || -> anyhow::Result<u64> {
        // A link with this name must not be followed.
        files::remove(&fresh)?;
        let out = files::create_secret(&fresh)?;
        let out = contents.pack(snapshot, out, &fresh, passphrase).await?;
        out.sync_all()?;
        Contents::verify(&out, passphrase)?;
        disk::rename(&fresh, file)?;
        Ok(out.metadata()?.len())
    };
    let bytes = packing()
        .await
        .with_context(|| format!("failed to write {}", file.display()));
    if bytes.is_err() {
        // Ignore a cleanup failure, so that the original error is reported.
        let _left = files::remove(&fresh);
    }
    Ok(Written {
        bytes: bytes?,
        contents,
    })
}

/// Reads the server's keys and settings, but waits for the end of a trial.
/// A restored server might not start with settings that are being tried.
async fn proven_contents(access: &Access, keys: &Path) -> anyhow::Result<Contents> {
    let local = Local::new(keys, Part::Server);
    let deadline = Instant::now() + TRIAL_WAIT_TIMEOUT;
    let mut has_waited = false;
    loop {
        let is_late = Instant::now() >= deadline;
        if local.is_on_trial() {
            ensure!(
                !is_late,
                "this server hasn't finished its trial of new settings, with which a restored one might not start. Start \
                 it if it is stopped, try another server, or use --allow-stale to save these settings"
            );
            has_waited = true;
        // After a failed trial, the server restarts once more.
        } else if !has_waited || is_late || (local.is_unchanged() && current(access, keys).await?.is_some()) {
            let contents = server_files::collect(keys);
            // A trial is recorded before it changes a file, so this notices one that has begun meanwhile.
            if !local.is_on_trial() {
                return contents;
            }
        }
        sleep(RETRY_DELAY).await;
    }
}

/// Checks that a backup fits into `directory`, without taking the room that the store needs.
async fn ensure_room(access: &Access, directory: &Path) -> anyhow::Result<()> {
    let Some(members) = access.members()? else {
        return Ok(());
    };
    let answers = join_all(access.stores.iter().map(|endpoint| members.status(endpoint))).await;
    let size = answers
        .iter()
        .flatten()
        // A backup has each version once, and compresses better than the store's files.
        .map(|status| status.db_size.min(status.db_size_in_use).unsigned_abs())
        .max();
    ensure_free(directory, size.context("no member of the store answers")?)
}

/// Finds a member that has every acknowledged write. Returns `None` if there is no quorum.
pub async fn current(access: &Access, keys: &Path) -> anyhow::Result<Option<String>> {
    let deadline = Instant::now() + ELECTION_TIMEOUT;
    loop {
        let found = quorum::find(&access.env, &Pki::new(keys), &access.stores).await?;
        if found.is_some() || Instant::now() >= deadline {
            return Ok(found.map(|found| found.endpoint));
        }
        sleep(RETRY_DELAY).await;
    }
}

/// Returns the id of the cluster's store, which each recovery replaces.
async fn store_id(access: &Access) -> anyhow::Result<u64> {
    let keys = access.keys.as_deref().context("run the command on a server")?;
    let members = access.members()?.context("the cluster's store is external")?;
    let endpoint = current(access, keys).await?.context("the store has no quorum")?;
    let header = members.status(&endpoint).await?.header;
    Ok(header.context("the store's response has no header")?.cluster_id)
}

/// Returns the endpoint of the reachable member with the highest applied index.
async fn newest(access: &Access) -> anyhow::Result<String> {
    let members = access
        .members()?
        .context("the store's client certificate is missing")?;
    let asked = access.stores.iter().map(|endpoint| async {
        let status = members.status(endpoint).await.ok()?;
        Some((status.raft_applied_index, endpoint.clone()))
    });
    let newest = join_all(asked).await.into_iter().flatten().max();
    Ok(newest.context("no member of the store answers")?.1)
}

/// Asks the member at `endpoint` for a snapshot.
pub async fn open_snapshot(access: &Access, keys: &Path, endpoint: &str) -> anyhow::Result<SnapshotStream> {
    let options = ConnectOptions {
        endpoint: endpoint.to_owned(),
        cacert: Some(keys.join("store-ca.crt")),
        identity: Some((
            keys.join("apiserver-store-client.crt"),
            keys.join("apiserver-store-client.key"),
        )),
        ..ConnectOptions::default()
    };
    Ok(SnapshotStream::open(options.client(&access.env).await?).await?)
}
