//! Runs the tests. `.config/nextest.toml` has their time limits and the selection of the quick ones.

use crate::{rocksdb, setup, shell, tools};
use anyhow::{bail, ensure};
use std::path::Path;
use std::process::Command;

/// Local clusters keep their data below this directory.
const CLUSTERS: &str = "/var/lib";
/// The disk space that the clusters of the tests take at one time.
const CLUSTERS_MIB: u64 = 2048;
/// The default eviction threshold of a node.
const EVICTION_PERCENT: u64 = 5;

/// Runs all tests, including doctests. They need root.
///
/// # Errors
/// When a test fails.
pub fn all(root: &Path) -> anyhow::Result<()> {
    shell::run(shell::cargo(root).args(["test", "--locked", "--workspace", "--doc", "--quiet"]))?;
    // Build first, because the build may fill the same disk.
    nextest(root, &["--no-run"])?;
    require_disk_space()?;
    nextest(root, &["--no-fail-fast"])
}

/// Fails if the nodes of the end-to-end tests would be under disk pressure. Each test would wait for its time limit.
fn require_disk_space() -> anyhow::Result<()> {
    let printed = shell::quiet_output(Command::new("df").args(["--output=avail,size", "-BM", CLUSTERS]))?;
    let mut numbers = printed
        .split_whitespace()
        .filter_map(|word| word.strip_suffix('M')?.parse::<u64>().ok());
    let (Some(free), Some(size)) = (numbers.next(), numbers.next()) else {
        bail!("failed to read the output of df: {printed}");
    };
    let needed = size * EVICTION_PERCENT / 100 + CLUSTERS_MIB;
    ensure!(
        free >= needed,
        "the tests need {needed} MiB free in {CLUSTERS}, but {free} MiB are: a node runs no pods on a disk with less than \
         {EVICTION_PERCENT}% free. `debug/incremental` in cargo's target directory can be deleted"
    );
    Ok(())
}

/// `cargo xtask test`: installs what the tests need, and runs them.
///
/// # Errors
/// When the setup or a test fails.
pub fn run(root: &Path) -> anyhow::Result<()> {
    setup::run(true)?;
    rocksdb::ensure(root)?;
    all(root)
}

/// Runs the quick tests, which need no root, start no cluster, and take seconds at most.
///
/// # Errors
/// When a test fails.
pub fn quick(root: &Path) -> anyhow::Result<()> {
    rocksdb::ensure(root)?;
    nextest(root, &["--no-fail-fast", "--profile", "quick"])
}

/// Runs the tests with nextest. It gives each test its own process, so it can kill a test at its time limit.
fn nextest(root: &Path, options: &[&str]) -> anyhow::Result<()> {
    let mut nextest = shell::in_workspace(tools::NEXTEST.find()?, root);
    shell::run(
        nextest
            .args(["nextest", "run", "--locked", "--workspace"])
            .args(options),
    )
}

/// Injects every known bug into the simulations, which must find it.
///
/// # Errors
/// When a simulation doesn't detect its bug.
pub fn prove(root: &Path) -> anyhow::Result<()> {
    rocksdb::ensure(root)?;
    for (package, program) in [
        ("chaos-store", "chaos-store"),
        ("chaos-store", "chaos-founding"),
        ("chaos-tests", "chaos-tests"),
    ] {
        let mut proof = shell::cargo(root);
        proof.args(["run", "--locked", "-p", package, "--bin", program]);
        shell::run(proof.args(["--", "--prove", "--jobs", "2"]))?;
    }
    Ok(())
}
