//! Scheduled backups: a server saves the cluster at the interval set in `backup.yaml` in its PKI directory.
//!
//! The newest file determines the time of the last backup, so a restart neither skips nor repeats one. Without a
//! quorum, nothing is saved or deleted. A file dated in the future comes from a wrong clock, so it is ignored and kept.
//! A server deletes only the backups that it has recorded as its own, because clusters may share a folder.

use super::super::access::Access;
use super::{Staleness, remember, write};
use crate::cli::operations::Schedule;
use crate::passphrase::Passphrase;
use anyhow::{Context as _, bail};
use disk::Checkpoint;
use jiff::Timestamp;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::sleep;
use trireme_host::files;

/// Interval between checks whether a backup is due.
const LOOK: Duration = Duration::from_secs(20);
pub const FILE: &str = "backup.yaml";
const NAME: &str = "trireme-%Y%m%dT%H%M%SZ.backup";

const INTERVAL: &str = "trireme_backup_interval_seconds";
const LAST: &str = "trireme_backup_last_success_timestamp_seconds";

/// Caches the result of the last check, so that a metrics scrape doesn't read the backup directory, whose disk may
/// hang.
static FOUND: Mutex<Option<Found>> = Mutex::new(None);

#[derive(Debug, Clone, Copy)]
struct Found {
    every_seconds: u64,
    last: Option<Timestamp>,
}

/// The content of `backup.yaml`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Plan {
    every_seconds: u64,
    #[serde(rename = "folder")]
    pub directory: PathBuf,
    keep: usize,
    /// File whose content is the passphrase.
    pub key_file: PathBuf,
}

impl Plan {
    /// Reads the schedule from the PKI directory `keys`, if there is one.
    ///
    /// # Errors
    /// Fails if the file is corrupt.
    pub fn read(keys: &Path) -> anyhow::Result<Option<Self>> {
        let file = keys.join(FILE);
        if !file.exists() {
            return Ok(None);
        }
        let plan = yaml::from_slice_strict(files::read(&file)?.as_bytes());
        plan.map(Some).with_context(|| {
            format!(
                "{} is damaged; run `trireme backup schedule` again",
                file.display()
            )
        })
    }

    /// Saves this schedule in the PKI directory `keys`, and creates the backup directory if necessary.
    pub fn install(&self, keys: &Path) -> anyhow::Result<()> {
        // Keep the mode of an existing directory, which may have other uses. Each backup file is private anyway.
        if !self.directory.is_dir() {
            files::private_directory(&self.directory)?;
        }
        files::write(&keys.join(FILE), yaml::to_string(self)?.as_bytes(), files::PUBLIC)
    }

    /// Reads the passphrase from the key file in the same way as a restore does.
    fn passphrase(&self) -> anyhow::Result<Vec<u8>> {
        let key_file = Some(self.key_file.clone());
        Passphrase { key_file }.read(false)
    }
}

/// Sets or removes the backup schedule of this machine's server.
///
/// # Errors
/// Fails if this machine isn't a server, or a file can't be read or written.
pub fn set(options: &Schedule) -> anyhow::Result<()> {
    if options.off {
        files::remove(&options.pki.join(FILE))?;
        println!("this server doesn't back up the cluster regularly");
        return Ok(());
    }
    if !options.pki.join("server.yaml").exists() {
        bail!("this machine isn't a server: run the command on a server");
    }
    let (Some(directory), Some(key_file)) = (&options.directory, &options.key_file) else {
        bail!("--folder and --key-file are required");
    };
    let absolute = |path: &PathBuf| std::path::absolute(path);
    let plan = Plan {
        every_seconds: options.every.as_secs(),
        directory: absolute(directory)?,
        keep: options.keep,
        key_file: absolute(key_file)?,
    };
    plan.passphrase()?;
    plan.install(&options.pki)?;
    let every = match plan.every_seconds {
        seconds @ ..120 => format!("{seconds} seconds"),
        seconds => format!("{} minutes", seconds / 60),
    };
    println!(
        "this server backs up the cluster to {} every {every} and keeps the last {}",
        plan.directory.display(),
        plan.keep
    );
    Ok(())
}

/// Saves backups according to the schedule, until dropped.
pub async fn follow(keys: &Path) {
    loop {
        if let Err(error) = look(keys).await {
            tracing::warn!(
                error = format!("{error:#}"),
                "failed to save the scheduled backup; trying again"
            );
        }
        sleep(LOOK).await;
    }
}

/// Returns the backup interval and the time of the last success, in the Prometheus text format.
pub fn metrics() -> String {
    let found = *FOUND.lock();
    let gauge = |name: &str, help: &str, value: Option<String>| {
        let sample = value.map(|value| format!("{name} {value}\n")).unwrap_or_default();
        format!("# HELP {name} {help}\n# TYPE {name} gauge\n{sample}")
    };
    let interval = found.map(|found| found.every_seconds.to_string());
    let last = found.map(|found| found.last.map_or(0, Timestamp::as_second).to_string());
    gauge(INTERVAL, "Interval between scheduled backups.", interval)
        + &gauge(
            LAST,
            "Time of the newest scheduled backup, in seconds since 1970; 0 if none is found.",
            last,
        )
}

fn publish(plan: Option<&Plan>, last: Option<Timestamp>) {
    *FOUND.lock() = plan.map(|plan| Found {
        every_seconds: plan.every_seconds,
        last,
    });
}

async fn look(keys: &Path) -> anyhow::Result<()> {
    let Some(plan) = Plan::read(keys)? else {
        publish(None, None);
        return Ok(());
    };
    let now = Timestamp::now();
    let record = record(keys);
    // Backups go on without the record. The earlier ones are then kept.
    let mut own = record
        .load()
        .unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to read the list of scheduled backups");
            None
        })
        .unwrap_or_default();
    let saved = saved(&plan.directory, &own, now);
    let newest = saved.as_ref().ok().and_then(|saved| saved.last());
    publish(Some(&plan), newest.map(|(time, _)| *time));
    let mut saved = saved?;
    let every = i64::try_from(plan.every_seconds).unwrap_or(i64::MAX);
    if let Some((last, _)) = saved.last()
        && now.as_second() - last.as_second() < every
    {
        return Ok(());
    }
    let access = Access::by_kubeconfig(&keys.join("admin.conf"))?;
    let passphrase = plan.passphrase()?;
    let path = plan.directory.join(now.strftime(NAME).to_string());
    if path.symlink_metadata().is_ok() {
        bail!("{} exists already", path.display());
    }
    // Record it first. Otherwise a record that can't be written would fill the folder with backups.
    own.retain(|path| !matches!(path.try_exists(), Ok(false)));
    own.push(path.clone());
    record.save(&own)?;
    let bytes = write(&access, &path, &passphrase, Staleness::Refused)
        .await?
        .bytes;
    publish(Some(&plan), Some(now));
    tracing::info!(file = %path.display(), bytes, "saved a backup of the cluster");
    saved.push((now, path.clone()));
    for (_, old) in saved.iter().rev().skip(plan.keep.max(1)) {
        std::fs::remove_file(old).with_context(|| format!("failed to remove {}", old.display()))?;
    }
    remember(&access.client, &path).await
}

fn record(keys: &Path) -> Checkpoint<Vec<PathBuf>> {
    Checkpoint::new(
        keys.join("scheduled-backups.json"),
        "delete the earlier backups yourself when they aren't needed",
    )
}

/// Lists those of the `own` backups that are in `directory` and dated up to `now`, oldest first.
fn saved(directory: &Path, own: &[PathBuf], now: Timestamp) -> anyhow::Result<Vec<(Timestamp, PathBuf)>> {
    let mut found = Vec::new();
    for entry in
        std::fs::read_dir(directory).with_context(|| format!("failed to read {}", directory.display()))?
    {
        let entry = entry?;
        if let Ok(time) = time_of(&entry.file_name().to_string_lossy())
            && time <= now
            && own.contains(&entry.path())
        {
            found.push((time, entry.path()));
        }
    }
    found.sort();
    Ok(found)
}

fn time_of(name: &str) -> anyhow::Result<Timestamp> {
    let time = jiff::civil::DateTime::strptime(NAME, name)?;
    Ok(time.to_zoned(jiff::tz::TimeZone::UTC)?.timestamp())
}

#[cfg(test)]
mod tests {
    use super::{NAME, saved, time_of};
    use jiff::Timestamp;

    #[test]
    fn only_its_own_backups_of_the_past_are_counted() {
        let time = Timestamp::from_second(1_800_000_000).expect("a time");
        let name = time.strftime(NAME).to_string();
        assert_eq!(time_of(&name).expect("a name"), time);
        let directory = tempfile::tempdir().expect("a directory");
        for other in [
            "mine.backup",
            "trireme-20200101T000000Z.backup",
            "trireme-20990101T000000Z.backup",
            &format!("{name}.new.part"),
            &name,
        ] {
            std::fs::write(directory.path().join(other), "").expect("a file");
        }
        let own = [&name, "trireme-20990101T000000Z.backup"].map(|name| directory.path().join(name));
        let found = saved(directory.path(), &own, time).expect("read");
        assert_eq!(found, [(time, directory.path().join(&name))]);
    }
}
