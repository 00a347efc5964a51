//! Installs programs that Debian lacks from conda-forge.

use crate::shell;
use anyhow::Context as _;
use std::path::Path;
use std::process::Command;

/// Installs `packages` in `prefix`, where their programs are in `bin`.
///
/// # Errors
/// When micromamba is missing, or fails.
pub fn install(prefix: &Path, packages: &[&str]) -> anyhow::Result<()> {
    let micromamba =
        shell::find("micromamba").context("micromamba is needed, to get programs from conda-forge")?;
    let mut install = Command::new(micromamba);
    install.args(["create", "--yes", "--override-channels", "--channel=conda-forge"]);
    shell::run(install.arg("--prefix").arg(prefix).args(packages))
}
