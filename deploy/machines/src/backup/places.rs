//! Finds the backups for `trireme backup list` and `trireme backup verify`.

use super::archive::seen_from_here;
use super::bucket::Connection;
use super::stored::Stored;
use super::{folder, sealed};
use crate::access::Access;
use crate::cli::Target;
use crate::cli::operations::Backups;
use crate::passphrase::Passphrase;
use anyhow::{Context as _, ensure};
use jiff::Timestamp;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use trireme_config::config_file::cluster::backups::S3;

pub type Open = fn(&Target) -> anyhow::Result<Access>;

#[derive(Default)]
pub struct Places {
    /// A folder, or one file.
    pub path: Option<PathBuf>,
    pub bucket: Option<(S3, Connection)>,
    pub passphrase: Option<Vec<u8>>,
    /// The cluster, if these are the places of its schedule.
    pub cluster: Option<Access>,
}

impl Places {
    /// Only without a place in `options` does it ask a cluster.
    pub async fn of(options: &Backups, open: Open) -> anyhow::Result<Self> {
        let url = options
            .place
            .as_deref()
            .and_then(Path::to_str)
            .filter(|text| text.starts_with("s3://"));
        ensure!(
            url.is_some() || !options.bucket.is_given(),
            "the flags that begin with --s3- need s3://BUCKET/PREFIX"
        );
        let mut places = Self::default();
        if let Some(url) = url {
            let s3 = options.bucket.at(url)?;
            places.bucket = Some((s3.clone(), Connection::read(&s3)?));
        } else if options.place.is_some() {
            places.path.clone_from(&options.place);
        } else {
            let scheduled = async { Self::scheduled(open(&options.target)?).await };
            places = scheduled
                .await
                .context("failed to find the cluster's backups, so name a file, a folder or a bucket")?;
        }
        if options.key_file.is_some() {
            let key_file = options.key_file.clone();
            places.passphrase = Some(Passphrase { key_file }.read(false)?);
        }
        Ok(places)
    }

    async fn scheduled(access: Access) -> anyhow::Result<Self> {
        let settings = Stored::open(&access)?.read().await?;
        let settings = settings
            .filter(|settings| !settings.policy.disabled)
            .context("it has no schedule")?;
        let policy = &settings.policy;
        let server = access
            .own_server()?
            .zip(access.keys.as_deref())
            .filter(|_| policy.uses_folder());
        Ok(Self {
            path: server
                .map(|(server, keys)| seen_from_here(&folder::of(policy, &server), keys, &server.keys.pki)),
            bucket: policy.bucket().cloned().zip(settings.connection),
            passphrase: Some(settings.key),
            cluster: Some(access),
        })
    }

    /// Returns the backup files, oldest first. Their time is that in their name, or that of their last change.
    pub fn files(&self) -> anyhow::Result<Vec<(Timestamp, PathBuf)>> {
        match &self.path {
            // The schedule creates its folder for the first backup.
            Some(path) if self.cluster.is_none() || path.try_exists()? => {
                files_at(path).with_context(|| format!("failed to read {}", path.display()))
            }
            _ => Ok(Vec::new()),
        }
    }
}

fn files_at(path: &Path) -> anyhow::Result<Vec<(Timestamp, PathBuf)>> {
    if !path.metadata()?.is_dir() {
        return Ok(vec![dated(path.to_owned())?]);
    }
    let mut files = Vec::new();
    for entry in path.read_dir()? {
        let file = entry?.path();
        if file.is_file() && is_backup(&file) {
            files.push(dated(file)?);
        }
    }
    files.sort();
    Ok(files)
}

fn dated(file: PathBuf) -> anyhow::Result<(Timestamp, PathBuf)> {
    let time = match folder::time_of(&file.file_name().unwrap_or_default().to_string_lossy()) {
        Ok(time) => time,
        Err(_) => file.metadata()?.modified()?.try_into()?,
    };
    Ok((time, file))
}

/// A file with a backup's name counts whatever it contains, so that damage doesn't hide it.
fn is_backup(file: &Path) -> bool {
    let mut start = [0; sealed::MAGIC.len()];
    match file.extension().and_then(|extension| extension.to_str()) {
        Some("backup") => true,
        Some("part") => false,
        _ => {
            File::open(file)
                .and_then(|mut file| file.read_exact(&mut start))
                .is_ok()
                && start == sealed::MAGIC
        }
    }
}
