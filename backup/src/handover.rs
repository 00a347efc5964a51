//! The schedule of backups on its way through a restore.

use crate::bucket::{Bucket, Connection};
use crate::folder;
use crate::settings::{Origin, Settings};
use jiff::Timestamp;
use std::path::Path;
use trireme_formats::backup_policy::S3;
use trireme_host::files;

/// The store's keys of the objects that tell of a cluster's backups.
pub const PROGRESS: [&str; 3] = [
    "/registry/configmaps/kube-system/trireme-last-backup",
    "/registry/coordination.k8s.io/leases/kube-system/trireme-backups",
    "/registry/coordination.k8s.io/leases/kube-system/trireme-backup-progress",
];

impl Settings {
    /// Returns the one that was chosen last. The time of a default is that of its first backup.
    pub fn later(one: Option<Self>, other: Option<Self>) -> Option<Self> {
        let age = |settings: &Self| (settings.origin != Origin::Default, settings.changed);
        one.into_iter().chain(other).max_by_key(age)
    }

    /// Takes away the places that a copy would share with its original. Returns a notice for each.
    pub fn detach(&mut self, now: Timestamp) -> Vec<String> {
        let mut policy = self.policy.clone();
        let bucket = policy.s3.take().map(|s3| s3.url);
        let folder = policy
            .folder
            .take_if(|folder| !files::entries(folder).is_ok_and(|found| found.is_empty()));
        if policy != self.policy {
            *self = Settings::chosen(Some(self), policy, None, None, now);
        }
        let places = bucket
            .into_iter()
            .chain(folder.map(|folder| folder.display().to_string()));
        places
            .map(|place| format!("NOT RESTORED: backups to {place}, which belongs to the original"))
            .collect()
    }

    /// If the bucket refuses the stored credentials, takes those of the command line, or of the schedule's file
    /// on this machine. Working ones stay, because those of a restore may only allow reading.
    pub async fn renew_credentials(&mut self, given: Option<&S3>) -> Option<String> {
        let (s3, stored) = self.bucket()?;
        let given = given.filter(|given| given.url.trim_end_matches('/') == s3.url.trim_end_matches('/'));
        let other = given.or(s3.credentials_file.as_ref().map(|_| s3))?.clone();
        let connection = Connection::read(&other).ok()?;
        if (&other, &connection) == (s3, stored)
            || works(s3, stored).await
            || !works(&other, &connection).await
        {
            return None;
        }
        let remark = format!(
            "{} refuses the backup's credentials, so the cluster uses this machine's",
            s3.url
        );
        let mut policy = self.policy.clone();
        policy.s3 = Some(other);
        *self = Settings::chosen(Some(self), policy, None, Some(connection), Timestamp::now());
        Some(remark)
    }
}

/// Keeps the cluster that moves onto a machine from counting and pruning the backups of the former one.
pub fn disown_backups(pki: &Path) -> anyhow::Result<()> {
    files::remove(folder::record(pki).path())
}

async fn works(s3: &S3, connection: &Connection) -> bool {
    Bucket::open(s3, connection).await.is_ok()
}
