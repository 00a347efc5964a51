//! `cargo xtask up`: installs packages, builds and installs the release binary, and runs `trireme up`.

use crate::platform::Platform;
use crate::{package, rocksdb, setup, shell};
use anyhow::Context as _;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Where the binary is installed, so that `trireme` is on the PATH afterwards.
const INSTALLED: &str = "/usr/local/bin/trireme";

/// Runs all steps, and passes `args` to `trireme up`.
///
/// # Errors
/// When a step fails; the error names the step.
pub fn run(root: &Path, args: &[&str]) -> anyhow::Result<()> {
    // Find out now, and not after the build.
    let fresh = PathBuf::from(format!("{INSTALLED}.new"));
    std::fs::write(&fresh, "")
        .and_then(|()| std::fs::remove_file(&fresh))
        .with_context(|| format!("failed to write {}; `up` needs root", fresh.display()))?;
    let platform = Platform::native()?;
    shell::step("1/4 packages", || setup::run(false))?;
    shell::step("2/4 RocksDB", || rocksdb::ensure(root))?;
    let built = shell::step("3/4 Trireme", || package::build(root, true, platform))?;
    shell::step("4/4 install", || {
        package::strip(&built, &fresh, platform)?;
        // With a rename, running processes keep their binary.
        std::fs::rename(&fresh, INSTALLED).with_context(|| format!("failed to install {INSTALLED}"))
    })?;
    shell::run(Command::new(INSTALLED).arg("up").args(args))
}
