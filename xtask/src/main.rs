//! Project automation, run as `cargo xtask <task>`.
//!
//! `verify` changes no source file; `fix` applies automatic fixes.
//! Nothing here depends on RocksDB, so that the task that builds it runs on a fresh clone.

#[cfg(test)]
mod advisories;
mod bench;
mod bill_of_materials;
mod console;
mod deny;
mod edges;
mod fuzz;
mod manual;
#[cfg(test)]
mod map;
mod notices;
mod package;
mod paths;
mod platform;
mod privilege;
mod python;
mod release;
mod rocksdb;
mod setup;
mod shell;
mod sweep;
mod tables;
mod task;
mod test;
mod tiers;
mod tools;
mod up;
mod verify;
mod vm;
mod workflows;

use build_features as _;

use anyhow::Context as _;
use clap::Parser as _;
use std::path::Path;
use std::process::ExitCode;
use task::{PassedOn, Task};

const GENERATORS: &[&str] = &["-p", "generators"];
const COMPARISONS: &[&str] = &["-p", "chaos-compat"];

fn main() -> ExitCode {
    let Err(error) = run() else {
        return ExitCode::SUCCESS;
    };
    // An error that `main` returns is printed with a backtrace if `RUST_BACKTRACE` is set.
    eprintln!("Error: {error:#}");
    ExitCode::FAILURE
}

fn run() -> anyhow::Result<()> {
    let task = Task::parse();
    // Read the variable at run time, because several checkouts can share a target directory.
    let here = std::env::var_os("CARGO_MANIFEST_DIR").context("to be run as `cargo xtask`")?;
    let root = Path::new(&here)
        .parent()
        .context("failed to find the workspace")?;
    match task {
        Task::Up { release, arguments } => up::run(root, release, &arguments),
        Task::Setup => setup::everything(),
        Task::Rocksdb => rocksdb::ensure_for(root, rocksdb::Build::Optimised),
        Task::Verify { step: Some(name), .. } => verify::step(root, &name),
        Task::Verify { only, .. } => verify::run(root, &words(&only)),
        Task::Test(tests) if tests.quick => test::quick(root),
        Task::Test(tests) if tests.long => test::system::long(root, &words(&tests.names)),
        Task::Test(tests) if tests.system => test::system::named(root, &words(&tests.names)),
        Task::Test(tests) => shell::step("portable", || test::portable::run(root, &words(&tests.names))),
        Task::Prove => test::prove(root),
        Task::Sweep { seed } => sweep::run(root, &seed.to_string()),
        Task::Scale(passed) => bench::scale(root, &words(&passed.arguments)),
        Task::Floods(passed) => run_crate(root, &["-p", "chaos-load"], "floods", &passed),
        Task::Fuzz(options) => fuzz::run(root, &options),
        Task::Vm(options) => vm::run(root, &options),
        Task::Addons { binary } => test::system::addons(root, binary.as_deref()),
        Task::Verdicts { names } => test::system::verdicts(root, &words(&names)),
        Task::Bucket => test::system::bucket(root),
        Task::Bench(passed) => bench::run(root, &words(&passed.arguments)),
        Task::Tables => tables::run(root),
        Task::Package(options) => package::run(root, &options),
        Task::Image { binary, check } => package::image::run(root, &binary, check.as_deref()),
        Task::Release { version } => release::run(root, &version),
        Task::Workflows => workflows::check(root),
        Task::Manual => manual::build(root).map(drop),
        Task::Advisories => deny::advisories(root),
        Task::Fix => verify::fix(root),
        Task::GenProto(passed) => run_crate(root, GENERATORS, "gen-proto", &passed),
        Task::GenKubeschema(passed) => run_crate(root, GENERATORS, "gen-kubeschema", &passed),
        Task::GenOpenapi(passed) => run_crate(root, GENERATORS, "gen-openapi", &passed),
        Task::GenDefinitions(passed) => {
            let with_types = [GENERATORS, &["--features", "definitions"]].concat();
            run_crate(root, &with_types, "gen-definitions", &passed)
        }
        Task::Apidiff(passed) => run_crate(root, COMPARISONS, "apidiff", &passed),
        Task::Nodediff(passed) => run_crate(root, COMPARISONS, "nodediff", &passed),
        Task::Matrix(passed) => run_crate(root, COMPARISONS, "matrix", &passed),
        Task::E2e(passed) => run_crate(root, COMPARISONS, "e2e", &passed),
    }
}

fn words(arguments: &[String]) -> Vec<&str> {
    arguments.iter().map(String::as_str).collect()
}

/// Runs a task that is a crate of its own, so that xtask stays quick to build.
fn run_crate(root: &Path, package: &[&str], task: &str, passed: &PassedOn) -> anyhow::Result<()> {
    let mut cargo = shell::cargo(root);
    cargo.args(["run", "--locked"]).args(package);
    shell::run(cargo.args(["--", task]).args(&passed.arguments))
}
