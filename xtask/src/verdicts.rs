//! `cargo xtask verdicts`: runs `chaos-tests/system/tests/verdicts`, which proves the verdicts of `trireme chaos`.

use crate::{rocksdb, setup, shell, test};
use anyhow::Context as _;
use std::path::Path;
use std::process::Command;

/// Runs the tests whose names contain one of `names`, or all.
///
/// # Errors
/// When a download or a test fails.
pub fn run(root: &Path, names: &[&str]) -> anyhow::Result<()> {
    setup::run(true)?;
    rocksdb::ensure(root)?;
    let patroni = shell::cache()?.join("patroni-bookworm.tar");
    if !patroni.exists() {
        unpack_patroni(&patroni)?;
    }
    let mut nextest = test::command(root)?;
    shell::run(
        nextest
            .args(["--profile", "verdicts", "--no-fail-fast"])
            .args(names)
            .env("TRIREME_PATRONI_ROOT", patroni),
    )
}

/// Writes a root file system with the packages of `deploy/examples/patroni/Containerfile`.
fn unpack_patroni(archive: &Path) -> anyhow::Result<()> {
    let mirrors = shell::quiet_output(Command::new("apt-get").args([
        "indextargets",
        "--format",
        "$(REPO_URI)",
        "Label: Debian",
    ]))?;
    let mirror = mirrors.lines().next().context("apt has no mirror of Debian")?;
    let partial = archive.with_extension("partial.tar");
    let mut bootstrap = Command::new("mmdebstrap");
    bootstrap.args(["--variant=apt", "--include=patroni,postgresql-15", "bookworm"]);
    shell::run(bootstrap.arg(&partial).arg(format!("deb {mirror} bookworm main")))?;
    Ok(std::fs::rename(partial, archive)?)
}
