//! Checks the GitHub workflows with actionlint.

use crate::{shell, tools};
use anyhow::Context as _;
use std::path::Path;

/// # Errors
/// When actionlint can't be installed, or finds something.
pub fn check(root: &Path) -> anyhow::Result<()> {
    let mut lint = tools::ACTIONLINT.command()?;
    // Otherwise the result would depend on whether the machine has these programs.
    lint.current_dir(root).args(["-shellcheck=", "-pyflakes="]);
    // Without their names, actionlint finds the files only in a git clone.
    for entry in std::fs::read_dir(root.join(".github/workflows")).context("failed to list the workflows")? {
        lint.arg(entry?.path());
    }
    shell::run(&mut lint)
}
