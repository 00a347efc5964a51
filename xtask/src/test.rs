//! Builds and runs the tests. [`crate::tiers`] selects them, and `.config/nextest.toml` has their time limits.

pub mod portable;
pub mod system;

use crate::tiers::{Suite, Workspace};
use crate::{rocksdb, setup, shell, tools};
use anyhow::{Context as _, ensure};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Installs the C++ compiler and builds RocksDB, if they are missing.
///
/// # Errors
/// When either fails.
pub fn prepare(root: &Path) -> anyhow::Result<()> {
    setup::compiler()?;
    rocksdb::ensure(root)
}

/// Builds the test programs, and the binaries and examples that they run.
///
/// # Errors
/// When the build fails.
pub fn build(root: &Path) -> anyhow::Result<()> {
    prepare(root)?;
    shell::run(cargo(root).args([
        "build",
        "--locked",
        "--workspace",
        "--tests",
        "--examples",
        "--bin=trireme",
    ]))
}

/// Builds only the binary, from the same libraries as the tests, and returns its path.
///
/// # Errors
/// When the build fails.
pub fn build_binary(root: &Path) -> anyhow::Result<PathBuf> {
    // Cargo compiles a library again for each set of features. It unites those of the whole workspace, and
    // adds those of tests only if a test or an example is built too.
    let targets = ["--workspace", "--bin=trireme", "--example=empty"];
    shell::run(cargo(root).args(["build", "--locked"]).args(targets))?;
    Ok(shell::target_dir(root)?.join("debug/trireme"))
}

/// Runs the system tier's tests in simulated time.
///
/// # Errors
/// When a test fails.
pub fn simulations(root: &Path) -> anyhow::Result<()> {
    run_suites(
        root,
        nextest(root, "run")?.arg("--profile=simulations"),
        &[Suite::Simulations],
    )
}

/// Runs the examples in the documentation.
///
/// # Errors
/// When an example fails.
pub fn doctests(root: &Path) -> anyhow::Result<()> {
    shell::run(shell::cargo(root).args(["test", "--locked", "--workspace", "--doc", "--quiet"]))
}

/// Runs the quick tests, which need no root, start no cluster, and take seconds at most.
///
/// # Errors
/// When a test fails.
pub fn quick(root: &Path) -> anyhow::Result<()> {
    prepare(root)?;
    shell::run(nextest(root, "run")?.arg("--profile=quick"))
}

/// Returns a `cargo` command for a build of tests.
fn cargo(root: &Path) -> Command {
    let mut cargo = shell::cargo(root);
    cargo.envs(wrapper(root));
    cargo
}

/// Returns the variable that names our wrapper of rustc, unless the environment names another, such as sccache.
fn wrapper(root: &Path) -> Option<(&'static str, PathBuf)> {
    const VARIABLES: [&str; 2] = ["RUSTC_WRAPPER", "CARGO_BUILD_RUSTC_WRAPPER"];
    let is_free = VARIABLES.iter().all(|name| std::env::var_os(name).is_none());
    is_free.then(|| (VARIABLES[0], root.join("xtask/src/test/rustc.sh")))
}

fn nextest(root: &Path, verb: &str) -> anyhow::Result<Command> {
    let mut nextest = shell::in_workspace(tools::NEXTEST.path()?, root);
    nextest.envs(wrapper(root));
    nextest.args(["nextest", verb, "--locked", "--workspace"]);
    Ok(nextest)
}

/// A filter is too long to be printed, as [`shell::run`] would.
fn run_suites(root: &Path, nextest: &mut Command, suites: &[Suite]) -> anyhow::Result<()> {
    let workspace = Workspace::read(root)?;
    for &suite in suites {
        nextest.arg("--filterset").arg(workspace.filter(suite));
    }
    let status = nextest.status().context("failed to start nextest")?;
    ensure!(status.success(), "nextest failed: {status}");
    Ok(())
}

/// Returns how many tests run at once. They often wait, but more clusters would slow each other down.
fn threads() -> anyhow::Result<usize> {
    match std::env::var("NEXTEST_TEST_THREADS") {
        Ok(text) => text
            .parse()
            .map(std::num::NonZero::get)
            .context("NEXTEST_TEST_THREADS must be a positive number"),
        Err(_) => Ok(std::thread::available_parallelism()?.get() + 1),
    }
}

/// Injects every known bug into the simulations, which must find it.
///
/// # Errors
/// When a simulation doesn't detect its bug.
pub fn prove(root: &Path) -> anyhow::Result<()> {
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
