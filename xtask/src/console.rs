//! Checks that the web console's committed build output matches its source.
//! The output is committed so that building Trireme needs only Rust.

use crate::{shell, tools};
use anyhow::{Context as _, bail};
use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

/// Checks the format, lints and types, and runs the unit tests. Then builds the files again, and compares
/// them with the committed ones.
///
/// # Errors
/// When the source has errors, a test fails, or the committed files are outdated.
pub fn check(root: &Path) -> anyhow::Result<()> {
    let path = tools::search_path(&[tools::NODE])?;
    let directory = root.join("apiserver/console");
    let npm = |args: &[&str]| {
        shell::run(
            Command::new("npm")
                .current_dir(&directory)
                .env("PATH", &path)
                .args(args),
        )
    };
    npm(&["ci", "--no-audit", "--no-fund"])?;
    npm(&["run", "lint"])
        .context("failed to lint apiserver/console; `npm run fix` there formats it and applies safe fixes")?;
    npm(&["run", "check"])?;
    npm(&["test"])?;
    let built = directory.join("node_modules/.built");
    npm(&[
        "run",
        "build",
        "--",
        "--emptyOutDir",
        "--outDir",
        "node_modules/.built",
    ])?;
    let built = files(&built)?;
    let committed = files(&directory.join("dist"))?;
    let names = built.keys().chain(committed.keys());
    let mut other: Vec<&str> = names
        .filter(|name| built.get(*name) != committed.get(*name))
        .map(String::as_str)
        .collect();
    other.sort_unstable();
    other.dedup();
    if !other.is_empty() {
        bail!(
            "apiserver/console/dist isn't what its source makes ({}); run `npm run build` there",
            other.join(", ")
        );
    }
    Ok(())
}

fn files(directory: &Path) -> anyhow::Result<BTreeMap<String, Vec<u8>>> {
    let entries = std::fs::read_dir(directory).with_context(|| format!("reading {}", directory.display()))?;
    entries
        .map(|entry| {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            Ok((name, std::fs::read(entry.path())?))
        })
        .collect()
}
