//! `trireme upgrade`. For a local cluster, it upgrades all machines one by one; otherwise it
//! upgrades only this machine.
//!
//! A local upgrade is refused while a machine hangs or is cut off, while one of the control plane has a cut
//! link or can't write to its disk, and while the quorum or the API needs one that is down. `--force` starts
//! such machines from the new binary. Without a topology, a control plane that is down is always started.

use crate::cluster::{Cluster, fault};
use crate::profile::{Machine, Role};
use anyhow::{Context as _, bail};
use std::fs::File;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use trireme_config::api;
use trireme_config::configuration::{AGENT_PORT, API_PORT};
use trireme_config::machine::Part;
use trireme_config::members::CLIENT_PORT;
use trireme_config::simulated_nodes::FIRST_PORT;
use trireme_host::output::explain;
use trireme_host::steps::Steps;
use trireme_host::sudo;
use trireme_machines::access::Access;
use trireme_machines::cli::Cluster as Which;
use trireme_machines::cli::operations::Upgrade;
use trireme_machines::overview::Overview;
use trireme_machines::processes;
use trireme_machines::upgrade::host::HostTurn;
use trireme_machines::upgrade::release::{self, Release};
use trireme_machines::upgrade::{READY_TIMEOUT, crashes};

/// Upgrades a local cluster or this machine.
///
/// # Errors
/// When a machine doesn't become ready. The remaining machines keep running their previous release.
pub async fn upgrade(options: &Upgrade) -> anyhow::Result<()> {
    sudo::require_root()?;
    if let Some(order) = &options.order {
        return trireme_machines::commands::execute_order(&options.target.pki, order).await;
    }
    let program = match &options.binary {
        Some(program) => std::path::absolute(program)?,
        None => std::env::current_exe().context("failed to find the path of the running executable")?,
    };
    let release = Release::at(program, options.sha256.as_deref())?;
    let target = &options.target;
    match target.cluster() {
        Which::Local(name) => local(&name, release.path, options.force).await,
        Which::Any(_) => trireme_machines::commands::upgrade(&target.pki, &release, options.force).await,
    }
}

async fn local(name: &str, program: PathBuf, force: bool) -> anyhow::Result<()> {
    let (_guard, cluster) = Cluster::lock(name)?;
    let cluster = cluster.with_program(program);
    let access = cluster.access()?;
    if !force {
        fault::ensure_restartable(&cluster.profile)?;
        ensure_enough_run(&cluster)?;
    }
    let steps = Steps::begin(&format!("upgrading cluster `{name}`:"));
    let profile = &cluster.profile;
    let roles = [Role::Store, Role::Server, Role::Node, Role::Simulator];
    let machines: Vec<_> = roles
        .into_iter()
        .flat_map(|role| profile.all_of(role).enumerate())
        .collect();
    for (index, machine) in machines {
        let address = profile.address_of(machine).to_string();
        let ready = async || ready(&access, machine, &address).await;
        let replacing = Box::pin(replace(&cluster, &steps, &machine.name, index == 0, ready));
        if machine.role.is_control_plane() && !machine.is_beside_switch() && !force {
            let turn = HostTurn::for_upgrade(&access)?;
            let step = format!("waiting until the cluster can lose {}", machine.name);
            steps.step(&step, turn.acquire(&address)).await?;
            turn.hold(replacing).await?;
        } else {
            replacing.await?;
        }
    }
    // The load balancer of a local cluster isn't restarted, because the API endpoint would refuse connections
    // meanwhile.
    steps.finish("servers and nodes run the new release");
    Ok(())
}

/// Fails if a turn would wait for a machine that is down, and so hold the lock that starting it needs.
fn ensure_enough_run(cluster: &Cluster) -> anyhow::Result<()> {
    let profile = &cluster.profile;
    let members: Vec<_> = profile.machines().filter(|one| profile.has_member(one)).collect();
    let quorum = members.len() / 2 + 1;
    for (group, needed) in [(members, quorum), (profile.servers.iter().collect::<Vec<_>>(), 1)] {
        let found = group.iter().map(|one| cluster.processes.find(&one.name));
        let runs: Vec<_> = found.map(|process| process.is_some()).collect();
        if let Some(down) = blocker(&runs, needed) {
            cluster.ensure_started()?;
            let reason = "is down, and an upgrade without `--force` needs it";
            fault::refuse(profile, true, &group[down].name, reason)?;
        }
    }
    Ok(())
}

/// Returns a machine that is down if fewer than `needed` others run at the first turn. Later turns have no fewer.
fn blocker(runs: &[bool], needed: usize) -> Option<usize> {
    let others = runs.iter().skip(1).filter(|runs| **runs).count();
    runs.iter().position(|runs| !runs).filter(|_| others < needed)
}

/// Restarts a process of a local cluster from the new binary, and rolls back to its previous
/// binary if that fails. If the binary has changed, the first restarted process of each kind is
/// watched for crashes for a while.
async fn replace(
    cluster: &Cluster,
    steps: &Steps,
    name: &str,
    is_first: bool,
    ready: impl AsyncFn() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let image = cluster
        .processes
        .find(name)
        .map(|process| format!("/proc/{}/exe", process.pid));
    // Keep the running binary open for a rollback, because its path may already point to the new binary.
    let previous = image.and_then(|image| File::open(image).ok());
    let restarted = steps
        .step(
            &format!("upgrading {name}"),
            restart(cluster, name, is_first, &ready),
        )
        .await;
    let Err(error) = restarted else { return Ok(()) };
    eprintln!("{}", cluster.processes.log_tail(name).trim_start());
    let Some(previous) = previous else {
        return Err(error);
    };
    let kept = cluster.profile.directory().join("trireme.previous");
    release::duplicate(
        Path::new(&format!("/proc/self/fd/{}", previous.as_raw_fd())),
        &kept,
    )?;
    let before = Cluster::open(&cluster.profile.name)?.with_program(kept);
    let step = format!("returning {name} to the previous program");
    match steps.step(&step, restart(&before, name, false, &ready)).await {
        Ok(()) => bail!(
            "{}; that machine runs the previous release again, and the remaining machines weren't upgraded",
            explain(&error)
        ),
        Err(back) => bail!("{}; {}", explain(&error), explain(&back)),
    }
}

async fn restart(
    cluster: &Cluster,
    name: &str,
    is_first: bool,
    ready: &impl AsyncFn() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let program = || {
        std::fs::metadata(format!("/proc/{}/exe", cluster.processes.find(name)?.pid))
            .ok()
            .map(|file| file.ino())
    };
    let before = program();
    cluster.restart(name).await?;
    let find = || {
        let process = cluster.processes.find(name)?;
        // A supervisor restarts its crashed children, so watch the server or the agent instead.
        let profile = &cluster.profile;
        let part = match profile
            .machine(name)
            .filter(|machine| profile.is_supervised(machine))
        {
            None => return Some(process),
            Some(machine) if machine.role == Role::Node => Part::Agent,
            Some(_) => Part::Server,
        };
        Some(processes::below(process, part)?.identity)
    };
    let steady = async {
        loop {
            ready().await?;
            if !is_first || program() == before || crashes::outlasts(find()).await.is_ok() {
                return Ok(());
            }
        }
    };
    tokio::select! {
        biased;
        steady = steady => steady,
        error = crashes::noticed(find) => Err(error),
    }
}

async fn ready(access: &Access, machine: &Machine, address: &str) -> anyhow::Result<()> {
    match machine.role {
        Role::Store => {
            let members = access
                .members()?
                .context("the store's client certificate is missing")?;
            let endpoint = format!("{address}:{CLIENT_PORT}");
            api::wait_for(READY_TIMEOUT, || async {
                Ok(match members.status(&endpoint).await {
                    Ok(_) => {
                        let overview = Overview::for_control_plane(access).await.0;
                        overview.is_well(address).map_err(|error| error.to_string())
                    }
                    Err(error) => Err(explain(&error)),
                })
            })
            .await
        }
        Role::Server => {
            wait(access, address, API_PORT).await?;
            if machine.has_runtime() {
                wait(access, address, AGENT_PORT).await?;
            }
            Ok(())
        }
        Role::Node => wait(access, address, AGENT_PORT).await,
        Role::Simulator => wait(access, address, FIRST_PORT).await,
    }
}

/// Waits until an API server or an agent reports that it is healthy.
async fn wait(access: &Access, address: &str, port: u16) -> anyhow::Result<()> {
    let server = format!("{address}:{port}");
    let client = access.client_of(&server)?;
    let path = if port == API_PORT { api::READY } else { "/healthz" };
    api::wait_for(READY_TIMEOUT, || async {
        let response = api::get(&client, path).await;
        Ok(response.map(drop).map_err(|error| format!("{server}: {error:#}")))
    })
    .await
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_machine_that_is_down_blocks_only_if_a_turn_needs_it() {
        assert_eq!(super::blocker(&[false], 1), Some(0));
        assert_eq!(super::blocker(&[true], 1), None);
        assert_eq!(super::blocker(&[true, true, false], 2), Some(2));
        assert_eq!(super::blocker(&[false, true, true], 2), None);
    }
}
