//! What a user says about backups, and how it gets into the cluster.

use super::bucket::{Address, Connection, Credentials};
use super::settings::{self, Origin, Settings};
use crate::cli::operations::BucketFlags;
use crate::passphrase::Passphrase;
use anyhow::{Context as _, ensure};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::time::Duration;
use trireme_config::flags::duration;
use trireme_host::files;

const EVERY: Duration = Duration::from_secs(6 * 3600);
const KEEP: usize = 28;

/// The cluster's scheduled backups. It holds no secret, only the paths of files that [`apply`] reads.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct Policy {
    /// Take no scheduled backups.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub off: bool,
    /// The interval between full backups. The default is `6h`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub every: Option<String>,
    /// How many full backups are kept, in the bucket and by each server. The default is 28.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep: Option<usize>,
    /// The absolute path in which each server saves backups. Without `s3`, the default is `backups` in its data directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub folder: Option<PathBuf>,
    /// A bucket that gets full backups and all changes between them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub s3: Option<S3>,
    /// A file with the passphrase. Without it, the cluster keeps its passphrase, or generates one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_file: Option<PathBuf>,
}

/// A place in an S3 bucket.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct S3 {
    /// `s3://BUCKET/PREFIX`. The bucket must exist.
    pub url: String,
    /// The server's URL, such as `https://s3.example.com`. The default is Amazon S3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
    /// The bucket's region. The default is `us-east-1`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// A file like `~/.aws/credentials`. The default is `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY` in the environment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials_file: Option<PathBuf>,
    /// A file with the authorities of the server's certificate. The default is those of the system.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<PathBuf>,
}

impl Policy {
    /// Checks everything that needs no file.
    ///
    /// # Errors
    /// Names the first field that is wrong.
    pub fn check(&self) -> anyhow::Result<()> {
        self.interval()?;
        ensure!(self.keep != Some(0), "`keep` must be at least 1");
        ensure!(
            self.folder.as_ref().is_none_or(|folder| folder.is_absolute()),
            "`folder` must be an absolute path; a bucket belongs in `s3`"
        );
        self.s3.iter().try_for_each(|s3| Address::of(s3).map(drop))
    }

    pub(crate) fn interval(&self) -> anyhow::Result<Duration> {
        let every = self.every.as_deref().map_or(Ok(EVERY), duration);
        Ok(every
            .context("`every` isn't a duration such as 6h")?
            .max(Duration::from_secs(1)))
    }

    pub(crate) fn kept(&self) -> usize {
        self.keep.unwrap_or(KEEP).max(1)
    }

    pub(crate) fn uses_folder(&self) -> bool {
        !self.off && (self.folder.is_some() || self.s3.is_none())
    }

    pub(crate) fn bucket(&self) -> Option<&S3> {
        self.s3.as_ref().filter(|_| !self.off)
    }
}

impl S3 {
    pub(crate) fn of(url: &str, flags: &BucketFlags) -> Self {
        Self {
            url: url.to_owned(),
            endpoint: flags.s3_endpoint.clone(),
            region: flags.s3_region.clone(),
            credentials_file: flags.s3_credentials_file.clone(),
            ca_file: flags.s3_ca_file.clone(),
        }
    }

    /// Reads the files that it names.
    pub(crate) fn connection(&self) -> anyhow::Result<Connection> {
        Ok(Connection {
            credentials: Credentials::read(self.credentials_file.as_deref())?,
            ca_pem: self.ca_file.as_deref().map(files::read).transpose()?,
        })
    }
}

/// Returns the cluster's policy, or `None` if it has none yet.
///
/// # Errors
/// Fails if the policy can't be read.
pub async fn current(client: &kube::Client) -> anyhow::Result<Option<Policy>> {
    Ok(settings::read(client).await?.map(|settings| settings.policy))
}

/// Checks the policy, reads its files, and stores both in the cluster. Returns whether anything has changed.
///
/// # Errors
/// Fails if the policy is wrong, or a file or the cluster can't be read.
pub async fn apply(client: &kube::Client, policy: &Policy) -> anyhow::Result<bool> {
    policy.check()?;
    let key_file = policy.key_file.clone().filter(|_| !policy.off);
    let key = key_file.map(|file| Passphrase { key_file: Some(file) }.read(false));
    let key = key.transpose()?;
    let connection = policy.bucket().map(S3::connection).transpose()?;
    settings::update(client, |present| {
        let is_default = present.is_some_and(|present| present.origin == Origin::Default);
        if is_default && *policy == Policy::default() {
            return None;
        }
        let (policy, now) = (policy.clone(), Timestamp::now());
        Some(Settings::chosen(
            present,
            policy,
            key.clone(),
            connection.clone(),
            now,
        ))
    })
    .await
}

/// Formats an interval in its largest whole unit.
pub(crate) fn interval_text(seconds: u64) -> String {
    match seconds.max(1) {
        seconds if seconds.is_multiple_of(3600) => format!("{}h", seconds / 3600),
        seconds if seconds.is_multiple_of(60) => format!("{}m", seconds / 60),
        seconds => format!("{seconds}s"),
    }
}

#[cfg(test)]
mod tests {
    use super::Policy;

    fn checked(text: &str) -> anyhow::Result<()> {
        yaml::from_slice_strict::<Policy>(text.as_bytes())?.check()
    }

    #[test]
    fn a_wrong_policy_is_refused() {
        checked("{every: 1h, keep: 3, folder: /b, s3: {url: 's3://bucket/a/b'}}").expect("valid");
        for (text, words) in [
            ("{every: often}", "`every`"),
            ("{keep: 0}", "`keep`"),
            ("{folder: 's3://bucket'}", "`folder`"),
            ("{s3: {url: bucket}}", "s3://BUCKET"),
            ("{s3: {url: 's3://bucket/../a'}}", "s3://BUCKET"),
            ("{s3: {url: 's3://bucket', endpoint: 'ftp://host'}}", "endpoint"),
            ("{folders: /b}", "folders"),
        ] {
            let error = format!("{:#}", checked(text).expect_err(text));
            assert!(error.contains(words), "{text}: {error}");
        }
    }
}
