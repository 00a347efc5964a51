//! Runs other programs, and turns their failures into errors.

use anyhow::{Context as _, bail};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// Returns cargo's target directory.
pub fn target_dir(root: &Path) -> anyhow::Result<PathBuf> {
    let text = output(cargo(root).args(["metadata", "--format-version", "1", "--no-deps"]))?;
    let metadata: serde_json::Value = serde_json::from_str(&text)?;
    Ok(metadata["target_directory"]
        .as_str()
        .context("cargo knows its target folder")?
        .into())
}

/// Prints `command` and runs it with inherited standard output and standard error.
///
/// # Errors
/// When the command can't be started or exits with a non-zero status.
pub fn run(command: &mut Command) -> anyhow::Result<()> {
    let shown = shown(command);
    println!("+ {shown}");
    let status = command.status().with_context(|| format!("starting `{shown}`"))?;
    if !status.success() {
        bail!("`{shown}` failed: {status}");
    }
    Ok(())
}

/// Runs `command` and returns its standard output.
///
/// # Errors
/// When the command can't be started or exits with a non-zero status.
pub fn output(command: &mut Command) -> anyhow::Result<String> {
    let shown = shown(command);
    let output = command
        .stderr(Stdio::inherit())
        .output()
        .with_context(|| format!("starting `{shown}`"))?;
    if !output.status.success() {
        bail!("`{shown}` failed: {}", output.status);
    }
    String::from_utf8(output.stdout).with_context(|| format!("the output of `{shown}`"))
}

/// Returns the standard output of `command`, and prints nothing.
///
/// # Errors
/// When the command can't be started or fails. The error contains its standard error.
pub fn quiet_output(command: &mut Command) -> anyhow::Result<String> {
    let output = command
        .output()
        .with_context(|| format!("failed to start `{}`", shown(command)))?;
    if !output.status.success() {
        bail!(
            "{}: {}",
            output.status,
            String::from_utf8_lossy(&output.stderr).trim()
        );
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Returns the directories of the PATH, and then those that only root's has.
pub fn search_path() -> Vec<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path)
        .chain(["/usr/sbin", "/sbin"].map(PathBuf::from))
        .collect()
}

/// Looks for `program` in the [`search_path`].
pub fn find(program: &str) -> Option<PathBuf> {
    search_path()
        .iter()
        .map(|directory| directory.join(program))
        .find(|file| file.is_file())
}

/// Returns a `cargo` command that runs in the workspace.
pub fn cargo(root: &Path) -> Command {
    in_workspace(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()), root)
}

/// Returns a command that runs a build tool in `root`, without the variables that cargo sets for xtask's own
/// package. Build scripts that read them (such as those that compile C) would see a change between two builds, and half of the
/// workspace would be rebuilt.
pub fn in_workspace(program: impl AsRef<std::ffi::OsStr>, root: &Path) -> Command {
    let mut command = Command::new(program);
    command.current_dir(root);
    for (name, _) in std::env::vars_os() {
        let told = |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
        if name.to_str().is_some_and(told) {
            command.env_remove(name);
        }
    }
    command
}

/// Returns the cache directory that builds share: `$TRIREME_CACHE`, or else `~/.cache/trireme`.
///
/// # Errors
/// When neither `TRIREME_CACHE` nor `HOME` is set.
pub fn cache() -> anyhow::Result<PathBuf> {
    if let Some(directory) = std::env::var_os("TRIREME_CACHE") {
        return Ok(std::path::absolute(directory)?);
    }
    let home = std::env::var_os("HOME").context("neither TRIREME_CACHE nor HOME is set")?;
    Ok(PathBuf::from(home).join(".cache/trireme"))
}

/// Runs one named step and prints how long it took.
///
/// # Errors
/// When the step fails.
pub fn step<T>(name: &str, body: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<T> {
    println!("== {name}");
    let start = Instant::now();
    let result = body().with_context(|| format!("step `{name}`"));
    let verdict = if result.is_ok() { "ok" } else { "FAILED" };
    println!("== {name}: {verdict} in {}", seconds(start.elapsed()));
    result
}

pub fn seconds(duration: Duration) -> String {
    format!("{:.1} s", duration.as_secs_f64())
}

fn shown(command: &Command) -> String {
    std::iter::once(command.get_program())
        .chain(command.get_args())
        .map(|word| word.to_string_lossy())
        .collect::<Vec<_>>()
        .join(" ")
}
