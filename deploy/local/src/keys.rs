//! `trireme keys` for a local cluster.
//!
//! The servers of a topology have their own files and addresses, so a command that needs more than the
//! certificates is repeated on one of them.

use crate::cluster::{self, Cluster};
use crate::profile::Machine;
use crate::{context, machine, sandbox};
use anyhow::{Context as _, bail};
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
        (_, Some(_)) => {
            let server = running_server(&cluster)?;
            pki = cluster.profile.config_directory(server);
            repeat_on(&cluster, server)?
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

fn running_server(cluster: &Cluster) -> anyhow::Result<&Machine> {
    let profile = &cluster.profile;
    cluster::require_root(&profile.name)?;
    cluster.ensure_serving()?;
    let mut servers = profile.servers.iter();
    let server = servers.find(|server| cluster.processes.find(&server.name).is_some());
    server.with_context(|| format!("no server runs; run `trireme start -p {}`", profile.name))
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
