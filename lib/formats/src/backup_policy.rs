//! When and where a cluster saves backups, as the cluster file and the store have it.

use anyhow::{Context as _, ensure};
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use std::path::PathBuf;
use std::time::Duration;
use trireme_host::durations::duration;

const DEFAULT_INTERVAL: Duration = Duration::from_hours(6);
pub const KEEP: usize = 28;

/// The cluster's scheduled backups. It holds no secret, only the paths of files.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct Policy {
    /// Take no scheduled backups. It isn't called `off`, which YAML 1.1 reads as `false`.
    #[serde(skip_serializing_if = "std::ops::Not::not", deserialize_with = "maybe_quoted")]
    pub disabled: bool,
    /// The interval between full backups. The default is `6h`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub every: Option<String>,
    /// How many full backups are kept, in the bucket and by each server. The default is 28.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "maybe_quoted")]
    pub keep: Option<usize>,
    /// The absolute path in which each server saves backups.
    /// Without `s3`, the default is `backups` in its data directory.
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
    /// A file like `~/.aws/credentials`. The default is `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY` in
    /// the environment, or a role.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials_file: Option<PathBuf>,
    /// A file with the authorities of the server's certificate. The default is those of the system.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<PathBuf>,
}

impl Policy {
    /// Checks everything but the files and the bucket.
    ///
    /// # Errors
    /// Names the first field that is wrong.
    pub fn check(&self) -> anyhow::Result<()> {
        self.interval()?;
        ensure!(self.keep != Some(0), "`keep` must be at least 1");
        let s3 = self.s3.clone().unwrap_or_default();
        for (key, path) in [
            ("folder", &self.folder),
            ("key-file", &self.key_file),
            ("credentials-file", &s3.credentials_file),
            ("ca-file", &s3.ca_file),
        ] {
            ensure!(
                path.as_ref().is_none_or(|path| path.is_absolute()),
                "`{key}` must be an absolute path"
            );
        }
        Ok(())
    }

    pub fn interval(&self) -> anyhow::Result<Duration> {
        let every = self.every.as_deref().map_or(Ok(DEFAULT_INTERVAL), duration);
        Ok(every
            .context("`every` isn't a duration such as 6h")?
            .max(Duration::from_secs(1)))
    }

    pub fn kept(&self) -> usize {
        self.keep.unwrap_or(KEEP).max(1)
    }

    /// For how long backups reach back once the schedule has made all that it keeps.
    pub fn reach(&self) -> Duration {
        let kept = u32::try_from(self.kept()).unwrap_or(u32::MAX);
        self.interval().unwrap_or_default().saturating_mul(kept)
    }

    /// Whether `next` deletes nearly all of the time that these backups cover.
    pub fn is_cut_short_by(&self, next: &Self) -> bool {
        next.reach() < self.reach() / 10
    }

    /// Returns this policy, with the values of `present` for what it leaves out. A schedule that ends forgets its
    /// places, but not how much it keeps.
    #[must_use]
    pub fn amending(self, present: &Self) -> Self {
        let present = present.clone();
        let is_on = !self.disabled;
        Self {
            disabled: self.disabled,
            every: self.every.or(present.every),
            keep: self.keep.or(present.keep),
            folder: self.folder.or(present.folder).filter(|_| is_on),
            s3: self.s3.or(present.s3).filter(|_| is_on),
            key_file: self.key_file.or(present.key_file).filter(|_| is_on),
        }
    }

    pub fn uses_folder(&self) -> bool {
        !self.disabled && (self.folder.is_some() || self.s3.is_none())
    }

    pub fn bucket(&self) -> Option<&S3> {
        self.s3.as_ref().filter(|_| !self.disabled)
    }
}

/// Reads a number or a boolean that may be in quotes, as in the other sections.
fn maybe_quoted<'de, D: Deserializer<'de>, T: DeserializeOwned + Default>(input: D) -> Result<T, D::Error> {
    let value = match Value::deserialize(input)? {
        Value::Null => return Ok(T::default()),
        Value::String(text) => text.parse().unwrap_or(Value::String(text)),
        value => value,
    };
    T::deserialize(value).map_err(D::Error::custom)
}
