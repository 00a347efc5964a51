//! `cargo xtask up`: installs packages, builds and installs the binary, and runs `trireme up`.
//! It builds as the user, and does the rest through sudo.

use crate::platform::Platform;
use crate::privilege::Privilege;
use crate::{package, rocksdb, setup, shell, test};
use std::path::Path;

/// Where the binary is installed, so that `trireme` is on the PATH afterwards.
const INSTALLED: &str = "/usr/local/bin/trireme";

/// Runs all steps, and passes `args` to `trireme up`. The build is the quick one that tests use too, or with
/// `is_release` the optimised one of packages.
///
/// # Errors
/// When a step fails; the error names the step.
pub fn run(root: &Path, is_release: bool, args: &[String]) -> anyhow::Result<()> {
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
    shell::step("2/4 RocksDB", || {
        rocksdb::ensure_for(root, rocksdb::Build::new(is_release))
    })?;
    let built = shell::step("3/4 Trireme", || {
        if is_release {
            package::build(root, true, platform)
        } else {
            test::build_binary(root)
        }
    })?;
    shell::step("4/4 install", || {
        let stripped = built.with_extension("stripped");
        package::strip(&built, &stripped, platform)?;
        privilege.install(&stripped, INSTALLED)
    })?;
    shell::run(privilege.command(INSTALLED).arg("up").args(args))
}
