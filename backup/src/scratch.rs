//! Private temporary space for a whole store. It isn't in `/tmp`, which is often in memory.

use anyhow::{Context as _, ensure};
use std::fs::{File, Permissions};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// What a backup leaves free on the store's disk.
const MARGIN_BYTES: u64 = 512 << 20;
const FAILED: &str = "failed to create a temporary file; TMPDIR chooses the directory";

fn place() -> PathBuf {
    let on_disk = PathBuf::from("/var/tmp");
    if std::env::var_os("TMPDIR").is_none() && on_disk.is_dir() {
        on_disk
    } else {
        std::env::temp_dir()
    }
}

/// Creates a file without a name.
pub fn file() -> anyhow::Result<File> {
    tempfile::tempfile_in(place()).context(FAILED)
}

pub fn directory() -> anyhow::Result<TempDir> {
    let private = Permissions::from_mode(0o700);
    tempfile::Builder::new()
        .prefix("trireme-backup-")
        .permissions(private)
        .tempdir_in(place())
        .context(FAILED)
}

pub fn ensure_free(directory: &Path, bytes: u64) -> anyhow::Result<()> {
    let needed = bytes + MARGIN_BYTES;
    let disk = rustix::fs::statvfs(directory)?;
    ensure!(
        disk.f_bavail.saturating_mul(disk.f_frsize) >= needed,
        "a backup needs {} MiB of free space in {}",
        needed >> 20,
        directory.display()
    );
    Ok(())
}

/// Returns a path that opens a file without a name.
pub fn descriptor_path(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}
