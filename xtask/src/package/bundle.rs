//! The programs of other projects that the archive and the rpm bring. `deploy/packaging/bundle` pins them.

use super::linkage;
use crate::platform::Platform;
use crate::{shell, tools};
use std::path::Path;
use std::process::Command;

/// Writes the programs and their notices under `prefix`.
pub fn stage(platform: Platform, prefix: &Path) -> anyhow::Result<()> {
    let files = tools::bundle(platform)?.directory()?.join("files");
    linkage::check(&files, platform, &["libseccomp.so.2"])?;
    shell::run(Command::new("cp").arg("-RP").arg(files.join(".")).arg(prefix))
}

/// Writes runc to `sbin` under `prefix`, with the notices.
pub fn stage_runc(platform: Platform, prefix: &Path) -> anyhow::Result<()> {
    let files = tools::bundle(platform)?.directory()?.join("files");
    std::fs::create_dir_all(prefix.join("sbin"))?;
    std::fs::copy(files.join("lib/trireme/bin/runc"), prefix.join("sbin/runc"))?;
    shell::run(Command::new("cp").arg("-RP").arg(files.join("share")).arg(prefix))
}
