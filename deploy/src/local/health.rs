//! The state of a local cluster, as text and JSON.

use crate::api;
use crate::founding::cli::Cluster as Which;
use crate::local::cli::{Output, Status};
use crate::local::cluster::Cluster;
use crate::local::fault;
use crate::local::profile::{self, Profile, Role};
use crate::minikube::pause;
use crate::operations::access::Access;
use crate::operations::leaders;
use crate::operations::overview::Overview;
use crate::output::explain;
use serde::Serialize;
use std::path::PathBuf;
use std::process::ExitCode;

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

#[derive(Debug, Serialize)]
struct Report<'a> {
    profile: &'a str,
    state: State,
    #[serde(skip_serializing_if = "Option::is_none")]
    server: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    context: Option<String>,
    components: Vec<Component>,
    /// What `trireme fault` has done.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    faults: Vec<String>,
    /// What the cluster reports while it is running.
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
    /// Why it isn't healthy.
    #[serde(skip_serializing_if = "Option::is_none")]
    message: Option<String>,
}

/// Prints the state and gives the exit code that stands for it.
///
/// # Errors
/// When the profile can't be read.
pub async fn status(options: &Status) -> anyhow::Result<ExitCode> {
    let name = match options.target.cluster() {
        Which::Local(name) => name,
        Which::Any(_) => return elsewhere(options).await,
    };
    let name = &*name;
    let report = match Profile::load(name)? {
        None => Report {
            profile: name,
            state: State::Absent,
            server: None,
            context: None,
            components: Vec::new(),
            faults: Vec::new(),
            cluster: None,
        },
        Some(_) => {
            let cluster = Cluster::open(name)?;
            let mut report = examine(name, &cluster).await;
            if report.state != State::Stopped && !pause::is_paused(&cluster.profile) {
                report.cluster = overview(&cluster).await;
                if !report.cluster.as_ref().is_some_and(Overview::has_working_leaders) {
                    report.state = State::Unhealthy;
                }
            }
            report
        }
    };
    match options.output {
        Output::Json => println!("{}", serde_json::to_string_pretty(&report)?),
        Output::Text => print(&report),
    }
    Ok(ExitCode::from(match report.state {
        State::Healthy => 0,
        State::Stopped => STOPPED,
        State::Unhealthy => UNHEALTHY,
        State::Absent => ABSENT,
    }))
}

/// The same for a cluster that isn't a local one.
async fn elsewhere(options: &Status) -> anyhow::Result<ExitCode> {
    let overview = Overview::of(&Access::open(&options.target)?, &[]).await;
    match options.output {
        Output::Json => println!("{}", serde_json::to_string_pretty(&overview)?),
        Output::Text => overview.lines().iter().for_each(|line| println!("{line}")),
    }
    Ok(ExitCode::from(if overview.is_healthy() { 0 } else { UNHEALTHY }))
}

/// In one word, for lists of clusters.
pub async fn word(cluster: &Cluster) -> &'static str {
    match examine(&cluster.profile.name, cluster).await.state {
        State::Healthy if leaders_work(cluster).await.is_ok() => "healthy",
        State::Healthy | State::Unhealthy => "unhealthy",
        State::Stopped => "stopped",
        State::Absent => "absent",
    }
}

async fn leaders_work(cluster: &Cluster) -> anyhow::Result<()> {
    leaders::wait(&cluster.client()?, leaders::HANDOVER).await
}

async fn overview(cluster: &Cluster) -> Option<Overview> {
    let profile = &cluster.profile;
    let keys: Vec<PathBuf> = profile
        .servers
        .iter()
        .chain(&profile.stores)
        .map(|machine| profile.folder_of(machine).join("root/etc/trireme"))
        .collect();
    Some(Overview::of(&Access::local(cluster).ok()?, &keys).await)
}

async fn examine<'a>(name: &'a str, cluster: &Cluster) -> Report<'a> {
    let (profile, client) = (&cluster.profile, cluster.client());
    let runs = |name: &str| cluster.processes.find(name);
    let (mut answers, paused) = (false, pause::is_paused(profile));
    let mut components = Vec::new();
    for (name, address) in cluster.components() {
        let machine = profile.machine(&name);
        let said = match (&client, machine) {
            _ if runs(&name).is_none() => Err("not running".to_owned()),
            _ if paused => Err(format!(
                "paused; `trireme unpause -p {}` resumes it",
                profile.name
            )),
            (Err(error), _) => Err(explain(error)),
            // The first of all: the API's own address.
            (Ok(client), None) => {
                let asked = api::healthy(client).await;
                answers = asked.is_ok();
                asked.map_err(|error| explain(&error))
            }
            // It isn't a node. The store's report contains its state.
            (_, Some(machine)) if machine.role == Role::Store => Ok(()),
            (Ok(client), _) if answers => api::node_ready(client, &name)
                .await
                .unwrap_or_else(|error| Err(explain(&error))),
            _ => Err("unknown: the API server does not answer".to_owned()),
        };
        components.push(Component {
            address: address.to_string(),
            pid: runs(&name).map(|identity| identity.pid),
            name,
            healthy: said.is_ok(),
            message: said.err(),
        });
    }
    let state = if components.iter().all(|component| component.healthy) {
        State::Healthy
    } else if components.iter().all(|component| component.pid.is_none()) {
        State::Stopped
    } else {
        State::Unhealthy
    };
    Report {
        profile: name,
        state,
        server: Some(format!("https://{}", profile.api_address())),
        context: Some(profile.context()),
        components,
        faults: fault::list(profile).unwrap_or_else(|error| vec![explain(&error)]),
        cluster: None,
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
            component.message.as_deref().unwrap_or("healthy")
        );
    }
    for line in report.cluster.iter().flat_map(Overview::lines) {
        println!("{line}");
    }
    for fault in &report.faults {
        println!("  fault: {fault}");
    }
}
