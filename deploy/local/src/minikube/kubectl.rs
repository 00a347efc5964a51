//! Runs kubectl with the context of a local cluster.

use super::Kubectl;
use crate::cluster::Cluster;
use crate::visitor::UserAccess;
use crate::{profile, simulated};
use anyhow::anyhow;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

/// Replaces this process with kubectl; returns only if that fails.
///
/// # Errors
/// When there is no such cluster, or kubectl can't be started.
pub fn run(options: &Kubectl) -> anyhow::Result<()> {
    let name = &options.selected.profile;
    if let Some(cluster) = simulated::Cluster::find(name)? {
        crate::context::ensure_own(name, &cluster.entry()?.server, &cluster.pki())?;
    } else if let Some(visitor) = UserAccess::of(name)? {
        visitor.ensure_started()?;
    } else {
        Cluster::open(name)?.ensure_serving()?;
    }
    let mut kubectl = Command::new("kubectl");
    kubectl.arg("--context").arg(profile::context(name));
    kubectl.args(&options.arguments);
    Err(anyhow!(kubectl.exec()).context("failed to start kubectl"))
}
