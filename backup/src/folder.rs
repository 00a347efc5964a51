//! The files of scheduled backups in a folder.

use anyhow::Context as _;
use disk::Checkpoint;
use jiff::Timestamp;
use std::path::{Path, PathBuf};
use trireme_host::files;

pub const NAME: &str = "trireme-%Y%m%dT%H%M%SZ";

/// Creates a folder for backups. An existing one keeps its mode, because it may have other uses.
pub fn create(folder: &Path) -> anyhow::Result<()> {
    if folder.is_dir() {
        return Ok(());
    }
    files::private_directory(folder)
}

/// Returns the list of the backups that a server has saved, in its PKI directory.
pub fn record(keys: &Path) -> Checkpoint<Vec<PathBuf>> {
    Checkpoint::new(
        keys.join("scheduled-backups.json"),
        "the server rebuilds it at the next backup",
    )
}

/// Lists the files in `directory` that are named like a scheduled backup from up to `now`, oldest first.
pub fn dated(directory: &Path, now: Timestamp) -> anyhow::Result<Vec<(Timestamp, PathBuf)>> {
    let mut found = Vec::new();
    for entry in
        std::fs::read_dir(directory).with_context(|| format!("failed to read {}", directory.display()))?
    {
        let entry = entry?;
        if let Ok(time) = parse_time(&entry.file_name().to_string_lossy())
            && time <= now
            && entry.file_type()?.is_file()
        {
            found.push((time, entry.path()));
        }
    }
    found.sort();
    Ok(found)
}

pub fn parse_time(name: &str) -> anyhow::Result<Timestamp> {
    // A folder may still have backups whose names lack the server's.
    let stem = name.strip_suffix(".backup").context("not a backup")?;
    let time = stem
        .split_once("Z-")
        .map_or(stem.to_owned(), |(time, _)| format!("{time}Z"));
    let time = jiff::civil::DateTime::strptime(NAME, time)?;
    Ok(time.to_zoned(jiff::tz::TimeZone::UTC)?.timestamp())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_backups_of_the_past_are_counted() {
        let time = Timestamp::from_second(1_800_000_000).expect("a time");
        let name = format!("{}-m1.backup", time.strftime(NAME));
        assert_eq!(
            parse_time("trireme-20270115T080000Z.backup").expect("a name"),
            time
        );
        assert_eq!(parse_time(&name).expect("a name"), time);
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
