//! `cargo xtask up`: installs packages, builds and installs the release binary, and runs `trireme up`.

use crate::platform::Platform;
use crate::{package, rocksdb, setup, shell};
use anyhow::Context as _;
use std::path::Path;
use std::process::Command;

/// Where the binary is installed, so that `trireme` is on the PATH afterwards.
const INSTALLED: &str = "/usr/local/bin/trireme";

/// Runs all steps, and passes `args` to `trireme up`.
///
/// # Errors
/// When a step fails; the error names the step.
pub fn run(root: &Path, args: &[&str]) -> anyhow::Result<()> {
    shell::step("packages", || setup::run(false))?;
    shell::step("RocksDB", || rocksdb::ensure(root))?;
    let built = package::build(root, true, Platform::native()?)?;
    shell::step("install", || install(&built))?;
    shell::run(Command::new(INSTALLED).arg("up").args(args))
}

/// Installs the binary by copying it next to the old one and renaming it, so that running processes keep their binary.
fn install(built: &Path) -> anyhow::Result<()> {
    let fresh = format!("{INSTALLED}.new");
    std::fs::copy(built, &fresh)
        .with_context(|| format!("copying {} to {fresh}; `up` needs root", built.display()))?;
    std::fs::rename(&fresh, INSTALLED).with_context(|| format!("moving {fresh} to {INSTALLED}"))?;
    println!("{INSTALLED} is this build");
    Ok(())
}
