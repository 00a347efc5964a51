//! How far the machines have come with the desired state, for `trireme status` and `trireme apply`.

use super::order::Order;
use super::record::Record;
use super::state::{Failure, Outcome, Report, State, report_of};
use crate::access::Access;
use anyhow::Context as _;
use diagnosis_core::{Problem, Severity};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;
use serde::Serialize;
use trireme_client::diagnosis::failure;
use trireme_config::flags::Server;
use trireme_config::simulated_nodes::is_simulated;
use trireme_config::store::UPGRADES;

/// How many nodes `status` lists. Those that deviate come first.
const MAX_NODES: usize = 10;
const ID_DIGITS: usize = 8;

/// The revision of the cluster's settings, and the state of each server and agent.
#[derive(Debug, Serialize)]
pub struct Rollout {
    pub revision: u64,
    /// The failure for which this revision has returned to earlier settings.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) undone: Option<Failure>,
    pub(crate) machines: Vec<Progress>,
    /// Where and why the last upgrade by `trireme apply` has failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) failed_upgrade: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) pending_upgrade: Option<PendingUpgrade>,
}

/// An order to upgrade, and the machines that are yet to carry it out.
#[derive(Debug, Serialize)]
pub(crate) struct PendingUpgrade {
    sha256: String,
    machines: Vec<String>,
}

impl PendingUpgrade {
    async fn from_record(record: &Record, nodes: &[Node]) -> anyhow::Result<Option<Self>> {
        let Some(order) = Order::read(&record.store).await? else {
            return Ok(None);
        };
        let all = order.machines(&record.store, nodes).await?.into_iter();
        let machines: Vec<_> = all
            .filter(|machine| machine.outcome.is_none())
            .map(|machine| machine.name)
            .collect();
        let sha256 = order.release.sha256;
        Ok((!machines.is_empty()).then_some(Self { sha256, machines }))
    }

    fn line(&self) -> String {
        let more = if self.machines.len() > MAX_NODES {
            " and others"
        } else {
            ""
        };
        format!(
            "  an upgrade to the digest {:.12} is pending on {}{more}; a file without `release` withdraws it",
            self.sha256,
            self.machines[..self.machines.len().min(MAX_NODES)].join(", ")
        )
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Part {
    Server,
    Node,
}

/// The state of a server or an agent.
#[derive(Debug, Serialize)]
pub(crate) struct Progress {
    pub name: String,
    pub part: Part,
    pub address: String,
    pub id: Option<String>,
    pub release: Option<String>,
    pub standing: Standing,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub drift: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Standing {
    Current,
    /// It has an earlier revision, and may say what it waits for.
    Behind(Option<String>),
    Failed(String),
    /// A kubelet, which doesn't follow the desired state, or a machine that hasn't reported yet.
    Silent,
}

/// Returns the server whose keys `access` has, and its access to the desired state.
pub(crate) fn open(access: &Access) -> anyhow::Result<Option<(Server, Record)>> {
    let Some(server) = access.server_from_here()? else {
        return Ok(None);
    };
    let record = Record::new(&access.env, &server, access.client.clone())?;
    Ok(Some((server, record)))
}

impl Rollout {
    /// Returns `None` away from a server, and for a cluster without a desired state.
    pub async fn for_cluster(access: &Access, nodes: &[Node]) -> anyhow::Result<Option<Self>> {
        let Some((_, record)) = open(access)? else {
            return Ok(None);
        };
        let Some(stored) = record.read().await? else {
            return Ok(None);
        };
        let server_outcomes = record.store.below::<Outcome>(UPGRADES).await?;
        let server_outcomes = server_outcomes.into_iter().map(|note| (note.key, note.content));
        let node_outcomes = nodes
            .iter()
            .filter_map(|node| Some((node.name_any(), report_of(node)?.upgrade?)));
        Ok(Some(Self {
            failed_upgrade: failed_upgrade(server_outcomes.chain(node_outcomes).collect()),
            pending_upgrade: PendingUpgrade::from_record(&record, nodes).await?,
            ..Self::from_record(&record, &stored.state, nodes).await?
        }))
    }

    pub(crate) async fn from_record(record: &Record, state: &State, nodes: &[Node]) -> anyhow::Result<Self> {
        let servers = record
            .servers()
            .await
            .context("failed to read the servers' reports")?;
        let servers = servers.into_iter().map(|server| Progress {
            address: server.address,
            release: Some(server.release).filter(|release| !release.is_empty()),
            ..Progress::new(server.name, Part::Server, server.report, state.revision)
        });
        let nodes = nodes.iter().filter(|node| !is_simulated(&node.metadata));
        let nodes = nodes
            .map(|node| Progress::new(node.name_any(), Part::Node, report_of(node), state.nodes.revision));
        Ok(Self {
            revision: state.revision,
            undone: state.undone.clone(),
            machines: servers.chain(nodes).collect(),
            failed_upgrade: None,
            pending_upgrade: None,
        })
    }

    /// Formats the revision, and a line for each server and for some nodes.
    pub(crate) fn lines(&self, is_ready: impl Fn(&Progress) -> bool) -> Vec<String> {
        let mut lines = vec![format!("settings: revision {}", self.revision)];
        lines.extend(self.undone.iter().map(|failure| format!("  {}", undone(failure))));
        lines.extend(self.failed_upgrade.iter().map(|failure| format!("  {failure}")));
        lines.extend(self.pending_upgrade.iter().map(PendingUpgrade::line));
        let mut machines: Vec<_> = self.machines.iter().collect();
        machines.sort_by_key(|machine| (machine.part, !machine.deviates()));
        let shown = machines
            .iter()
            .filter(|machine| machine.part == Part::Server)
            .count()
            + MAX_NODES;
        for machine in machines.iter().take(shown) {
            let id = machine
                .id
                .as_ref()
                .and_then(|id| id.get(..ID_DIGITS))
                .unwrap_or("-");
            let release = machine.release.as_deref().unwrap_or("-");
            // The last report of a dead machine still says that all is well.
            let state = if machine.standing == Standing::Current && !machine.deviates() && !is_ready(machine)
            {
                "not ready".to_owned()
            } else {
                machine.state()
            };
            lines.push(format!(
                "  {:<30} {id:<ID_DIGITS$}  {release}  {state}",
                machine.title()
            ));
        }
        if machines.len() > shown {
            lines.push(format!(
                "  and {} more nodes; `-o json` lists all",
                machines.len() - shown
            ));
        }
        lines
    }

    /// Returns a warning if machines don't run with the cluster's settings, and aren't about to.
    pub fn problem(&self) -> Option<Problem> {
        let deviating: Vec<_> = self
            .machines
            .iter()
            .filter(|machine| machine.deviates())
            .collect();
        let evidence = deviating.iter().take(MAX_NODES);
        let evidence = evidence.map(|machine| format!("{}: {}", machine.title(), machine.state()));
        let cause = "Not all machines run with the cluster's settings.".to_owned();
        let remedy = "Put the settings that you want into the cluster file, and run `trireme apply -f FILE`.";
        (!deviating.is_empty()).then(|| Problem {
            severity: Severity::Warning,
            ..failure("settings", cause, evidence.collect(), remedy)
        })
    }
}

/// Describes the failure of the newest order, from the machines' last outcomes.
pub(crate) fn failed_upgrade(mut outcomes: Vec<(String, Outcome)>) -> Option<String> {
    let newest = outcomes.iter().map(|(_, outcome)| outcome.order).max()?;
    outcomes.retain(|(_, outcome)| outcome.order == newest && outcome.failure.is_some());
    let (machine, outcome) = outcomes
        .into_iter()
        .min_by_key(|(_, outcome)| outcome.stopped_by.is_some())?;
    let time = Timestamp::from_second(newest / 1000).ok()?;
    Some(format!(
        "the upgrade of {time} has failed on {machine}: {}",
        outcome.failure?
    ))
}

pub(crate) fn undone(failure: &Failure) -> String {
    let Failure {
        revision,
        machine,
        reason,
    } = failure;
    format!("revision {revision} was undone, because it failed on {machine}: {reason}")
}

impl Progress {
    pub(crate) fn new(name: String, part: Part, report: Option<Report>, revision: u64) -> Self {
        let standing = match &report {
            None => Standing::Silent,
            Some(Report {
                failure: Some(failure),
                ..
            }) if failure.revision == revision => Standing::Failed(failure.reason.clone()),
            Some(report) if report.revision == revision => Standing::Current,
            Some(report) => Standing::Behind(report.waiting.clone()),
        };
        Self {
            name,
            part,
            address: report
                .as_ref()
                .map(|report| report.address.clone())
                .unwrap_or_default(),
            id: report.as_ref().map(|report| report.id.clone()),
            release: report.as_ref().map(|report| report.release.clone()),
            standing,
            drift: report.map(|report| report.drift).unwrap_or_default(),
        }
    }

    pub(crate) fn deviates(&self) -> bool {
        !self.drift.is_empty() || matches!(self.standing, Standing::Failed(_))
    }

    pub(crate) fn title(&self) -> String {
        match self.part {
            Part::Server => format!("server {}", self.name),
            Part::Node => format!("node {}", self.name),
        }
    }

    pub(crate) fn state(&self) -> String {
        match &self.standing {
            Standing::Current if self.drift.is_empty() => "up to date".to_owned(),
            Standing::Current => format!("DRIFT in {}", self.drift.join(", ")),
            Standing::Behind(None) => "hasn't taken the settings over yet".to_owned(),
            Standing::Behind(Some(reason)) => format!("waits: {reason}"),
            Standing::Failed(reason) => format!("FAILED, and keeps its former settings: {reason}"),
            Standing::Silent => "doesn't report its settings".to_owned(),
        }
    }
}
