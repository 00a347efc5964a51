//! `cargo xtask bucket`: destroys a cluster, and restores it from a real S3 server.

use crate::{conda, rocksdb, setup, shell, test};
use anyhow::Context as _;
use std::path::{Path, PathBuf};

/// MinIO's package in conda-forge. Debian 12 has none.
const PACKAGE: &str = "minio-server=2025.01.20.14.49.07";

/// # Errors
/// When the server can't be installed, or the test fails.
pub fn run(root: &Path) -> anyhow::Result<()> {
    setup::run(true)?;
    rocksdb::ensure(root)?;
    let server = server()?;
    shell::run(
        test::command(root)?
            .args(["--profile", "bucket"])
            .env("TRIREME_S3_SERVER", server),
    )
}

/// Returns the path of MinIO. If it isn't named or on the PATH, the first call installs it into
/// the cache directory.
pub fn server() -> anyhow::Result<PathBuf> {
    if let Some(server) = std::env::var_os("TRIREME_S3_SERVER") {
        return Ok(server.into());
    }
    let prefix = shell::cache()?.join("minio");
    let program = shell::find("minio").unwrap_or_else(|| prefix.join("bin/minio"));
    if !program.is_file() {
        conda::install(&prefix, &[PACKAGE])
            .context("failed to install MinIO; TRIREME_S3_SERVER can name its path")?;
    }
    Ok(program)
}
