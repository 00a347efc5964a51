//! `cargo xtask up`: installs packages, builds and installs the release binary, and runs `trireme up`.
//! It builds as the user, and does the rest through sudo.

use crate::platform::Platform;
use crate::privilege::Privilege;
use crate::{package, rocksdb, setup, shell};
use std::path::Path;

/// Where the binary is installed, so that `trireme` is on the PATH afterwards.
const INSTALLED: &str = "/usr/local/bin/trireme";

/// Runs all steps, and passes `args` to `trireme up`.
///
/// # Errors
/// When a step fails; the error names the step.
pub fn run(root: &Path, args: &[&str]) -> anyhow::Result<()> {
    // Find out now, and not after the build.
    let privilege = Privilege::find()?;
    let platform = Platform::native()?;
    shell::step("1/4 packages", || {
        setup::clusters()?;
        if shell::find("dpkg-deb").is_none() {
            eprintln!(
                "warning: the bundled runtime is fetched with Debian's tools, so nodes use this machine's containerd"
            );
            return Ok(());
        }
        package::bundle::install(privilege)
    })?;
    shell::step("2/4 RocksDB", || rocksdb::ensure(root))?;
    let built = shell::step("3/4 Trireme", || package::build(root, true, platform))?;
    shell::step("4/4 install", || {
        let stripped = built.with_extension("stripped");
        package::strip(&built, &stripped, platform)?;
        privilege.install(&stripped, INSTALLED)
    })?;
    shell::run(privilege.command(INSTALLED).arg("up").args(args))
}
