//! `trireme backup list` and `trireme backup verify`.

use super::server_files::seen_from_here;
use super::stored::Stored;
use super::{folder, store_id};
use crate::access::Access;
use crate::cli::operations::{Backups, ListBackups, Verify};
use crate::cli::{Output, Target};
use anyhow::{Context as _, ensure};
use std::fs::File;
use std::io::Read as _;
use std::path::Path;
use trireme_backup::archive::Contents;
use trireme_backup::bucket::{Bucket, Connection};
use trireme_backup::locations::Locations;
use trireme_backup::passphrase::Passphrase;
use trireme_backup::replay::{self, Wanted};
use trireme_backup::scratch;
use trireme_backup::sealed::MAGIC;
use trireme_backup::verify::rehearse;
use trireme_config::identity::ClusterId;
use trireme_host::output::{explain, printable};

pub type Open = fn(&Target) -> anyhow::Result<Access>;

/// Lists the backups. It never asks for a passphrase.
pub async fn list(options: &ListBackups, open: Open) -> anyhow::Result<()> {
    let (locations, _) = find(&options.backups, open).await?;
    trireme_backup::list::print(&locations, options.output == Output::Text).await
}

/// Verifies the newest backup in each place. It changes neither them nor the cluster.
///
/// # Errors
/// Fails if a place has no backup, or one that wouldn't restore.
pub async fn verify(options: &Verify, open: Open) -> anyhow::Result<()> {
    let (locations, cluster) = find(&options.backups, open).await?;
    let mut wanted = Wanted {
        at: options.at,
        cluster: options.cluster_id,
    };
    let is_latest = wanted.at.is_none() && wanted.cluster.is_none();
    ensure!(
        is_latest || locations.bucket.is_some(),
        "--at and --cluster-id need a bucket"
    );
    // Nobody should type a passphrase for a backup that isn't there.
    if let (Some(path), None) = (&locations.path, &locations.passphrase) {
        ensure!(
            !locations.files()?.is_empty(),
            "{} has no backup to verify",
            path.display()
        );
        // A pipe can be read only once.
        if path.is_file() {
            let (name, mut start) = (path.display(), Vec::new());
            let read = |file: File| file.take(MAGIC.len() as u64).read_to_end(&mut start);
            let read = File::open(path).and_then(read);
            read.with_context(|| format!("failed to read {name}"))?;
            ensure!(start == MAGIC, "{name} isn't a backup");
        }
    }
    let passphrase = locations
        .passphrase
        .clone()
        .map_or_else(|| Passphrase { key_file: None }.read(false), Ok)?;
    let mut own = None;
    if let (Some(access), None) = (&cluster, wanted.cluster) {
        let id = Stored::open(access)?.identity().await?.id;
        own = Some(id);
        // A backup from before the last recovery doesn't show that the schedule works.
        wanted.cluster = Some(if is_latest { store_id(access).await? } else { id.0 });
    }
    let mut results = Vec::new();
    if let Some(path) = locations.path.as_ref().filter(|_| is_latest) {
        results.push(verify_file(&locations, cluster.as_ref(), path, &passphrase, own));
    }
    if let Some((s3, connection)) = &locations.bucket {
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
    let errors: Vec<_> = results
        .iter()
        .filter_map(|result| result.as_ref().err())
        .map(explain)
        .collect();
    ensure!(errors.is_empty(), errors.join("\n"));
    Ok(())
}

fn verify_file(
    locations: &Locations,
    cluster: Option<&Access>,
    path: &Path,
    passphrase: &[u8],
    own: Option<ClusterId>,
) -> anyhow::Result<()> {
    let mut files = locations.files()?;
    if let Some(access) = cluster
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

/// Only without a place in `options` does it ask a cluster, which it then returns too.
async fn find(options: &Backups, open: Open) -> anyhow::Result<(Locations, Option<Access>)> {
    let url = options
        .place
        .as_deref()
        .and_then(Path::to_str)
        .filter(|text| text.starts_with("s3://"));
    ensure!(
        url.is_some() || !options.bucket.is_given(),
        "the flags that begin with --s3- need s3://BUCKET/PREFIX"
    );
    let mut cluster = None;
    let mut locations = Locations::default();
    if let Some(url) = url {
        let s3 = options.bucket.at(url)?;
        locations.bucket = Some((s3.clone(), Connection::read(&s3)?));
    } else if options.place.is_some() {
        locations.path.clone_from(&options.place);
    } else {
        let context = "failed to find the cluster's backups, so name a file, a folder or a bucket";
        let access = cluster.insert(open(&options.target).context(context)?);
        locations = scheduled(access).await.context(context)?;
    }
    if options.key_file.is_some() {
        let key_file = options.key_file.clone();
        locations.passphrase = Some(Passphrase { key_file }.read(false)?);
    }
    Ok((locations, cluster))
}

async fn scheduled(access: &Access) -> anyhow::Result<Locations> {
    let settings = Stored::open(access)?.read().await?;
    let settings = settings
        .filter(|settings| !settings.policy.disabled)
        .context("it has no schedule")?;
    let policy = &settings.policy;
    let server = access
        .own_server()?
        .zip(access.keys.as_deref())
        .filter(|_| policy.uses_folder());
    Ok(Locations {
        path: server.map(|(server, keys)| {
            seen_from_here(&folder::directory(policy, &server), keys, &server.keys.pki)
        }),
        bucket: policy.bucket().cloned().zip(settings.connection),
        passphrase: Some(settings.passphrase),
        is_scheduled: true,
    })
}
