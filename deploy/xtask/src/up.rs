//! From a clone to a running cluster: installs packages, builds the binary that we ship, runs `trireme up`.

use crate::platform::Platform;
use crate::{package, rocksdb, setup, shell};
use anyhow::Context as _;
use std::path::Path;
use std::process::Command;

/// Where the binary is installed, so that `trireme` is a command afterwards.
const INSTALLED: &str = "/usr/local/bin/trireme";

/// `args` go to `trireme up`.
///
/// # Errors
/// Whatever step fails; it is named.
pub fn run(root: &Path, args: &[&str]) -> anyhow::Result<()> {
    shell::step("packages", || setup::run(false))?;
    shell::step("RocksDB", || rocksdb::ensure(root))?;
    let built = package::build(root, true, Platform::native()?)?;
    shell::step("install", || install(&built))?;
    shell::run(Command::new(INSTALLED).arg("up").args(args))
}

/// Copies the file beside the old one and renames it, so that running processes keep their program.
fn install(built: &Path) -> anyhow::Result<()> {
    let fresh = format!("{INSTALLED}.new");
    std::fs::copy(built, &fresh)
        .with_context(|| format!("copying {} to {fresh}; `up` needs root", built.display()))?;
    std::fs::rename(&fresh, INSTALLED).with_context(|| format!("moving {fresh} to {INSTALLED}"))?;
    println!("{INSTALLED} is this build");
    Ok(())
}
