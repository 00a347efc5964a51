//! `trireme keys` for a local cluster.
//!
//! The servers of a topology have their own files and addresses, so a command that needs more than the
//! certificates is repeated on one of them.

use crate::cluster::{self, Cluster};
use crate::profile::Machine;
use crate::{context, machine, sandbox};
use anyhow::{Context as _, bail, ensure};
use std::process::{Command, ExitCode};
use trireme_config::machine::admin_conf;
use trireme_config::pki::Pki;
use trireme_machines::cli::DEFAULT_PKI;
use trireme_machines::cli::operations::{KeyCommand, Keys};
use trireme_machines::cli::revocation::Command as Revocation;
use trireme_machines::keys;

/// Set for a command that was repeated on a server. Its flags have chosen the cluster already.
pub(crate) const ON_SERVER: &str = "TRIREME_ON_SERVER";

/// Runs the command for the local cluster `name`. If it replaces the administrator's certificate, the
/// cluster's kubeconfig context gets the new one.
pub fn run(name: &str, options: &Keys) -> anyhow::Result<ExitCode> {
    let cluster = Cluster::open(name)?;
    let mut pki = cluster.profile.pki();
    let code = match (&options.command, cluster.profile.topology) {
        (Some(KeyCommand::Rotate(_)), None) => bail!(
            "failed to rotate the CAs of cluster `{name}`: it was created without --topology, so nothing restarts \
             its processes. `trireme up -p NAME --topology all-in-one` creates a cluster whose CAs can be rotated"
        ),
        (Some(KeyCommand::List { .. }), _) | (_, None) => {
            keys::run(options, Some(&pki))?;
            ExitCode::SUCCESS
        }
        (command, Some(_)) => {
            let servers = running_servers(&cluster)?;
            pki = cluster.profile.config_directory(servers[0]);
            match command {
                Some(KeyCommand::Renew { .. }) => renew_on(&cluster, &servers)?,
                _ => repeat_on(&cluster, servers[0])?,
            }
        }
    };
    // Also after a failure: an interrupted rotation may have replaced the certificate.
    if let Some(
        KeyCommand::Rotate(_) | KeyCommand::Renew { .. } | KeyCommand::Revocation(Revocation::Revoke(_)),
    ) = options.command
        && context::renew(name, &sandbox::api_address(&cluster.profile), &Pki::new(&pki))?
    {
        println!(
            "kubectl's context `{}` has the new certificate",
            cluster.profile.context()
        );
    }
    Ok(code)
}

/// Returns at least one server.
fn running_servers(cluster: &Cluster) -> anyhow::Result<Vec<&Machine>> {
    let profile = &cluster.profile;
    cluster::require_root(&profile.name)?;
    cluster.ensure_serving()?;
    let servers = profile.servers.iter();
    let running: Vec<_> = servers
        .filter(|server| cluster.processes.find(&server.name).is_some())
        .collect();
    ensure!(
        !running.is_empty(),
        "no server runs; run `trireme start -p {}`",
        profile.name
    );
    Ok(running)
}

/// Each server has its own certificates. Stops at the first that fails.
fn renew_on(cluster: &Cluster, servers: &[&Machine]) -> anyhow::Result<ExitCode> {
    for server in servers {
        println!("{}:", server.name);
        if repeat_on(cluster, server)? != ExitCode::SUCCESS {
            return Ok(ExitCode::FAILURE);
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn repeat_on(cluster: &Cluster, server: &Machine) -> anyhow::Result<ExitCode> {
    let status = Command::new("nsenter")
        .args(machine::entrance(&cluster.profile, server))
        // Entering a mount namespace resets the working directory, in which `--certificate` may name a file.
        .args(["--", "sh", "-c", "cd \"$0\" 2>/dev/null; exec \"$@\""])
        .arg(std::env::current_dir().unwrap_or_default())
        .arg(cluster.program())
        .args(std::env::args_os().skip(1))
        .env(ON_SERVER, "true")
        .env("KUBECONFIG", admin_conf(DEFAULT_PKI.as_ref()))
        .env_remove("SUDO_UID")
        .status()
        .context("failed to start nsenter")?;
    Ok(if status.success() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}
