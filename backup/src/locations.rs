//! Finds the backups for `trireme backup list` and `trireme backup verify`.

use crate::bucket::Connection;
use crate::{folder, sealed};
use anyhow::Context as _;
use jiff::Timestamp;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use trireme_formats::backup_policy::S3;

#[derive(Default)]
pub struct Locations {
    /// A folder, or one file.
    pub path: Option<PathBuf>,
    pub bucket: Option<(S3, Connection)>,
    pub passphrase: Option<Vec<u8>>,
    /// Whether these are the places of a cluster's schedule.
    pub is_scheduled: bool,
}

impl Locations {
    /// Returns the backup files, oldest first. Their time is that in their name, or that of their last change.
    pub fn files(&self) -> anyhow::Result<Vec<(Timestamp, PathBuf)>> {
        match &self.path {
            // The schedule creates its folder for the first backup.
            Some(path) if !self.is_scheduled || path.try_exists()? => {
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
    let time = match folder::parse_time(&file.file_name().unwrap_or_default().to_string_lossy()) {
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
