//! `trireme doctor`: checks a machine and its cluster, and says how to repair each problem.
//! `init`, `join` and `restore` run the same checks before they change anything.
//!
//! Each module gathers facts and evaluates them with pure functions. Trials run in scratch namespaces.
//! Whatever can't be determined is reported as unknown.

mod certificates;
mod cluster;
mod disks;
mod finding;
mod firewall;
mod interference;
mod network;
mod ports;
mod programs;
mod runtime;
mod servers;
mod subject;
mod system;
mod trials;

pub use network::choose_pod_range;
pub use subject::{Node, Subject};

use crate::cli::Output;
use crate::discovery;
use crate::given_flags::GivenFlags;
use anyhow::{bail, ensure};
use clap::Args;
use finding::{Finding, Verdict};
use network::RANGES;
use serde_json::json;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use trireme_client::advice::{self, Names};
use trireme_config::flags::{AgentRuntime, ClusterNetwork, Cni};
use trireme_config::kubeconfig::Source;
use trireme_config::machine::{Directories, Part};
use trireme_host::ip;

/// Exit code if a check finds an error. `trireme status` uses the same code for an unhealthy cluster.
const HAS_ERRORS: u8 = 4;

#[derive(Debug, Args)]
pub struct Doctor {
    /// Name or address of a server that this machine is going to join [default: check for `trireme init`]
    #[arg(value_name = "ADDRESS")]
    server: Option<String>,
    /// This machine is going to join as a server
    #[arg(long = "server", requires = "server")]
    as_server: bool,
    /// This machine is going to join as a store member
    #[arg(long = "store", requires = "server", conflicts_with = "as_server")]
    as_store: bool,
    /// This server is going to run no pods
    #[arg(long)]
    no_node: bool,
    /// Address that this machine is going to use [default: the source address of its connections]
    #[arg(long)]
    address: Option<IpAddr>,
    /// Check only the cluster of this kubeconfig, and not this machine
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// Check only the cluster of this context, and not this machine
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    /// Format of the report
    #[arg(short, long, value_enum, default_value_t)]
    output: Output,
    #[command(flatten)]
    directories: Directories,
    #[command(flatten)]
    network: ClusterNetwork,
    #[command(flatten)]
    runtime: AgentRuntime,
    /// The flags that the user gave, as opposed to defaults.
    #[arg(skip)]
    pub given: GivenFlags,
}

/// Runs all checks, prints the findings and returns the exit code.
///
/// # Errors
/// Fails if the machine's configuration can't be read, or the flags don't apply to it.
pub async fn run(options: &Doctor) -> anyhow::Result<ExitCode> {
    let directories = &options.directories;
    let source = Source {
        file: options.kubeconfig.clone(),
        context: options.context.clone(),
    };
    let findings = match Some(source).filter(Source::is_given) {
        Some(source) => {
            advice::set(Names {
                trireme: source.flags(),
                kubectl: source.flags(),
                is_local: false,
            });
            ensure!(
                !options.describes_machine(),
                "--kubeconfig or --context checks only the cluster; omit the flags for this machine"
            );
            let (mut findings, subject) = cluster::examine(&source, Subject::default()).await?;
            findings.extend(servers::examine(&subject).await);
            findings.push(programs::kubectl());
            findings
        }
        None => {
            let mut subject = options.subject()?;
            let mut cluster_findings = Vec::new();
            if subject.pki.is_some() && directories.admin().exists() {
                (cluster_findings, subject) =
                    cluster::examine(&Source::from_file(&directories.admin()), subject).await?;
            } else if subject.pki.is_some() && subject.node.is_some() {
                cluster_findings.push(cluster::own_node(&directories.node()?).await);
            }
            let certificate_findings = match subject.pki {
                Some(_) => certificates::examine(directories).await?,
                None => Vec::new(),
            };
            [
                options.examine_machine(subject).await,
                certificate_findings,
                cluster_findings,
            ]
            .concat()
        }
    };
    let count = |verdict| {
        findings
            .iter()
            .filter(|finding| finding.verdict == verdict)
            .count()
    };
    let [errors, warnings, unknown] = [Verdict::Error, Verdict::Warning, Verdict::Unknown].map(count);
    match options.output {
        Output::Json => {
            let report =
                json!({"checks": findings, "errors": errors, "warnings": warnings, "unknown": unknown});
            println!("{}", serde_json::to_string_pretty(&report)?);
        }
        Output::Text => {
            findings.iter().for_each(|finding| println!("{finding}"));
            println!("errors: {errors}, warnings: {warnings}, unknown: {unknown}");
        }
    }
    Ok(ExitCode::from(if errors == 0 { 0 } else { HAS_ERRORS }))
}

impl Doctor {
    /// Checks this machine. A new one is checked with the pod range that it would get.
    async fn examine_machine(&self, mut subject: Subject) -> Vec<Finding> {
        if subject.pki.is_some() || self.given.contains("pod-cidr") {
            return examine(&subject).await;
        }
        if self.server.is_some() {
            let mut findings = examine(&subject).await;
            if let Some(guess) = findings.iter_mut().find(|finding| finding.check == RANGES.0) {
                *guess = RANGES.unknown("`trireme join` checks the cluster's; to check them now, give --pod-cidr and --service-cidr");
            }
            return findings;
        }
        let address = subject.address;
        let data = &self.directories.server_data;
        let note = (subject.network.as_mut()).and_then(|network| choose_pod_range(network, address, data));
        let mut findings = examine(&subject).await;
        findings.extend(note.map(|note| RANGES.ok(note)));
        findings
    }

    /// Whether any flag describes a planned setup of this machine.
    fn describes_machine(&self) -> bool {
        let has_network = json!(self.network) != json!(ClusterNetwork::default());
        self.server.is_some()
            || self.address.is_some()
            || self.no_node
            || has_network
            || self.runtime != AgentRuntime::default()
    }

    /// Describes the machine from its saved configuration, or from the flags if it isn't set up.
    fn subject(&self) -> anyhow::Result<Subject> {
        let directories = &self.directories;
        let has = |part| directories.config(part).try_exists();
        let server = has(Part::Server)?.then(|| directories.server()).transpose()?;
        let agent = has(Part::Agent)?.then(|| directories.node()).transpose()?;
        if server.is_some() || agent.is_some() {
            ensure!(
                !self.describes_machine(),
                "this machine is part of a cluster already; `trireme doctor` without arguments checks it as it is set up"
            );
            return Ok(Subject::for_machine(
                &directories.pki,
                server.as_ref(),
                agent.as_ref(),
            ));
        }
        let first = self.server.as_deref().map(discovery::with_port);
        let is_server = self.as_server || first.is_none();
        let detected = || ip::towards(first.as_deref().unwrap_or(ip::ELSEWHERE)).ok();
        let node = Node {
            data: directories.agent_data.clone(),
            runtime: self.runtime.clone(),
        };
        Ok(Subject {
            address: self.address.or_else(detected),
            listen: Subject::default_listen(is_server),
            member: (is_server || self.as_store).then(|| directories.server_data.clone()),
            node: (!self.as_store && !self.no_node).then_some(node),
            network: Some(self.network.clone()),
            servers: first.into_iter().collect(),
            ..Subject::default()
        })
    }
}

async fn examine(subject: &Subject) -> Vec<Finding> {
    // A machine that doesn't know its cluster's network yet is tried for the default one.
    let network = subject.network.clone().unwrap_or_default();
    let node = subject.node.as_ref().map(|node| {
        let data = (!node.runtime.is_external()).then_some(node.data.as_path());
        trials::node(network.cni, network.pod_cidr.v6.is_some(), data)
    });
    let findings = [
        programs::examine(subject),
        match &subject.node {
            Some(node) => vec![runtime::examine(node).await],
            None => Vec::new(),
        },
        trials::examine(node.as_ref()),
        system::examine(subject),
        interference::examine(subject),
        disks::examine(subject),
        network::examine(subject),
        ports::examine(subject),
        vec![firewall::examine(subject)],
        servers::examine(subject).await,
    ];
    findings.concat()
}

/// Runs all checks for a machine that is about to be set up, and prints the warnings.
///
/// # Errors
/// Fails if any check finds an error. The message lists all of them.
pub async fn require(subject: &Subject) -> anyhow::Result<()> {
    enforce(&examine(subject).await)
}

/// Like [`require`], for a machine on which the program that is about to be replaced still has the ports.
///
/// # Errors
/// Fails if any other check finds an error.
pub async fn require_except_ports(subject: &Subject) -> anyhow::Result<()> {
    let mut findings = examine(subject).await;
    findings.retain(|finding| finding.check != ports::PORTS.0);
    enforce(&findings)
}

/// Runs only the checks that are essential for starting.
/// A full disk or an unreachable server must not prevent a start.
///
/// # Errors
/// Fails in the same cases as [`require`].
pub async fn require_to_start(subject: &Subject) -> anyhow::Result<()> {
    let mut findings = vec![network::address(subject)];
    findings.extend(subject.node.as_ref().map(programs::for_node));
    findings.retain(|finding| finding.verdict == Verdict::Error);
    enforce(&findings)
}

/// # Errors
/// Fails if `address` is IPv6, or if there is none and the machine has only IPv6.
pub fn require_ipv4(address: Option<IpAddr>) -> anyhow::Result<()> {
    enforce(network::family(address).as_slice())
}

/// # Errors
/// Fails if another program uses a port that the server or the agent needs.
pub fn require_ports(subject: &Subject) -> anyhow::Result<()> {
    enforce(&ports::examine(subject))
}

/// # Errors
/// Fails if a program is missing that local clusters need.
pub fn require_for_local_clusters(checks_kubectl: bool) -> anyhow::Result<()> {
    // A cluster runs without kubectl, which sudo may hide. Standard output may be JSON.
    let kubectl = checks_kubectl.then(programs::kubectl);
    if let Some(kubectl) = kubectl.filter(|found| found.verdict == Verdict::Warning) {
        eprintln!("{kubectl}");
    }
    let mut findings = vec![programs::for_local_clusters()];
    findings.extend(system::lack_of_cgroups());
    enforce(&findings)
}

/// Checks the runtime, the kernel and nft for the nodes of a new local cluster in the directory `data`.
///
/// # Errors
/// Fails if the nodes can't work. Warnings go to standard error.
pub fn require_for_local_nodes(cni: Cni, is_dual_stack: bool, data: &Path) -> anyhow::Result<()> {
    let mut findings = trials::examine(Some(&trials::node(cni, is_dual_stack, Some(data))));
    findings.push(runtime::own());
    for warning in findings.extract_if(.., |finding| finding.verdict == Verdict::Warning) {
        eprintln!("{warning}");
    }
    enforce(&findings)
}

/// Whether this process's root is an ordinary user of the machine.
pub fn is_rootless() -> bool {
    nodeagent_server::Cgroups::is_rootless()
}

pub fn is_installed(program: &str) -> bool {
    programs::find(program).is_some()
}

/// Prints a warning for the first of `directories` that is low on disk space.
pub fn warn_of_low_space(directories: impl IntoIterator<Item = PathBuf>) {
    let low = directories
        .into_iter()
        .map(|directory| disks::examine_space(&directory))
        .find(|finding| matches!(finding.verdict, Verdict::Warning | Verdict::Error));
    if let Some(finding) = low {
        println!("{finding}");
    }
}

fn enforce(findings: &[Finding]) -> anyhow::Result<()> {
    let with = |verdict| findings.iter().filter(move |finding| finding.verdict == verdict);
    with(Verdict::Warning).for_each(|finding| println!("{finding}"));
    let errors: Vec<String> = with(Verdict::Error).map(ToString::to_string).collect();
    if !errors.is_empty() {
        bail!("this machine can't run a cluster yet:\n{}", errors.join("\n"));
    }
    Ok(())
}
