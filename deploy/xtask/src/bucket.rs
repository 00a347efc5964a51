//! `cargo xtask bucket`: destroys a cluster, and restores it from a real S3 server.

use crate::{rocksdb, setup, shell, test};
use anyhow::Context as _;
use std::path::{Path, PathBuf};
use std::process::Command;

/// MinIO's package in conda-forge. Debian 12 has none.
const PACKAGE: &str = "minio-server=2025.01.20.14.49.07";

/// # Errors
/// When the server can't be installed, or the test fails.
pub fn run(root: &Path) -> anyhow::Result<()> {
    setup::run(true)?;
    rocksdb::ensure(root)?;
    let server = match std::env::var_os("TRIREME_S3_SERVER") {
        Some(server) => server.into(),
        None => minio()?,
    };
    shell::run(
        test::command(root)?
            .args(["--profile", "bucket"])
            .env("TRIREME_S3_SERVER", server),
    )
}

/// Returns the path of MinIO. If it isn't on the PATH, the first call installs it into the cache directory.
fn minio() -> anyhow::Result<PathBuf> {
    let prefix = shell::cache()?.join("minio");
    let program = shell::find("minio").unwrap_or_else(|| prefix.join("bin/minio"));
    if !program.is_file() {
        let micromamba = shell::find("micromamba")
            .context("install micromamba, or set TRIREME_S3_SERVER to the path of MinIO")?;
        let mut install = Command::new(micromamba);
        install.args(["create", "--yes", "--override-channels", "--channel=conda-forge"]);
        shell::run(install.arg("--prefix").arg(&prefix).arg(PACKAGE))?;
    }
    Ok(program)
}
