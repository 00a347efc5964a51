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

/// The tests in simulated time. They never wait, and a slow machine doesn't change their results.
const SIMULATIONS: &str = "package(=chaos-store) | package(=chaos-tests) | test(/^(simulation|staleness)::/)";

/// Builds the test programs.
///
/// # Errors
/// When the build fails.
pub fn build(root: &Path) -> anyhow::Result<()> {
    nextest(root, &["--no-run"])
}

/// Runs all tests but the simulations and the doctests. They need root.
///
/// # Errors
/// When a test fails.
pub fn real_time(root: &Path) -> anyhow::Result<()> {
    require_disk_space()?;
    // The kernel would write the build's gigabytes back during the first tests, and their stores'
    // syncs would wait for that.
    shell::run(Command::new("sync").args(["--file-system", CLUSTERS]))?;
    // A test's cluster keeps about half of a core busy.
    // With many more of them, they would miss their deadlines.
    let cores = std::thread::available_parallelism()?.get();
    let threads = std::env::var("NEXTEST_TEST_THREADS").unwrap_or_else(|_| (cores + 2).to_string());
    let filter = format!("not ({SIMULATIONS})");
    nextest(
        root,
        &["--no-fail-fast", "--test-threads", &threads, "-E", &filter],
    )
}

/// Runs the tests in simulated time.
///
/// # Errors
/// When a test fails.
pub fn simulations(root: &Path) -> anyhow::Result<()> {
    nextest(
        root,
        &["--no-fail-fast", "--profile", "simulations", "-E", SIMULATIONS],
    )
}

/// Runs the examples in the documentation.
///
/// # Errors
/// When an example fails.
pub fn doctests(root: &Path) -> anyhow::Result<()> {
    shell::run(shell::cargo(root).args(["test", "--locked", "--workspace", "--doc", "--quiet"]))
}

/// Fails if the nodes of the end-to-end tests would be under disk pressure.
/// Each test would wait for its time limit.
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

/// Runs the quick tests, which need no root, start no cluster, and take seconds at most.
///
/// # Errors
/// When a test fails.
pub fn quick(root: &Path) -> anyhow::Result<()> {
    rocksdb::ensure(root)?;
    nextest(root, &["--no-fail-fast", "--profile", "quick"])
}

/// Runs the long tests whose names contain one of `names`, or all. They need root.
///
/// # Errors
/// When a test fails.
pub fn long(root: &Path, names: &[&str]) -> anyhow::Result<()> {
    setup::run(true)?;
    rocksdb::ensure(root)?;
    require_disk_space()?;
    nextest(root, &[&["--no-fail-fast", "--profile", "long"], names].concat())
}

/// Runs the tests with nextest. It gives each test its own process, so it can kill a test at its time limit.
fn nextest(root: &Path, options: &[&str]) -> anyhow::Result<()> {
    shell::run(command(root)?.args(options))
}

/// Returns the command that runs the workspace's tests.
///
/// # Errors
/// When nextest can't be installed.
pub fn command(root: &Path) -> anyhow::Result<Command> {
    let mut nextest = shell::in_workspace(tools::NEXTEST.find()?, root);
    nextest.args(["nextest", "run", "--locked", "--workspace"]);
    Ok(nextest)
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
