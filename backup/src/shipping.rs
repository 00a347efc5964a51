//! Backups in a bucket. One server at a time uploads full backups, while `changes` ships what
//! happens between them.
//!
//! It has a thread of its own, and reads the store like any client. So no request waits for the bucket.

mod audit;
mod changes;
mod election;
mod repairs;

use crate::archive::Contents;
use crate::bucket::Bucket;
use crate::catalog::{backups, segments};
use crate::claim::{Claimant, Denied};
use crate::last_backup::remember;
use crate::layout::{self, Backup};
use crate::progress::{self, Work};
use crate::retention;
use crate::settings::Settings;
use anyhow::{Context as _, bail, ensure};
use audit::{Audit, Broken};
use digest_io::IoWrapper;
use jiff::Timestamp;
use kvstore_backup_cli::SnapshotStream;
use repairs::Repairs;
use sha2::{Digest as _, Sha256};
use std::fs::File;
use std::io::Seek as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::SeqCst};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};
use tonic::transport::Channel;
use trireme_formats::identity::Identity;
use trireme_host::files;

const RETRY_DELAY: Duration = Duration::from_secs(5);
/// The longest pause after failed uploads. Each attempt costs the store a snapshot.
const MAX_BACKOFF: Duration = Duration::from_secs(600);
/// The pause between two checks of the bucket grows from this, as the chain gets longer to list.
const MIN_CHECK_INTERVAL: Duration = Duration::from_secs(5);
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(120);
/// How often a cluster looks whether another one still has the prefix.
const CLAIM_INTERVAL: Duration = Duration::from_secs(30);
/// How long a server waits after [`run`] has failed. Another one gets its chance, because it may reach the bucket.
pub const HANDOVER_DELAY: Duration = election::DURATION.saturating_add(RETRY_DELAY);

/// The server that ships, and its store.
#[async_trait::async_trait]
pub trait Source: Sync {
    fn name(&self) -> &str;
    /// Returns the settings that it shares with the other servers, in any stable encoding.
    fn settings(&self) -> anyhow::Result<Vec<u8>>;
    /// Reads its present keys and files.
    fn contents(&self) -> anyhow::Result<Contents>;
    /// Connects to a member of the store. Each further `attempt` chooses the next one.
    fn member(&self, attempt: usize) -> anyhow::Result<Channel>;
    async fn claimant(&self, passphrase: Vec<u8>) -> anyhow::Result<Claimant>;
    async fn store_id(&self) -> anyhow::Result<u64>;
    /// Returns a free name for temporary files, on a disk with room for a backup.
    async fn spool(&self) -> anyhow::Result<PathBuf>;
    /// Asks for a snapshot with all acknowledged writes.
    async fn snapshot(&self) -> anyhow::Result<SnapshotStream>;
}

/// What full backups and changes share while it is this server's turn.
struct Shipper<'a> {
    client: &'a kube::Client,
    source: &'a dyn Source,
    settings: &'a Settings,
    bucket: Bucket,
    identity: Identity,
    /// The id of the store.
    cluster: u64,
    /// The passphrase, and the settings with which this server runs.
    secrets: Vec<u8>,
    keys: u64,
    /// The revision of the newest snapshot, or 0.
    snapshot: AtomicI64,
    /// Whether the changes have a gap, or nothing to continue.
    needs_full: AtomicBool,
    /// The last revision that this server has uploaded, or 0.
    shipped: AtomicI64,
    /// Whether uploaded changes continue a full backup in the bucket.
    is_restorable: AtomicBool,
    audit: Audit,
}

/// Ships whenever it is this server's turn, until that fails.
pub async fn run(client: &kube::Client, source: &dyn Source, settings: &Settings) -> anyhow::Result<()> {
    loop {
        election::hold(client, source.name(), Box::pin(ship(client, source, settings))).await?;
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

async fn ship(client: &kube::Client, source: &dyn Source, settings: &Settings) -> anyhow::Result<()> {
    let Some((s3, connection)) = settings.bucket() else {
        bail!("the bucket has no credentials");
    };
    let secrets = [settings.passphrase.clone(), source.settings()?].concat();
    let mut claimant = source.claimant(settings.passphrase.clone()).await?;
    let shipper = Shipper {
        client,
        source,
        settings,
        bucket: Bucket::open(s3, connection).await?,
        identity: claimant.identity.clone(),
        cluster: claimant.store,
        keys: fingerprint(&source.contents()?, &secrets),
        secrets,
        snapshot: AtomicI64::new(0),
        needs_full: AtomicBool::new(false),
        shipped: AtomicI64::new(0),
        is_restorable: AtomicBool::new(false),
        audit: Audit::new(&settings.passphrase),
    };
    // An empty prefix has no backups, even if it can't be claimed.
    if backups(&shipper.bucket).await?.is_empty() {
        shipper.withdraw().await;
    }
    while let Err(error) = claimant.claim(&shipper.bucket).await {
        if !error.is::<Denied>() {
            return Err(error);
        }
        shipper.report(&error).await;
        sleep(CLAIM_INTERVAL).await;
    }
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
        shipper.is_restorable.store(true, SeqCst);
        shipped = Some(chain.last().map_or(backup.revision, |segment| segment.to));
    }
    tokio::select! {
        ended = changes::ship(&shipper, shipped) => ended,
        () = shipper.keep_full(newest, claimant) => Ok(()),
    }
}

impl Shipper<'_> {
    /// Uploads full backups when they are due or the chain is broken, and removes old ones.
    /// Returns if another cluster has taken the prefix.
    async fn keep_full(&self, mut newest: Option<Backup>, mut claimant: Claimant) {
        let mut pause = RETRY_DELAY;
        let mut next_check = Instant::now();
        let mut finished = None;
        let mut repairs = Repairs::default();
        let mut shipped = 0;
        loop {
            let now = Timestamp::now();
            let last = newest
                .map(|backup| backup.time)
                .filter(|time| *time <= now + RETRY_DELAY);
            let is_due = self.needs_full.load(SeqCst) || now >= self.settings.schedule().due(last, now);
            if !is_due && Instant::now() < next_check {
                sleep(Duration::from_secs(1)).await;
                continue;
            }
            let round = async {
                // Neither a prefix that can't be written nor a failed upload may hide a loss.
                let claimed = claimant.claim(&self.bucket).await;
                let saved = match claimed {
                    Err(error) if error.is::<Denied>() => return Err(error),
                    Ok(()) if is_due => self.replace(&mut newest, &mut pause).await,
                    claimed => claimed,
                };
                let Some(backup) = newest else {
                    return saved;
                };
                // Listings may lag, so only what was written before the last round must be in them.
                let listed = std::mem::replace(&mut shipped, self.shipped.load(SeqCst));
                if !is_due || saved.is_err() {
                    self.audit.check(&self.bucket, &backup, listed).await?;
                }
                saved?;
                pause = RETRY_DELAY;
                self.is_restorable.store(true, SeqCst);
                if finished != newest {
                    self.finish(&backup).await?;
                }
                Ok(())
            };
            let Err(error) = round.await else {
                finished = newest;
                let age = newest.map(|backup| now.duration_since(backup.time).unsigned_abs());
                let interval = (age.unwrap_or_default() / 10).clamp(MIN_CHECK_INTERVAL, MAX_CHECK_INTERVAL);
                next_check = Instant::now() + interval;
                continue;
            };
            self.report(&error).await;
            if error.is::<Denied>() {
                return;
            }
            if error.is::<Broken>() {
                (newest, pause) = (None, repairs.add(Instant::now()));
            }
            (finished, next_check) = (None, Instant::now());
            sleep(pause).await;
        }
    }

    /// Saves another `newest` backup. The `pause` after failures grows with each snapshot, until one is good.
    async fn replace(&self, newest: &mut Option<Backup>, pause: &mut Duration) -> anyhow::Result<()> {
        // A bucket that takes nothing isn't worth a snapshot.
        self.bucket.probe().await?;
        *pause = MAX_BACKOFF.min(*pause * 2);
        let saved = self.save().await;
        self.needs_full.fetch_or(saved.is_err(), SeqCst);
        *newest = Some(saved?);
        Ok(())
    }

    async fn report(&self, error: &anyhow::Error) {
        if error.is::<Broken>() || error.is::<Denied>() {
            self.withdraw().await;
        }
        progress::failed(self.client, Work::Bucket, self.source.name(), error).await;
    }

    /// Keeps `status` and the metrics from showing backups that can't be restored.
    async fn withdraw(&self) {
        self.is_restorable.store(false, SeqCst);
        progress::withdraw(
            self.client,
            &[Work::Bucket, Work::Changes],
            Path::new(&self.bucket.url),
        )
        .await;
    }

    async fn save(&self) -> anyhow::Result<Backup> {
        let spool = self.source.spool().await?;
        let mut contents = self.source.contents()?;
        contents.about.identity = Some(self.identity.clone());
        let is_same = fingerprint(&contents, &self.secrets) == self.keys;
        ensure!(
            is_same && self.source.store_id().await? == self.cluster,
            "the keys or the store have changed"
        );
        let sealed = files::nameless(&spool)?;
        let snapshot = self.source.snapshot().await?;
        let time = layout::ceil_to_second(Timestamp::now().as_millisecond());
        let revision = snapshot
            .revision()
            .context(
                "the store's member doesn't tell the revision of its snapshot; one of 0.4.0 needs an upgrade",
            )?
            .0;
        let passphrase = self.settings.passphrase.clone();
        // Compressing and encrypting must not delay the changes, which this task ships too.
        let packing = tokio::task::spawn_blocking(move || {
            let sealed = Handle::current().block_on(contents.pack(snapshot, sealed, &spool, &passphrase))?;
            Contents::verify(&sealed, &passphrase)?;
            anyhow::Ok((sha256(&sealed)?, sealed))
        });
        let (digest, sealed) = packing.await??;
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
        self.bucket.upload(&name, &sealed).await?;
        let version = self.bucket.download(&name, &sealed).await?;
        if tokio::task::spawn_blocking(move || sha256(&sealed)).await?? != digest {
            self.bucket.delete(&name).await?;
            bail!("{}/{name} differed from what was written", self.bucket.url);
        }
        tracing::info!(bucket = self.bucket.url, name, "saved a backup of the cluster");
        self.audit.reset();
        self.audit.trust(name, version);
        Ok(backup)
    }

    /// Records a backup in the cluster, and removes those that it makes superfluous.
    async fn finish(&self, newest: &Backup) -> anyhow::Result<()> {
        let place = format!("{}/{}", self.bucket.url, newest.name());
        remember(self.client, Path::new(&place), newest.time).await?;
        progress::succeeded(self.client, Work::Bucket, newest.time).await?;
        let all = backups(&self.bucket).await?;
        let own = all.iter().filter(|backup| backup.cluster == self.cluster);
        let own: Vec<_> = own.map(|backup| (backup.time, backup.keys)).collect();
        let keep = retention::kept(&self.settings.policy, &own);
        for (old, unneeded) in layout::expired(&all, self.cluster, keep) {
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

fn sha256(mut file: &File) -> anyhow::Result<Vec<u8>> {
    let mut digest = IoWrapper(Sha256::new());
    file.rewind()?;
    std::io::copy(&mut file, &mut digest)?;
    Ok(digest.0.finalize().to_vec())
}
