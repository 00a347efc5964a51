//! Converts what releases before 0.4.0 have stored:
//!
//! - `backup.yaml`, which had the schedule of one server, becomes the cluster's schedule ([`adopted_schedule`]).
//!
//! No number records this conversion. Servers may have had different schedules, so each follows its own file
//! until the operator chooses one for the cluster, which removes the files. A backup has its server's file, and a
//! restore puts it back ([`Plan::install`]), so that the restored server converts it in the same way.

use crate::passphrase::Passphrase;
use crate::settings::{Origin, Settings, interval_text};
use anyhow::Context as _;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use trireme_formats::backup_policy::Policy;
use trireme_host::files;

pub const FILE: &str = "backup.yaml";

/// Returns the schedule of the `backup.yaml` in the PKI directory `keys`, if there is one.
pub fn adopted_schedule(keys: &Path) -> anyhow::Result<Option<Settings>> {
    Plan::read(keys)?.map(|plan| plan.adopted()).transpose()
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
        crate::folder::create(&self.directory)?;
        files::write(&keys.join(FILE), yaml::to_string(self)?.as_bytes(), files::PUBLIC)
    }

    /// Reads the key file, and returns the same schedule as the cluster stores it.
    fn adopted(&self) -> anyhow::Result<Settings> {
        let key_file = Some(self.key_file.clone());
        let policy = Policy {
            every: Some(interval_text(self.every_seconds)),
            keep: Some(self.keep.max(1)),
            folder: Some(self.directory.clone()),
            key_file: key_file.clone(),
            ..Policy::default()
        };
        policy.check()?;
        let key = Passphrase { key_file }.read(false)?;
        let mut settings = Settings::chosen(None, policy, Some(key), None, Timestamp::now());
        settings.origin = Origin::Adopted;
        Ok(settings)
    }
}
