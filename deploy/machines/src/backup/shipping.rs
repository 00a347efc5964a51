//! Backups in a bucket. One server at a time uploads full backups, while [`changes`] ships what
//! happens between them.
//!
//! It has a thread of its own, and reads the store like any client. So no request waits for the bucket.

mod changes;
mod turn;

use super::archive::Contents;
use super::bucket::Bucket;
use super::layout::{self, Backup, FULL, Segment};
use super::progress::{self, Work};
use super::settings::Settings;
use super::{current, ensure_room, fetch, path_of, remember};
use crate::access::Access;
use crate::desired::files::settings_of;
use anyhow::{Context as _, bail, ensure};
use jiff::Timestamp;
use sha2::{Digest as _, Sha256};
use std::fs::File;
use std::io::Seek as _;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::SeqCst};
use std::time::Duration;
use support::Env;
use tokio::time::sleep;
use trireme_config::api;
use trireme_config::flags::Server;
use trireme_host::files;
use trireme_roles::threads;

const RETRY_DELAY: Duration = Duration::from_secs(5);
/// The longest pause after failed uploads. Each attempt costs the store a snapshot.
const MAX_BACKOFF: Duration = Duration::from_secs(600);

/// What full backups and changes share while it is this server's turn.
struct Shipper<'a> {
    client: &'a kube::Client,
    server: &'a Server,
    settings: &'a Settings,
    bucket: Bucket,
    cluster: u64,
    /// The passphrase, and the settings with which this server runs.
    secrets: Vec<u8>,
    keys: u64,
    /// The revision of the newest snapshot, or 0.
    snapshot: AtomicI64,
    /// Whether the changes have a gap, or nothing to continue.
    needs_full: AtomicBool,
}

/// Takes part in shipping until dropped. Returns at once if there is no bucket.
pub async fn follow(client: &kube::Client, server: &Server, settings: &Settings) {
    while settings.policy.bucket().is_some() {
        let own = server.clone();
        let settings = settings.clone();
        let shipping = Box::pin(async move {
            let client = api::of_server(&Env::production(), &own)?;
            loop {
                turn::hold(&client, &own.name, Box::pin(ship(&client, &own, &settings))).await?;
            }
        });
        if let Err(error) = threads::apart(|| threads::with_threads("backups", 1), shipping).await {
            progress::failed(client, Work::Changes, &server.name, &error).await;
        }
        // Another server gets its chance, because it may reach the bucket.
        sleep(turn::DURATION + RETRY_DELAY).await;
    }
}

/// Returns a fingerprint of what is needed to read the store's values and the bucket's objects. It covers the
/// servers' settings, which only a full backup has. `secrets` are those, and the passphrase.
fn fingerprint(contents: &Contents, secrets: &[u8]) -> u64 {
    let mut digest = Sha256::new_with_prefix(secrets);
    contents.keys.values().for_each(|key| digest.update(key));
    digest
        .finalize()
        .iter()
        .take(8)
        .fold(0, |number, byte| (number << 8) | u64::from(*byte))
}

/// Returns the cluster's id, or that of its successor after a recovery.
async fn cluster_id(access: &Access, keys: &Path) -> anyhow::Result<u64> {
    let endpoint = current(access, keys).await?.context("the store has no quorum")?;
    let members = access.members()?.context("the cluster's store is external")?;
    Ok(members
        .status(&endpoint)
        .await?
        .header
        .context("the store's response has no header")?
        .cluster_id)
}

async fn ship(client: &kube::Client, server: &Server, settings: &Settings) -> anyhow::Result<()> {
    let (Some(s3), Some(connection)) = (settings.policy.bucket(), &settings.connection) else {
        bail!("the bucket has no credentials");
    };
    let pki = &server.keys.pki;
    let access = Access::by_kubeconfig(&pki.join("admin.conf"))?;
    let secrets = [settings.key.clone(), serde_json::to_vec(&settings_of(server)?.0)?].concat();
    let shipper = Shipper {
        client,
        server,
        settings,
        bucket: Bucket::new(s3, connection)?,
        cluster: cluster_id(&access, pki).await?,
        keys: fingerprint(&Contents::of(pki)?, &secrets),
        secrets,
        snapshot: AtomicI64::new(0),
        needs_full: AtomicBool::new(false),
    };
    let all = backups(&shipper.bucket).await?;
    let newest = all
        .into_iter()
        .filter(|backup| backup.cluster == shipper.cluster)
        .max();
    let newest = newest.filter(|backup| backup.keys == shipper.keys);
    let mut shipped = None;
    if let Some(backup) = newest {
        let chain = layout::chain(
            backup.revision,
            &segments(&shipper.bucket, &backup, backup.revision).await?,
        );
        shipped = Some(chain.last().map_or(backup.revision, |segment| segment.to));
    }
    tokio::select! {
        ended = changes::ship(&shipper, shipped) => ended,
        () = shipper.keep_full(newest) => Ok(()),
    }
}

pub(super) async fn backups(bucket: &Bucket) -> anyhow::Result<Vec<Backup>> {
    Ok(bucket
        .list(FULL, "")
        .await?
        .iter()
        .filter_map(|name| Backup::parse(name))
        .collect())
}

/// Lists the segments that fit `backup` and end after `revision`.
pub(super) async fn segments(
    bucket: &Bucket,
    backup: &Backup,
    revision: i64,
) -> anyhow::Result<Vec<Segment>> {
    let names = bucket.list(&backup.changes(), &layout::after(revision)).await?;
    Ok(names.iter().filter_map(|name| Segment::parse(name)).collect())
}

impl Shipper<'_> {
    /// Uploads full backups when they are due, and removes old ones.
    async fn keep_full(&self, mut newest: Option<Backup>) {
        let mut pause = RETRY_DELAY;
        let mut finished = None;
        loop {
            let now = Timestamp::now();
            let last = newest
                .map(|backup| backup.time)
                .filter(|time| *time <= now + RETRY_DELAY);
            let mut result = Ok(());
            if self.needs_full.load(SeqCst) || now >= self.settings.timetable().due(last, now) {
                // A bucket that takes nothing isn't worth a snapshot.
                result = self.bucket.probe().await;
                if result.is_ok() {
                    result = self.save().await.map(|backup| newest = Some(backup));
                    pause = if result.is_ok() {
                        RETRY_DELAY
                    } else {
                        MAX_BACKOFF.min(pause * 2)
                    };
                    self.needs_full.fetch_or(result.is_err(), SeqCst);
                }
            }
            if let Some(backup) = newest.filter(|_| result.is_ok() && newest != finished) {
                result = self.finish(&backup).await.map(|()| finished = newest);
            }
            if let Err(error) = &result {
                progress::failed(self.client, Work::Bucket, &self.server.name, error).await;
            }
            sleep(if result.is_ok() {
                Duration::from_secs(1)
            } else {
                pause
            })
            .await;
        }
    }

    async fn save(&self) -> anyhow::Result<Backup> {
        let pki = &self.server.keys.pki;
        let data = &self.server.data;
        let access = Access::by_kubeconfig(&pki.join("admin.conf"))?;
        super::folder::create(data)?;
        ensure_room(&access, data).await?;
        let contents = Contents::of(pki)?;
        let is_same = fingerprint(&contents, &self.secrets) == self.keys;
        ensure!(
            is_same && cluster_id(&access, pki).await? == self.cluster,
            "the keys or the store have changed"
        );
        let spool = data.join(".trireme-backup");
        let snapshot = files::nameless(&spool)?;
        let sealed = files::nameless(&spool)?;
        let endpoint = current(&access, pki).await?.context("the store has no quorum")?;
        fetch(&access, pki, &endpoint, &snapshot, &spool).await?;
        let time = layout::second_of(Timestamp::now().as_millisecond());
        let passphrase = self.settings.key.clone();
        let random = access.env.random.fork();
        let packing = tokio::task::spawn_blocking(move || {
            let revision = kvstore_backup_cli::snapshot_status(&path_of(&snapshot))?
                .revision
                .0;
            let sealed = contents.pack(&snapshot, sealed, &passphrase, &random)?;
            Contents::verify(&sealed, &passphrase)?;
            anyhow::Ok((revision, digest_of(&sealed)?, sealed))
        });
        let (revision, digest, sealed) = packing.await??;
        // Changes go on from here during the upload, before the store compacts them.
        self.snapshot.store(revision, SeqCst);
        self.needs_full.store(false, SeqCst);
        let backup = Backup {
            cluster: self.cluster,
            revision,
            time,
            keys: self.keys,
        };
        let name = backup.name();
        let mut found = Sha256::new();
        self.bucket.upload(&name, &sealed).await?;
        self.bucket.download(&name, &mut found).await?;
        if found.finalize().to_vec() != digest {
            self.bucket.delete(&name).await?;
            bail!("{}/{name} differed from what was written", self.bucket.url);
        }
        tracing::info!(bucket = self.bucket.url, name, "saved a backup of the cluster");
        Ok(backup)
    }

    /// Records a backup in the cluster, and removes those that it makes superfluous.
    async fn finish(&self, newest: &Backup) -> anyhow::Result<()> {
        let place = format!("{}/{}", self.bucket.url, newest.name());
        remember(self.client, Path::new(&place), newest.time).await?;
        progress::succeeded(self.client, Work::Bucket, newest.time).await?;
        let all = backups(&self.bucket).await?;
        for (old, unneeded) in layout::expired(&all, self.cluster, self.settings.policy.kept()) {
            // The backup goes last, so that an interrupted removal is repeated.
            for segment in segments(&self.bucket, &old, 0).await? {
                if segment.to <= unneeded {
                    self.bucket.delete(&(old.changes() + &segment.name())).await?;
                }
            }
            self.bucket.delete(&old.name()).await?;
        }
        Ok(())
    }
}

fn digest_of(mut file: &File) -> anyhow::Result<Vec<u8>> {
    let mut digest = Sha256::new();
    file.rewind()?;
    std::io::copy(&mut file, &mut digest)?;
    Ok(digest.finalize().to_vec())
}
