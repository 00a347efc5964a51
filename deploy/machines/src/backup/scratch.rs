//! Private temporary space for a whole store. It isn't in `/tmp`, which is often in memory.

use anyhow::Context as _;
use std::fs::{File, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use tempfile::TempDir;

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
