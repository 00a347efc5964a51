//! Runs the tests. `.config/nextest.toml` has their time limits and the selection of the quick ones.

use crate::{rocksdb, setup, shell, tools};
use std::path::Path;

/// Runs all tests, including doctests. They need root.
///
/// # Errors
/// When a test fails.
pub fn all(root: &Path) -> anyhow::Result<()> {
    shell::run(shell::cargo(root).args(["test", "--locked", "--workspace", "--doc", "--quiet"]))?;
    nextest(root, "default")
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
    nextest(root, "quick")
}

/// Runs the tests with nextest. It gives each test its own process, so it can kill a test at its time limit.
fn nextest(root: &Path, profile: &str) -> anyhow::Result<()> {
    let mut nextest = shell::in_workspace(tools::NEXTEST.find()?, root);
    shell::run(nextest.args([
        "nextest",
        "run",
        "--locked",
        "--workspace",
        "--no-fail-fast",
        "--profile",
        profile,
    ]))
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
