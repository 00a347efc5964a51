//! Scheduled backups in a folder. Each server saves its own, so they go on while any server has a quorum.
//!
//! The newest file determines the time of the last backup, so a restart neither skips nor repeats one.
//! If that file is lost or damaged, the next backup is due at once.
//! Without a quorum, nothing is saved or deleted. A file dated in the future comes from a wrong clock, so it
//! is ignored and kept. A server deletes only its own backups, because servers and clusters may share a
//! folder. It records those that it writes, and knows unrecorded ones by their contents.

use super::server_files::have_same_origin;
use super::{Staleness, Written, ensure_room, write};
use crate::access::Access;
use anyhow::{Context as _, bail};
use jiff::Timestamp;
use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use tokio::time::sleep;
use trireme_backup::archive::Contents;
use trireme_backup::folder::{NAME, create, dated, record};
use trireme_backup::last_backup::{last, remember};
use trireme_backup::progress::{self, Progress, Work};
use trireme_backup::retention;
use trireme_backup::settings::Settings;
use trireme_config::config_file::cluster::backups::Policy;
use trireme_config::flags::Server;
use trireme_host::files;

/// The longest interval between checks whether a backup is due.
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(20);
/// The longest pause after failures. Each attempt may cost the store a snapshot.
const MAX_BACKOFF: Duration = Duration::from_secs(600);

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
pub fn directory(policy: &Policy, server: &Server) -> PathBuf {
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
    if now < settings.schedule().begins(now) {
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
    let folder = directory(policy, server);
    // A chosen folder that has disappeared may be on a disk that isn't mounted.
    if policy.folder.is_none() || !own.iter().any(|path| path.parent() == Some(folder.as_path())) {
        create(&folder)?;
    }
    let mut found = dated(&folder, now)?;
    let newest = found.iter().rfind(|(_, path)| own.contains(path)).cloned();
    if let Some((time, file)) = &newest
        && now < settings.schedule().due(Some(*time), now)
        && examined.is_sound(file, &settings.passphrase).await?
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
    let passphrase = settings.passphrase.clone();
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
    let times: Vec<_> = found.iter().map(|(time, _)| (*time, ())).collect();
    for (_, old) in found.iter().rev().skip(retention::kept(policy, &times)) {
        std::fs::remove_file(old).with_context(|| format!("failed to remove {}", old.display()))?;
    }
    Ok(Some((now, path)))
}

/// Returns those of `files` that the server has saved whose backup has the contents `own`.
fn recognize(mut files: Vec<PathBuf>, passphrase: &[u8], own: &Contents) -> Vec<PathBuf> {
    files.retain(|file| Contents::peek(file, passphrase).is_ok_and(|found| have_same_origin(&found, own)));
    files
}

#[cfg(test)]
mod tests {
    use super::{Contents, recognize};

    #[test]
    fn an_unrecorded_backup_is_ours_only_with_our_key_and_address() {
        let directory = tempfile::tempdir().expect("a directory");
        let contents = |key: &str, address: &str| {
            let mut contents = Contents::begin();
            contents.keys.insert("store-ca.key".to_owned(), key.to_owned());
            contents.server = Some(format!("{{name: m1, address: {address}, pki: /p, data: /d}}"));
            contents
        };
        let files = [("a", "10.0.0.1"), ("a", "10.0.0.2"), ("b", "10.0.0.1")].map(|(key, address)| {
            let path = directory.path().join(format!("{key}-{address}"));
            let out = std::fs::File::create(&path).expect("a file");
            let packed = contents(key, address).pack_bytes(b"snapshot", out, b"phrase");
            packed.expect("a backup");
            path
        });
        assert_eq!(
            recognize(files.to_vec(), b"phrase", &contents("a", "10.0.0.1")),
            files[..1]
        );
    }
}
