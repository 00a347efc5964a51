//! Opens a shell in the network, mount and UTS namespaces of a local cluster's machine.

use super::Ssh;
use crate::cluster::Cluster;
use crate::machine;
use anyhow::{Context as _, anyhow};
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use trireme_machines::cli::LOCAL_SHELL;

/// Replaces this process with the shell or command; returns only if that fails.
///
/// # Errors
/// When there is no such machine, the cluster is stopped, or `nsenter` can't be started.
pub fn enter(options: &Ssh) -> anyhow::Result<()> {
    crate::cluster::require_root(&options.selected.profile)?;
    let cluster = Cluster::open(&options.selected.profile)?;
    let profile = &cluster.profile;
    let machine = match &options.machine {
        Some(name) => profile.known_machine(name)?,
        None => profile.with_runtime().next().context("the cluster has no node")?,
    };
    cluster.ensure_started()?;
    let mut command = Command::new("nsenter");
    command.args(machine::entrance(profile, machine)).arg("--");
    if options.command.is_empty() {
        command.arg(std::env::var_os("SHELL").unwrap_or_else(|| "/bin/sh".into()));
    } else {
        command.args(&options.command);
    }
    // On a machine, `trireme` must work on the cluster of that machine, not look for a local one.
    command.env_remove("TRIREME_PROFILE").env(LOCAL_SHELL, "true");
    // These variables point `ctr` at the node's containers.
    command.env("CONTAINERD_ADDRESS", cluster.runtime_socket(machine));
    command.env("CONTAINERD_NAMESPACE", "k8s.io");
    Err(anyhow!(command.exec()).context("failed to start nsenter"))
}
