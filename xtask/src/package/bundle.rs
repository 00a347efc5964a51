//! The programs of other projects that every installation brings. `deploy/packaging/bundle` pins them.

use super::linkage;
use crate::platform::Platform;
use crate::privilege::Privilege;
use crate::shell;
use crate::tools::{self, Bundle};
use std::path::Path;
use std::process::Command;

pub const INSTALLED: &str = "/usr/local/lib/trireme";

/// Writes the programs and their notices under `prefix`.
pub fn stage(platform: Platform, prefix: &Path) -> anyhow::Result<()> {
    let files = tools::bundle(platform, Bundle::WithAllNotices)?
        .directory()?
        .join("files");
    linkage::check(&files, platform, &["libseccomp.so.2"])?;
    shell::run(Command::new("cp").arg("-RP").arg(files.join(".")).arg(prefix))
}

/// Installs the programs beside `/usr/local/bin/trireme`, unless they are there already.
pub fn install(privilege: Privilege) -> anyhow::Result<()> {
    let tool = tools::bundle(Platform::native()?, Bundle::Programs)?.directory()?;
    let (own, stamp) = (Path::new(INSTALLED), Path::new(INSTALLED).join("pins.txt"));
    if std::fs::read(&stamp).ok() == Some(std::fs::read(tool.join("pins.txt"))?) {
        return Ok(());
    }
    // Running programs keep the files that they have. The stamp comes last, so an interrupted copy is repeated.
    let mut copy = privilege.command("cp");
    shell::run(
        copy.args(["-RPT", "--remove-destination"])
            .arg(tool.join("files/lib/trireme"))
            .arg(own),
    )?;
    shell::run(privilege.command("chmod").args(["-R", "go=rX"]).arg(own))?;
    shell::run(
        privilege
            .command("install")
            .arg("--mode=644")
            .arg(tool.join("pins.txt"))
            .arg(stamp),
    )
}
