//! Runs all checks without changing anything. CI and developers use the same command.

use crate::{console, edges, rocksdb, setup, shell, test, tools};
use anyhow::bail;
use std::path::Path;
use std::process::Command;

type Step = (&'static str, fn(&Path) -> anyhow::Result<()>);

const STEPS: &[Step] = &[
    ("packages", |_| setup::run(true)),
    ("format", |root| {
        shell::run(shell::cargo(root).args(["fmt", "--all", "--check"]))
    }),
    ("python", crate::python::check),
    ("edges", edges::check),
    ("console", console::check),
    ("rocksdb", rocksdb::ensure),
    ("lint", lint),
    ("test", test::all),
    ("docs", docs),
    ("deny", deny),
];

/// Runs all steps, or only those named in `only`.
///
/// # Errors
/// When a name is unknown, or a step fails. Later steps don't run then.
pub fn run(root: &Path, only: &[&str]) -> anyhow::Result<()> {
    if let Some(unknown) = only
        .iter()
        .find(|name| !STEPS.iter().any(|(known, _)| known == *name))
    {
        let known: Vec<&str> = STEPS.iter().map(|(name, _)| *name).collect();
        bail!("no step `{unknown}`; steps: {}", known.join(" "));
    }
    for (name, body) in STEPS {
        if only.is_empty() || only.contains(name) {
            shell::step(name, || body(root))?;
        }
    }
    println!("== verified");
    Ok(())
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

fn lint(root: &Path) -> anyhow::Result<()> {
    shell::run(shell::cargo(root).args([
        "clippy",
        "--locked",
        "--workspace",
        "--all-targets",
        "--all-features",
        "--",
        "--deny",
        "warnings",
    ]))
}

fn docs(root: &Path) -> anyhow::Result<()> {
    shell::run(
        shell::cargo(root)
            .args(["doc", "--locked", "--workspace", "--no-deps"])
            // Allow links to private items, because readers of these docs also read the code.
            .env(
                "RUSTDOCFLAGS",
                "--cfg tokio_unstable --deny warnings --allow rustdoc::private_intra_doc_links",
            ),
    )
}

/// Checks licences, sources and banned crates. Advisories aren't checked, because they need a database from the network
/// and can change without a commit here.
fn deny(root: &Path) -> anyhow::Result<()> {
    shell::run(
        Command::new(tools::DENY.find()?)
            .current_dir(root)
            .args(["check", "licenses", "bans", "sources"]),
    )
}
