//! `trireme upgrade`: installs another release. Each machine is ready before the next one is restarted.
//!
//! - On a machine that was set up by `init` or `join`: only this machine ([`machine`]).
//! - For a local cluster: all machines.
//! - A machine is only stopped while the others can do without it. Pods keep running.

mod machine;

use super::access::Access;
use super::cli::Upgrade;
use super::overview::Overview;
use crate::api;
use crate::command;
use crate::founding::cli::Cluster as Which;
use crate::founding::machine::{Part, config};
use crate::founding::members::CLIENT_PORT;
use crate::local::cluster::{CONTROL_PLANE, Cluster};
use crate::local::preflight;
use crate::local::profile::{self, Machine, Role};
use crate::output::explain;
use crate::roles::API_PORT;
use crate::steps::Steps;
use anyhow::{Context as _, ensure};
use std::path::PathBuf;
use std::time::Duration;

/// If a machine isn't ready by then, the upgrade stops and the remaining machines aren't changed.
const PATIENCE: Duration = Duration::from_secs(180);
/// How long a cluster may take to become healthy again.
const TURN: Duration = Duration::from_secs(1800);

/// Does what the command says.
///
/// # Errors
/// When a machine doesn't get ready; those after it go on running what they ran.
pub async fn upgrade(options: &Upgrade) -> anyhow::Result<()> {
    preflight::root()?;
    let program = match &options.binary {
        Some(program) => std::path::absolute(program)?,
        None => std::env::current_exe().context("finding this program")?,
    };
    let version = command::run(&program.to_string_lossy(), &["--version"])
        .with_context(|| format!("{} isn't running here", program.display()))?;
    ensure!(
        version.starts_with("trireme "),
        "{} is another program",
        program.display()
    );
    let target = &options.target;
    let is_set_up = |part| config(&target.pki, part).exists();
    match target.cluster() {
        // A node has no administrator's kubeconfig that would distinguish it from a machine with local clusters.
        Which::Local(name)
            if target.profile.is_some() || ![Part::Server, Part::Agent].map(is_set_up).contains(&true) =>
        {
            local(&name, program).await
        }
        _ => machine::upgrade(&target.pki, &program).await,
    }
}

async fn local(name: &str, program: PathBuf) -> anyhow::Result<()> {
    let _guard = profile::lock(name)?;
    let cluster = Cluster::open(name)?.with_program(program);
    let access = Access::local(&cluster)?;
    let steps = Steps::begin(&format!("upgrading cluster `{name}`:"));
    let profile = &cluster.profile;
    if profile.topology.is_none() {
        let restart = async {
            cluster.restart(CONTROL_PLANE).await?;
            wait(&access, &format!("{}:{API_PORT}", profile.control_address())).await
        };
        steps.step("upgrading the control plane", restart).await?;
    }
    let machines = [&profile.stores, &profile.servers, &profile.nodes];
    for machine in machines.into_iter().flatten() {
        let address = profile.address_of(machine).to_string();
        if machine.role != Role::Node {
            steps
                .step(
                    &format!("waiting until the others can do without {}", machine.name),
                    spare(&access, &address),
                )
                .await?;
        }
        let restart = async {
            cluster.restart(&machine.name).await?;
            ready(&access, machine, &address).await
        };
        steps
            .step(&format!("upgrading {}", machine.name), restart)
            .await?;
    }
    // The balancer of a local cluster isn't restarted: without it, the API's address would refuse clients.
    steps.finish("servers and nodes run the new release");
    Ok(())
}

async fn ready(access: &Access, machine: &Machine, address: &str) -> anyhow::Result<()> {
    match machine.role {
        Role::Store => {
            let members = access.members()?.context("the store's keys are at hand")?;
            let endpoint = format!("{address}:{CLIENT_PORT}");
            api::wait_for(PATIENCE, || async {
                Ok(match members.status(&endpoint).await {
                    Ok(status) if status.leader != 0 => Ok(()),
                    Ok(_) => Err("it has no leader".to_owned()),
                    Err(error) => Err(explain(&error)),
                })
            })
            .await
        }
        Role::Server => {
            wait(access, &format!("{address}:{API_PORT}")).await?;
            wait(access, &agent(address)).await
        }
        Role::Node => wait(access, &agent(address)).await,
    }
}

fn agent(address: &str) -> String {
    format!("{address}:10250")
}

/// Waits until an API server or an agent reports that it is healthy.
async fn wait(access: &Access, server: &str) -> anyhow::Result<()> {
    let client = access.client_of(server)?;
    let path = if server.ends_with(":10250") {
        "/healthz"
    } else {
        api::READY
    };
    api::wait_for(PATIENCE, || async {
        let request = http::Request::get(path).body(Vec::new())?;
        let answer = api::bounded(client.request_text(request)).await;
        Ok(answer.map(drop).map_err(|error| format!("{server}: {error:#}")))
    })
    .await
}

/// Waits until the store and the API can do without the machine with this address, if that is possible at all.
async fn spare(access: &Access, address: &str) -> anyhow::Result<()> {
    api::wait_for(TURN, || async {
        Ok(can_spare(&Overview::of(access, &[]).await, address))
    })
    .await
}

/// Whether the cluster can do without the machine. The error is the reason.
pub fn can_spare(overview: &Overview, address: &str) -> Result<(), String> {
    let is_here = |part: &str| part.rsplit_once(':').map_or(part, |(host, _)| host) == address;
    let (all, own) = (
        overview.store.len(),
        overview.store.iter().any(|member| is_here(&member.endpoint)),
    );
    let others = overview
        .store
        .iter()
        .filter(|member| member.healthy && !is_here(&member.endpoint));
    let others = others.count();
    // A store with one or two members can't do without any of them. It pauses for a moment.
    if own && all > 2 && others < all / 2 + 1 {
        return Err(format!(
            "only {others} of the other {} members of the store are healthy",
            all - 1
        ));
    }
    let servers = &overview.servers;
    let serving = servers
        .iter()
        .filter(|server| server.healthy && !is_here(&server.name));
    if servers.len() > 1 && serving.count() == 0 {
        return Err("no other API server is ready".to_owned());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::can_spare;
    use crate::operations::overview::{Overview, Part, StoreMember};

    fn cluster(store: &[bool], servers: &[bool]) -> Overview {
        let member = |(number, healthy): (usize, &bool)| StoreMember {
            name: String::new(),
            endpoint: format!("10.0.0.{number}:2379"),
            healthy: *healthy,
            leads: false,
            lag: 0,
            bytes: 0,
            version: String::new(),
            message: None,
        };
        let server = |(number, healthy): (usize, &bool)| Part {
            name: format!("10.0.0.{number}:6443"),
            healthy: *healthy,
            message: None,
        };
        Overview {
            store: store.iter().enumerate().map(member).collect(),
            servers: servers.iter().enumerate().map(server).collect(),
            ..Overview::default()
        }
    }

    #[test]
    fn no_machine_is_stopped_while_the_others_need_it() {
        let spare =
            |store: &[bool], servers: &[bool]| can_spare(&cluster(store, servers), "10.0.0.0").is_ok();
        assert!(spare(&[true, true, true], &[true, true, true]));
        assert!(spare(&[false, true, true], &[false, true, true]));
        assert!(!spare(&[true, true, false], &[true, true, false]));
        assert!(spare(&[true, true, true, true, false], &[true; 5]));
        assert!(!spare(&[true, true, true, false, false], &[true; 5]));
        // Waiting wouldn't help.
        assert!(spare(&[true], &[true]));
        assert!(spare(&[true, true], &[true]));
        // An API server without a member of the store.
        assert!(!spare(&[], &[true, false]));
    }
}
