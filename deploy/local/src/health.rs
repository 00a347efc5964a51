//! The state of a local cluster, as text and JSON.

use crate::access;
use crate::cli::Status;
use crate::cluster::{Cluster, fault, pause};
use crate::profile::{self, Machine, Profile, Role};
use crate::simulated;
use crate::visitor::UserAccess;
use serde::Serialize;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;
use trireme_host::output::{explain, printable};
use trireme_machines::access::Access;
use trireme_machines::advice;
use trireme_machines::cli::{Cluster as Which, Output};
use trireme_machines::overview::{self, Overview, Section};

const STOPPED: u8 = 3;
const UNHEALTHY: u8 = 4;
const ABSENT: u8 = 5;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum State {
    Healthy,
    Unhealthy,
    Stopped,
    Absent,
}

impl State {
    /// A stopped cluster has no overview.
    fn of(overview: Option<&Overview>) -> Self {
        match overview {
            None => Self::Stopped,
            Some(overview) if overview.is_healthy() => Self::Healthy,
            Some(_) => Self::Unhealthy,
        }
    }
}

impl From<State> for ExitCode {
    fn from(state: State) -> Self {
        Self::from(match state {
            State::Healthy => 0,
            State::Stopped => STOPPED,
            State::Unhealthy => UNHEALTHY,
            State::Absent => ABSENT,
        })
    }
}

#[derive(Debug, Serialize)]
struct Report<'a> {
    profile: &'a str,
    state: State,
    #[serde(skip_serializing_if = "Option::is_none")]
    server: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    context: Option<String>,
    components: Vec<Component>,
    /// The injected faults that are currently active.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    faults: Vec<String>,
    /// The state of the store, API servers and nodes. `None` unless the cluster is running.
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster: Option<Overview>,
}

#[derive(Debug, Serialize)]
struct Component {
    name: String,
    address: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pid: Option<i32>,
    healthy: bool,
    /// Why the component is unhealthy.
    #[serde(skip_serializing_if = "Option::is_none")]
    message: Option<String>,
}

/// Prints the cluster's state and returns the matching exit code.
pub async fn status(options: &Status) -> anyhow::Result<ExitCode> {
    let name = match options.target.cluster() {
        Which::Local(name) => name,
        Which::Any(_) => return elsewhere(options).await,
    };
    let report = report(&name).await?;
    match options.output {
        Output::Json => println!("{}", serde_json::to_string_pretty(&report)?),
        Output::Text => print(&report),
    }
    Ok(report.state.into())
}

async fn report(name: &str) -> anyhow::Result<Report<'_>> {
    if let Some(cluster) = simulated::Cluster::find(name)? {
        return examine_simulated(name, &cluster).await;
    }
    Ok(match UserAccess::of(name)? {
        Some(visitor) => visit(name, &visitor).await?,
        None if Profile::load(name)?.is_none() => Report {
            profile: name,
            state: State::Absent,
            server: None,
            context: None,
            components: Vec::new(),
            faults: Vec::new(),
            cluster: None,
        },
        None => examine(name, &Cluster::open(name)?).await,
    })
}

async fn examine_simulated<'a>(name: &'a str, cluster: &simulated::Cluster) -> anyhow::Result<Report<'a>> {
    let process = cluster.process();
    let (overview, said) = if process.is_some() {
        let access = Access::remote(&cluster.entry()?)?;
        let (overview, said) = tokio::join!(
            Overview::for_status(&access, &[]),
            overview::answers(&access.client)
        );
        (Some(overview), said)
    } else {
        (None, Err("not running".to_owned()))
    };
    Ok(Report {
        profile: name,
        state: State::of(overview.as_ref()),
        server: Some(format!("https://{}", cluster.api_address())),
        context: Some(profile::context(name)),
        components: vec![Component {
            name: simulated::PROCESS.to_owned(),
            address: cluster.api_address().ip().to_string(),
            pid: process.map(|identity| identity.pid),
            healthy: said.is_ok(),
            message: said.err(),
        }],
        faults: Vec::new(),
        cluster: overview,
    })
}

/// Builds the report for a non-root user, who can't see processes or faults.
async fn visit<'a>(name: &'a str, visitor: &UserAccess) -> anyhow::Result<Report<'a>> {
    let overview = if visitor.is_stopped() {
        None
    } else {
        Some(Overview::for_status(&visitor.access()?, &[]).await)
    };
    Ok(Report {
        profile: name,
        state: State::of(overview.as_ref()),
        server: Some(format!("https://{}", visitor.entry.server)),
        context: Some(visitor.context.clone()),
        components: Vec::new(),
        faults: Vec::new(),
        cluster: overview,
    })
}

/// Prints the state of a cluster that isn't a local one, and returns the matching exit code.
async fn elsewhere(options: &Status) -> anyhow::Result<ExitCode> {
    let access = access::open(&options.target)?;
    let mut overview = Overview::for_status(&access, &[]).await;
    if let Some(server) = access.own_server()? {
        overview.seen_from(&server.address.to_string());
    }
    let state = if overview.is_healthy() {
        State::Healthy
    } else {
        State::Unhealthy
    };
    match options.output {
        Output::Json => println!("{}", serde_json::to_string_pretty(&overview)?),
        Output::Text => println!(
            "cluster: {state:?}\n{}",
            advice::text(&overview.lines().join("\n"))
        ),
    }
    Ok(state.into())
}

/// Returns the cluster's state as one word, for `trireme profile list`.
pub async fn word(name: &str) -> anyhow::Result<&'static str> {
    Ok(match report(name).await?.state {
        State::Healthy => "healthy",
        State::Unhealthy => "unhealthy",
        State::Stopped => "stopped",
        State::Absent => "absent",
    })
}

/// Returns the state of each component by its name: `healthy`, or else what is wrong.
pub async fn of_components(cluster: &Cluster) -> BTreeMap<String, String> {
    let components = examine(&cluster.profile.name, cluster).await.components;
    let state = |component: Component| {
        (
            component.name,
            component.message.unwrap_or_else(|| "healthy".to_owned()),
        )
    };
    components.into_iter().map(state).collect()
}

async fn overview(cluster: &Cluster) -> Option<Overview> {
    let profile = &cluster.profile;
    let keys: Vec<PathBuf> = profile
        .servers
        .iter()
        .chain(&profile.stores)
        .map(|machine| profile.directory_of(machine).join("root/etc/trireme"))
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

async fn examine<'a>(name: &'a str, cluster: &Cluster) -> Report<'a> {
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
                "paused; `trireme unpause -p {}` resumes it",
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
    Report {
        profile: name,
        state,
        server: Some(format!("https://{}", crate::enclosure::api_address(profile))),
        context: Some(profile.context()),
        components,
        faults: fault::list(profile).unwrap_or_else(|error| vec![explain(&error)]),
        cluster: overview,
    }
}

fn print(report: &Report<'_>) {
    println!("cluster `{}`: {:?}", report.profile, report.state);
    if report.state == State::Absent {
        println!("{}", profile::how_to_create(report.profile));
    }
    if let (Some(server), Some(context)) = (&report.server, &report.context) {
        println!("API server {server}, kubectl context `{context}`");
    }
    for component in &report.components {
        let pid = component
            .pid
            .map_or_else(|| "-".to_owned(), |pid| pid.to_string());
        println!(
            "  {:<24} {:<15} pid {:<8} {}",
            component.name,
            component.address,
            pid,
            printable(component.message.as_deref().unwrap_or("healthy"))
        );
    }
    for line in report.cluster.iter().flat_map(Overview::lines) {
        println!("{}", advice::text(&line));
    }
    for fault in &report.faults {
        println!("  fault: {fault}");
    }
}
