//! Examines the processes and the machines of a cluster.

use crate::cluster::{Cluster, fault, pause};
use crate::driver::report::{Component, Report, State};
use crate::profile::{Machine, Profile, Role};
use std::path::PathBuf;
use trireme_host::output::explain;
use trireme_machines::overview::{self, Overview, Section};

async fn overview(cluster: &Cluster) -> Option<Overview> {
    let profile = &cluster.profile;
    let keys: Vec<PathBuf> = profile
        .servers
        .iter()
        .chain(&profile.stores)
        .map(|machine| profile.config_directory(machine))
        .collect();
    Some(Overview::for_status(&cluster.access().ok()?, &keys).await)
}

/// Checks that a machine's store member, API server and node are healthy.
fn is_well(
    profile: &Profile,
    machine: &Machine,
    address: &str,
    overview: Option<&Overview>,
) -> Result<(), String> {
    let overview = overview.ok_or("unknown: the cluster's API isn't running")?;
    if machine.role.is_control_plane() {
        overview.is_well(address).map_err(|error| error.to_string())?;
    }
    if machine.role == Role::Store {
        return Ok(());
    }
    if let Some(reason) = overview.unknown.get(&Section::Nodes) {
        return Err(format!("unknown: {reason}"));
    }
    if machine.role == Role::Simulator {
        let zone = overview.simulated_nodes.get(&profile.zone_of(machine));
        let ready = zone.map_or(0, |zone| zone.ready);
        let wanted = profile.share_of(machine);
        let is_ready = ready >= usize::from(wanted);
        return is_ready
            .then_some(())
            .ok_or_else(|| format!("{ready} of its {wanted} simulated nodes are ready"));
    }
    let node = overview.nodes.iter().find(|node| node.name == machine.name);
    node.ok_or("it has not joined")?
        .message
        .clone()
        .map_or(Ok(()), Err)
}

pub async fn examine(cluster: &Cluster) -> Report {
    let profile = &cluster.profile;
    let paused = pause::is_paused(&cluster.profile);
    let runs = |name: &str| cluster.processes.find(name);
    let is_stopped = cluster.components().iter().all(|(name, _)| runs(name).is_none());
    let own_address = async { overview::answers(&cluster.client().map_err(|error| explain(&error))?).await };
    let (overview, api) = match (is_stopped, paused) {
        (false, false) => tokio::join!(overview(cluster), own_address),
        _ => (None, Ok(())),
    };
    let component = |(name, address): (String, std::net::Ipv4Addr)| {
        let process = runs(&name);
        let address = address.to_string();
        let said = match profile.machine(&name) {
            _ if process.is_none() => Err("not running".to_owned()),
            _ if paused => Err(format!(
                "paused; `trireme profile unpause -p {}` resumes it",
                profile.name
            )),
            Some(machine) => is_well(profile, machine, &address, overview.as_ref()),
            None => api.clone(),
        };
        Component {
            name,
            address,
            pid: process.map(|identity| identity.pid),
            healthy: said.is_ok(),
            message: said.err(),
        }
    };
    let components: Vec<Component> = cluster.components().into_iter().map(component).collect();
    let state = if is_stopped {
        State::Stopped
    } else if components.iter().all(|component| component.healthy)
        && overview.as_ref().is_some_and(Overview::is_healthy)
    {
        State::Healthy
    } else {
        State::Unhealthy
    };
    let mut faults = fault::list(profile).unwrap_or_else(|error| vec![explain(&error)]);
    if let (Some(_), Ok(()), Ok(client)) = (&overview, &api, cluster.client()) {
        match chaos_runner::drain::drained(&client).await {
            Ok(nodes) => faults.extend(nodes.iter().map(|node| format!("{node} is drained"))),
            Err(error) => eprintln!("warning: a node may be drained: {}", explain(&error)),
        }
    }
    Report {
        state,
        components,
        faults,
        ..Report::new(&profile.name, &crate::sandbox::api_address(profile), overview)
    }
}
