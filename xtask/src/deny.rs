//! Checks the dependencies with cargo-deny, by the rules in `deny.toml`.

use crate::{shell, tools};
use std::path::Path;

/// Checks licences, sources and banned crates.
///
/// # Errors
/// When a crate breaks a rule.
pub fn policy(root: &Path) -> anyhow::Result<()> {
    check(root, &["licenses", "bans", "sources"])
}

/// Looks the crates up in the RustSec database. This isn't a step of `verify`, because it needs the network
/// and its result can change without a commit.
///
/// # Errors
/// When the database can't be fetched, or a crate has a vulnerability. An unmaintained one is a warning.
pub fn advisories(root: &Path) -> anyhow::Result<()> {
    check(root, &["--warn=unmaintained", "advisories"])
}

fn check(root: &Path, arguments: &[&str]) -> anyhow::Result<()> {
    let mut deny = tools::DENY.command()?;
    shell::run(deny.current_dir(root).arg("check").args(arguments))
}
