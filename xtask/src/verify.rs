//! Runs the steps of the tiers `portable`, `lints`, `system` and `extended`, which every change must pass.

mod failures;
mod times;

use crate::{console, deny, edges, notices, python, rocksdb, setup, shell, test, tiers, tools};
use anyhow::{Context as _, bail, ensure};
use std::io::Read as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Instant, SystemTime};
use times::{Row, Stopwatch};

/// A step's name, the tiers and other names that select it too, and its work.
type Step = (
    &'static str,
    &'static [&'static str],
    fn(&Path) -> anyhow::Result<()>,
);

const STEPS: &[Step] = &[
    ("tools", &["system", "packages"], fetch_tools),
    ("linters", &["lints", "packages"], fetch_linters),
    ("applications", &["extended", "packages"], fetch_applications),
    ("format", &["lints"], format),
    ("python", &["lints"], python::check),
    ("edges", &["lints"], edges::check),
    ("tiers", &["lints"], tiers::check),
    ("console", &["lints"], console::check),
    ("portable", &["test"], |root| test::portable::run(root, &[])),
    ("rocksdb", &["lints"], test::prepare),
    ("build", &["system", "test"], test::build),
    (REAL_TIME, &["system", "test"], test::system::real_time),
    // First of the steps in the background, because the others lock the target directory, which
    // nextest needs to start.
    ("simulations", &["system", "test"], test::simulations),
    ("doctests", &["system", "test"], test::doctests),
    ("lint", &["lints"], lint),
    ("docs", &["extended"], docs),
    ("deny", &["lints"], deny::policy),
    ("notices", &["lints"], notices::check),
    (OPERATIONS, &["extended", "test"], test::system::operations),
];

/// The other programs have the name of their library, and would overwrite its pages.
const DOCUMENTED_PROGRAMS: &str =
    "trireme xtask generators kvstore chaos-compat chaos-founding chaos-operations";
/// These tests often wait. The steps after them run at the same time, on the CPU that is left.
const REAL_TIME: &str = "real-time";
/// These tests have deadlines too, so they don't run in the background.
const OPERATIONS: &str = "operations";

/// Runs all steps, or only those named in `only`, and prints their times.
///
/// # Errors
/// When a name is unknown, or a step fails. A failure before the tests ends the run.
pub fn run(root: &Path, only: &[&str]) -> anyhow::Result<()> {
    let steps = select(only)?;
    let began = SystemTime::now();
    let total = Stopwatch::start()?;
    let mut rows = Vec::new();
    for (index, step) in steps.iter().enumerate() {
        if step.0 == REAL_TIME {
            let others = steps[index + 1..].iter().copied();
            let (last, beside): (Vec<_>, Vec<_>) = others.partition(|step| step.0 == OPERATIONS);
            rows.extend(overlapped(root, step, &beside)?);
            for step in &last {
                rows.push(in_foreground(root, step)?);
            }
            break;
        }
        rows.push(in_foreground(root, step)?);
        if rows.iter().any(|row| !row.passed) {
            break;
        }
    }
    let failed: Vec<&str> = rows
        .iter()
        .filter(|row| !row.passed)
        .map(|row| row.name)
        .collect();
    rows.push(total.row("total", failed.is_empty())?);
    times::print(&rows);
    ensure!(
        failed.is_empty(),
        "failed steps: {}{}",
        failed.join(" "),
        failures::since(root, began)
    );
    println!("== verified");
    Ok(())
}

/// Runs a step without a summary. A step in the background is a process that does this.
///
/// # Errors
/// When the name is unknown, or the step fails.
pub fn step(root: &Path, name: &str) -> anyhow::Result<()> {
    select(&[name])?
        .iter()
        .try_for_each(|(name, _, body)| shell::step(name, || body(root)))
}

fn select(only: &[&str]) -> anyhow::Result<Vec<Step>> {
    let names = |(name, groups, _): &Step| [&[*name], *groups].concat();
    let mut known: Vec<_> = STEPS.iter().flat_map(names).collect();
    known.sort_unstable();
    known.dedup();
    if let Some(unknown) = only.iter().find(|name| !known.contains(name)) {
        bail!("no step `{unknown}`; steps: {}", known.join(" "));
    }
    let is_wanted = |step: &Step| only.is_empty() || names(step).iter().any(|name| only.contains(name));
    Ok(STEPS.iter().copied().filter(is_wanted).collect())
}

fn in_foreground(root: &Path, &(name, _, body): &Step) -> anyhow::Result<Row> {
    let stopwatch = Stopwatch::start()?;
    let result = shell::step(name, || body(root)).inspect_err(|error| eprintln!("{error:#}"));
    stopwatch.row(name, result.is_ok())
}

/// Runs `main`, and meanwhile the `others` in turn. Their output follows that of `main`.
fn overlapped(root: &Path, main: &Step, others: &[Step]) -> anyhow::Result<Vec<Row>> {
    let stopwatch = Stopwatch::start()?;
    let (finished, results) = std::sync::mpsc::channel();
    std::thread::scope(|scope| {
        scope.spawn(move || {
            for (name, ..) in others {
                if finished.send(in_background(name)).is_err() {
                    break;
                }
            }
        });
        let mut first = in_foreground(root, main)?;
        let mut rows = Vec::new();
        for result in results {
            let (row, output) = result?;
            print!("{output}");
            rows.push(row);
        }
        let together = stopwatch.row(first.name, first.passed)?.cpu;
        first.cpu = together.saturating_sub(rows.iter().map(|row| row.cpu).sum());
        rows.insert(0, first);
        Ok(rows)
    })
}

/// Runs a step with the lowest priority, and collects its output.
///
/// Linux applies the priority within a session or cgroup.
/// Against pods and local clusters, which have their own, all of `verify` has the weight of one process.
fn in_background(name: &'static str) -> anyhow::Result<(Row, String)> {
    let start = Instant::now();
    let (mut reader, writer) = std::io::pipe()?;
    // This path stays valid if a build replaces the program.
    let program = format!("/proc/{}/exe", std::process::id());
    let mut child = Command::new("chrt")
        .args(["--idle", "0", &program, "verify", "--step", name])
        .stdin(Stdio::null())
        .stdout(writer.try_clone()?)
        .stderr(writer)
        .spawn()
        .context("failed to start chrt")?;
    let mut output = Vec::new();
    reader.read_to_end(&mut output)?;
    // The times of a process can be read until it is waited for.
    let cpu = times::process_cpu(child.id())?;
    let row = Row {
        name,
        passed: child.wait()?.success(),
        wall: start.elapsed(),
        cpu,
    };
    Ok((row, String::from_utf8_lossy(&output).into_owned()))
}

/// Formats the code and applies clippy's automatic fixes.
///
/// # Errors
/// When cargo fails.
pub fn fix(root: &Path) -> anyhow::Result<()> {
    rocksdb::ensure(root)?;
    shell::run(shell::cargo(root).args([
        "clippy",
        "--workspace",
        "--all-targets",
        "--fix",
        "--allow-dirty",
        "--allow-staged",
    ]))?;
    shell::run(shell::cargo(root).args(["fmt", "--all"]))
}

/// Returns a cargo command that compiles the workspace's crates with clippy, as `cargo clippy` does.
/// rustdoc needs their metadata, and so gets that of the step `lint` instead of checking every crate again.
fn through_clippy(root: &Path, verb: &str) -> Command {
    let mut cargo = shell::cargo(root);
    cargo.args([verb, "--locked", "--workspace", "--all-features"]);
    cargo.env("RUSTC_WORKSPACE_WRAPPER", "clippy-driver");
    cargo.env("CLIPPY_ARGS", "--deny=warnings");
    cargo
}

fn fetch_tools(root: &Path) -> anyhow::Result<()> {
    test::system::Sandbox::prepare(root).map(drop)
}

fn fetch_applications(root: &Path) -> anyhow::Result<()> {
    fetch_tools(root)?;
    setup::applications()
}

fn fetch_linters(_: &Path) -> anyhow::Result<()> {
    setup::lints()?;
    tools::search_path(&[tools::NODE, tools::DENY]).map(drop)
}

fn format(root: &Path) -> anyhow::Result<()> {
    shell::run(shell::cargo(root).args(["fmt", "--all", "--check"]))
}

fn lint(root: &Path) -> anyhow::Result<()> {
    shell::run(through_clippy(root, "check").args(["--all-targets", "--keep-going"]))
}

fn docs(root: &Path) -> anyhow::Result<()> {
    test::prepare(root)?;
    shell::run(
        through_clippy(root, "doc")
            // With `--examples`, cargo enables the features of dev-dependencies, as it does for `lint`.
            .args(["--no-deps", "--lib", "--examples"])
            .args(DOCUMENTED_PROGRAMS.split(' ').flat_map(|name| ["--bin", name]))
            // Allow links to private items, because readers of these docs also read the code.
            .env(
                "RUSTDOCFLAGS",
                "--cfg tokio_unstable --deny warnings --allow rustdoc::private_intra_doc_links",
            ),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn test_stands_for_all_steps_that_build_or_run_tests() {
        let steps = select(&["docs", "test"]).unwrap();
        let names: Vec<&str> = steps.iter().map(|(name, ..)| *name).collect();
        assert_eq!(
            names,
            [
                "portable",
                "build",
                "real-time",
                "simulations",
                "doctests",
                "docs",
                "operations"
            ]
        );
        assert!(select(&["tests"]).is_err());
    }

    #[test]
    fn every_step_is_in_one_tier() {
        let tiers = ["portable", "lints", "system", "extended"];
        assert_eq!(select(&tiers).unwrap().len(), STEPS.len());
        let sizes = tiers.map(|tier| select(&[tier]).unwrap().len());
        assert_eq!(sizes.iter().sum::<usize>(), STEPS.len());
    }
}
