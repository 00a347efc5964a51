//! Scheduled backups in a folder. Each server saves its own, so they go on while any server has a quorum.
//!
//! The newest file determines the time of the last backup, so a restart neither skips nor repeats one.
//! If that file is lost or damaged, the next backup is due at once.
//! Without a quorum, nothing is saved or deleted. A file dated in the future comes from a wrong clock, so it
//! is ignored and kept. A server deletes only its own backups, because servers and clusters may share a
//! folder. It records those that it writes, and knows those of earlier releases by their contents.

use super::archive::Contents;
use super::progress::{self, Progress, Work};
use super::settings::Settings;
use super::{Staleness, Written, ensure_room, last, remember, retention, write};
use crate::access::Access;
use anyhow::{Context as _, bail};
use disk::Checkpoint;
use jiff::Timestamp;
use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use tokio::time::sleep;
use trireme_config::config_file::cluster::backups::Policy;
use trireme_config::flags::Server;
use trireme_host::files;

/// The longest interval between checks whether a backup is due.
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(20);
/// The longest pause after failures. Each attempt may cost the store a snapshot.
const MAX_BACKOFF: Duration = Duration::from_secs(600);
const NAME: &str = "trireme-%Y%m%dT%H%M%SZ";

/// What this server knows about files. It avoids opening them again, because deriving a key is slow.
#[derive(Default)]
struct Examined {
    foreign: BTreeSet<PathBuf>,
    damaged: BTreeSet<PathBuf>,
    /// The last backup that was read, with its size and modification time.
    sound: Option<(PathBuf, u64, SystemTime)>,
}

impl Examined {
    fn stamp(file: &Path) -> anyhow::Result<Option<(PathBuf, u64, SystemTime)>> {
        let metadata = file
            .metadata()
            .with_context(|| format!("failed to read {}", file.display()))?;
        Ok(Some((file.to_owned(), metadata.len(), metadata.modified()?)))
    }

    async fn is_sound(&mut self, file: &Path, passphrase: &[u8]) -> anyhow::Result<bool> {
        let stamp = Self::stamp(file)?;
        if stamp != self.sound && !self.damaged.contains(file) {
            let (path, passphrase) = (file.to_owned(), passphrase.to_vec());
            let reading = move || Contents::read(File::open(path)?, &passphrase, &mut std::io::sink());
            match tokio::task::spawn_blocking(reading).await? {
                Ok(_) => self.sound = stamp,
                Err(error) => {
                    let error = format!("{error:#}");
                    tracing::warn!(file = %file.display(), error, "failed to read the newest backup");
                    self.damaged.insert(file.to_owned());
                }
            }
        }
        Ok(!self.damaged.contains(file))
    }

    /// Returns this server's last backup, if that is gone or damaged.
    async fn lost(&self, client: &kube::Client, server: &Server) -> Option<PathBuf> {
        let file = match &self.sound {
            Some((file, ..)) => file.clone(),
            None => last(client).await.ok()??.file.into(),
        };
        (is_named_after(&file, server) && (self.damaged.contains(&file) || !file.exists())).then_some(file)
    }
}

/// Returns the folder in which `server` saves its backups.
pub fn of(policy: &Policy, server: &Server) -> PathBuf {
    policy
        .folder
        .clone()
        .unwrap_or_else(|| server.data.join("backups"))
}

/// Whether the name of `file` may be that of a scheduled backup of `server`.
pub fn is_named_after(file: &Path, server: &Server) -> bool {
    let name = file.to_string_lossy();
    name.ends_with("Z.backup") || name.ends_with(&format!("Z-{}.backup", server.name))
}

/// Creates a folder for backups. An existing one keeps its mode, because it may have other uses.
pub fn create(folder: &Path) -> anyhow::Result<()> {
    if folder.is_dir() {
        return Ok(());
    }
    files::private_directory(folder)
}

/// Saves backups according to `settings`, until dropped.
pub async fn follow(client: &kube::Client, server: &Server, settings: &Settings) {
    let usual = MAX_POLL_INTERVAL.min(settings.policy.interval().unwrap_or(MAX_POLL_INTERVAL));
    let mut examined = Examined::default();
    let mut recorded = None;
    let mut pause = usual;
    loop {
        match save_if_due(server, settings, &mut examined).await {
            Ok(newest) => {
                pause = usual;
                // The record is removed if the backup that it names is lost.
                if let Some((time, file)) = newest
                    && (Some(time) != recorded || matches!(last(client).await, Ok(None)))
                {
                    match report(client, time, &file).await {
                        Ok(()) => recorded = Some(time),
                        Err(error) => {
                            tracing::warn!(error = format!("{error:#}"), "failed to record a backup")
                        }
                    }
                }
            }
            Err(error) => {
                if let Some(file) = examined.lost(client, server).await {
                    progress::withdraw(client, &[Work::Folder], &file).await;
                    recorded = None;
                }
                progress::failed(client, Work::Folder, &server.name, &error).await;
                pause = MAX_BACKOFF.min(pause * 2);
            }
        }
        sleep(pause).await;
    }
}

/// Records a backup in the cluster, unless it knows a newer one.
async fn report(client: &kube::Client, time: Timestamp, file: &Path) -> anyhow::Result<()> {
    let known = last(client)
        .await?
        .and_then(|record| record.time.parse::<Timestamp>().ok());
    if known.is_none_or(|known| known < time || known > Timestamp::now()) {
        remember(client, file, time).await?;
    }
    if Progress::read(client).await?.last(Work::Folder, Timestamp::now()) < Some(time) {
        progress::succeeded(client, Work::Folder, time).await?;
    }
    Ok(())
}

/// Saves a backup if one is due, and returns the newest.
async fn save_if_due(
    server: &Server,
    settings: &Settings,
    examined: &mut Examined,
) -> anyhow::Result<Option<(Timestamp, PathBuf)>> {
    let keys = &server.keys.pki;
    let policy = &settings.policy;
    let now = Timestamp::from_second(Timestamp::now().as_second())?;
    if now < settings.timetable().begins(now) {
        return Ok(None);
    }
    let record = record(keys);
    // Backups go on without the record, which is then rebuilt.
    let mut own = record
        .load()
        .unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to read the list of scheduled backups");
            None
        })
        .unwrap_or_default();
    let folder = of(policy, server);
    // A chosen folder that has disappeared may be on a disk that isn't mounted.
    if policy.folder.is_none() || !own.iter().any(|path| path.parent() == Some(folder.as_path())) {
        create(&folder)?;
    }
    let mut found = dated(&folder, now)?;
    let newest = found.iter().rfind(|(_, path)| own.contains(path)).cloned();
    if let Some((time, file)) = &newest
        && now < settings.timetable().due(Some(*time), now)
        && examined.is_sound(file, &settings.key).await?
    {
        return Ok(newest);
    }
    let earlier: Vec<PathBuf> = found.iter().map(|(_, path)| path.clone()).collect();
    let access = Access::by_kubeconfig(&keys.join("admin.conf"))?;
    if policy.folder.is_none() {
        ensure_room(&access, &folder).await?;
    }
    let path = folder.join(format!("{}-{}.backup", now.strftime(NAME), server.name));
    if path.symlink_metadata().is_ok() {
        bail!("{} exists already", path.display());
    }
    for unfinished in own.iter().filter(|path| path.parent() == Some(folder.as_path())) {
        files::remove(&files::with_suffix(unfinished, "new.part"))?;
    }
    // Record it first. Otherwise a record that can't be written would fill the folder with backups.
    own.retain(|path| !matches!(path.try_exists(), Ok(false)));
    own.push(path.clone());
    record.save(&own)?;
    let passphrase = settings.key.clone();
    let Written { bytes, contents } = write(&access, &path, &passphrase, Staleness::Refused).await?;
    tracing::info!(file = %path.display(), bytes, "saved a backup of the cluster");
    examined.sound = Examined::stamp(&path)?;
    let mut unknown = earlier.clone();
    unknown.retain(|path| {
        !own.contains(path) && !examined.foreign.contains(path) && is_named_after(path, server)
    });
    let recognized = tokio::task::spawn_blocking(move || recognize(unknown, &passphrase, &contents)).await?;
    if !recognized.is_empty() {
        own.extend(recognized);
        record.save(&own)?;
    }
    examined.foreign = earlier
        .iter()
        .filter(|path| !own.contains(path))
        .cloned()
        .collect();
    // A damaged backup must not displace a good one.
    found.retain(|(_, path)| own.contains(path) && !examined.damaged.contains(path));
    found.push((now, path.clone()));
    let times = Vec::from_iter(found.iter().map(|(time, _)| (*time, ())));
    for (_, old) in found.iter().rev().skip(retention::kept(policy, &times)) {
        std::fs::remove_file(old).with_context(|| format!("failed to remove {}", old.display()))?;
    }
    Ok(Some((now, path)))
}

/// Returns those of `files` that the server has saved whose backup has the contents `own`.
fn recognize(mut files: Vec<PathBuf>, passphrase: &[u8], own: &Contents) -> Vec<PathBuf> {
    files.retain(|file| Contents::peek(file, passphrase).is_ok_and(|found| found.has_origin_of(own)));
    files
}

pub(super) fn record(keys: &Path) -> Checkpoint<Vec<PathBuf>> {
    Checkpoint::new(
        keys.join("scheduled-backups.json"),
        "the server rebuilds it at the next backup",
    )
}

/// Lists the files in `directory` that are named like a scheduled backup from up to `now`, oldest first.
fn dated(directory: &Path, now: Timestamp) -> anyhow::Result<Vec<(Timestamp, PathBuf)>> {
    let mut found = Vec::new();
    for entry in
        std::fs::read_dir(directory).with_context(|| format!("failed to read {}", directory.display()))?
    {
        let entry = entry?;
        if let Ok(time) = time_of(&entry.file_name().to_string_lossy())
            && time <= now
            && entry.file_type()?.is_file()
        {
            found.push((time, entry.path()));
        }
    }
    found.sort();
    Ok(found)
}

pub fn time_of(name: &str) -> anyhow::Result<Timestamp> {
    // Earlier releases didn't add the server's name.
    let stem = name.strip_suffix(".backup").context("not a backup")?;
    let time = stem
        .split_once("Z-")
        .map_or(stem.to_owned(), |(time, _)| format!("{time}Z"));
    let time = jiff::civil::DateTime::strptime(NAME, time)?;
    Ok(time.to_zoned(jiff::tz::TimeZone::UTC)?.timestamp())
}

#[cfg(test)]
mod tests {
    use super::{Contents, NAME, dated, recognize, time_of};
    use jiff::Timestamp;

    #[test]
    fn an_unrecorded_backup_is_ours_only_with_our_key_and_address() {
        let directory = tempfile::tempdir().expect("a directory");
        let contents = |key: &str, address: &str| {
            let mut contents = Contents::of(directory.path()).expect("no files");
            contents.keys.insert("store-ca.key".to_owned(), key.to_owned());
            contents.server = Some(format!("{{name: m1, address: {address}, pki: /p, data: /d}}"));
            contents
        };
        let files = [("a", "10.0.0.1"), ("a", "10.0.0.2"), ("b", "10.0.0.1")].map(|(key, address)| {
            let path = directory.path().join(format!("{key}-{address}"));
            let out = std::fs::File::create(&path).expect("a file");
            let snapshot = tempfile::tempfile().expect("a file");
            let packed = contents(key, address).pack(&snapshot, out, b"phrase", &support::Random::from_os());
            packed.expect("a backup");
            path
        });
        assert_eq!(
            recognize(files.to_vec(), b"phrase", &contents("a", "10.0.0.1")),
            files[..1]
        );
    }

    #[test]
    fn only_backups_of_the_past_are_counted() {
        let time = Timestamp::from_second(1_800_000_000).expect("a time");
        let name = format!("{}-m1.backup", time.strftime(NAME));
        assert_eq!(time_of("trireme-20270115T080000Z.backup").expect("a name"), time);
        assert_eq!(time_of(&name).expect("a name"), time);
        let directory = tempfile::tempdir().expect("a directory");
        for other in [
            "mine.backup",
            "trireme-20990101T000000Z.backup",
            &format!("{name}.new.part"),
            &name,
        ] {
            std::fs::write(directory.path().join(other), "").expect("a file");
        }
        let found = dated(directory.path(), time).expect("read");
        assert_eq!(found, [(time, directory.path().join(&name))]);
    }
}
