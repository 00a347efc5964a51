//! Runs kubectl with the context of a local cluster.

use super::Kubectl;
use crate::{driver, profile};
use anyhow::anyhow;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

/// Replaces this process with kubectl; returns only if that fails.
///
/// # Errors
/// When there is no such cluster, or kubectl can't be started.
pub fn run(options: &Kubectl) -> anyhow::Result<()> {
    let name = &options.selected.profile;
    driver::find(name).check_context()?;
    let mut kubectl = Command::new("kubectl");
    kubectl.arg("--context").arg(profile::context(name));
    kubectl.args(&options.arguments);
    Err(anyhow!(kubectl.exec()).context("failed to start kubectl"))
}
