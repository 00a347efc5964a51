//! The older files of a container's log. Follows `pkg/kubelet/logs` (1.36).
//!
//! Each has the time of its rotation after the log's name, and all but the newest are compressed.
//! A stored file may have a number instead, which counts from the newest. Such files are the oldest.

use flate2::Compression;
use flate2::write::GzEncoder;
use std::cmp::Reverse;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

pub(super) const TIME_FORMAT: &str = "%Y%m%d-%H%M%S";
const COMPRESSED: &str = "gz";
const UNFINISHED: &str = "tmp";

/// Returns the older files of `log` among the names in its directory, oldest first.
pub(super) fn among(log: &Path, names: &[String]) -> Vec<PathBuf> {
    let prefix = format!("{}.", log.file_name().unwrap_or_default().display());
    let mut found = Vec::new();
    for name in names {
        let rest = name.strip_prefix(&prefix).unwrap_or_default();
        let (mark, extension) = rest.split_once('.').unwrap_or((rest, ""));
        if mark.replace('-', "").parse::<u64>().is_ok() && ["", COMPRESSED, UNFINISHED].contains(&extension) {
            found.push((Reverse(mark.parse::<u32>().ok()), log.with_file_name(name)));
        }
    }
    found.sort();
    found.into_iter().map(|(_, path)| path).collect()
}

pub fn is_plain_log(path: &Path) -> bool {
    path.extension()
        .is_none_or(|end| end != COMPRESSED && end != UNFINISHED)
}

/// Renames `log`, so that it has `keep` files once it is opened again. Returns its new path.
pub(super) fn rotate(log: &Path, older: &[PathBuf], time: &str, keep: usize) -> io::Result<PathBuf> {
    let (leftovers, whole): (Vec<&PathBuf>, Vec<&PathBuf>) = older.iter().partition(|path| {
        path.extension().is_some_and(|end| end == UNFINISHED) || older.contains(&suffixed(path, COMPRESSED))
    });
    let (excess, kept) = whole.split_at(whole.len().saturating_sub(keep.saturating_sub(2)));
    leftovers.iter().chain(excess).try_for_each(fs::remove_file)?;
    for path in kept.iter().filter(|path| is_plain_log(path)) {
        // A full disk must not stop the rotation.
        if let Err(error) = compress(path) {
            tracing::warn!(path = %path.display(), %error, "failed to compress a container's log");
        }
    }
    let rotated = suffixed(log, time);
    rename_new(log, &rotated)?;
    Ok(rotated)
}

pub(super) fn rename_new(from: &Path, to: &Path) -> io::Result<()> {
    if to.try_exists()? {
        return Err(io::ErrorKind::AlreadyExists.into());
    }
    fs::rename(from, to)
}

fn compress(path: &Path) -> io::Result<()> {
    let mut plain = File::open(path)?;
    let unfinished = suffixed(path, UNFINISHED);
    let file = File::create(&unfinished)?;
    file.set_permissions(plain.metadata()?.permissions())?;
    let mut encoder = GzEncoder::new(file, Compression::fast());
    io::copy(&mut plain, &mut encoder)?;
    encoder.finish()?.sync_all()?;
    fs::rename(unfinished, suffixed(path, COMPRESSED))?;
    fs::remove_file(path)
}

fn suffixed(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{suffix}"));
    name.into()
}

#[cfg(test)]
mod tests {
    use super::{File, among, fs, io, rotate};

    #[test]
    fn the_oldest_files_go_and_the_others_are_compressed() {
        let dir = tempfile::tempdir().unwrap();
        let names =
            "0.log 0.log.1 0.log.2 0.log.20260101-000000 0.log.20260101-000000.tmp 0.log.mine 1.log.3";
        let names: Vec<String> = names.split(' ').map(str::to_owned).collect();
        for name in &names {
            fs::write(dir.path().join(name), name).unwrap();
        }
        let log = dir.path().join("0.log");
        rotate(&log, &among(&log, &names), "20260102-000000", 4).unwrap();
        let left = fs::read_dir(dir.path()).unwrap();
        let mut left: Vec<_> = left
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect();
        left.sort();
        assert_eq!(
            left.join(" "),
            "0.log.1.gz 0.log.20260101-000000.gz 0.log.20260102-000000 0.log.mine 1.log.3"
        );
        let decoder = flate2::read::GzDecoder::new(File::open(dir.path().join(&left[0])).unwrap());
        assert_eq!(io::read_to_string(decoder).unwrap(), "0.log.1");
    }
}
