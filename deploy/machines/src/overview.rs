//! The state of a cluster: store with quorum, leader and lag, API servers, leaders, nodes,
//! certificates, the last backup.
//!
//! Each component is queried directly, so that an unreachable one is shown as such. Whatever can't be
//! determined is recorded as unknown. [`problems`] adds this to the API server's diagnosis, [`verdict`] and
//! [`regions`] evaluate the result, and [`text`] formats it.
//!
//! A dead API server counts until it is removed, and then until its lease expires, because the Service `kubernetes`
//! still sends clients there. A machine without a region may be in any.

mod problems;
mod regions;
mod round_trips;
mod servers;
mod store;
#[cfg(test)]
mod tests;
mod text;
mod verdict;

pub use store::{StoreMember, store};
pub use trireme_client::status::answers;
pub use verdict::{MachineNeeded, MachineUnhealthy};

use crate::access::Access;
use crate::cluster_record;
use crate::desired::rollout::Rollout;
use crate::desired::state::report_of;
use apiserver_server::store_health::{Quorum, Size, Topology};
use diagnosis_core::Report;
use diagnosis_core::size::SIZE;
use futures::future::{BoxFuture, maybe_done};
use k8s_openapi::api::core::v1::Node;
use kube::api::{Api, ListParams};
use kuberules::status::node_readiness;
use serde::Serialize;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::pin::pin;
use trireme_backup::{last_backup, progress};
use trireme_client::diagnosis;
use trireme_client::leaders::{self, Leader};
use trireme_client::status::{Depth, Reports};
use trireme_config::api;
use trireme_config::flags::Location;
use trireme_config::identity::Identity;
use trireme_config::pki::Pki;
use trireme_config::simulated_nodes::is_simulated;
use trireme_host::output::explain;

/// What to tell the user of a server that the cluster no longer lists.
pub(crate) const AFTER_REMOVAL: &str = "It was removed, or the cluster was recovered without it. To join again, first \
                                        run `trireme leave --force --keep-volumes`";

#[derive(Debug, Default, Serialize)]
pub struct Overview {
    /// Only a server knows it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub identity: Option<Identity>,
    /// The store members, sorted by name.
    pub store: Vec<StoreMember>,
    pub quorum: Quorum,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topology: Option<Shape>,
    /// Without a quorum, the running member with the most writes. Only [`Overview::for_status`] on a server fills
    /// this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub best_survivor: Option<String>,
    /// The store's alarms, such as `NOSPACE`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub alarms: Vec<String>,
    /// The API servers, including those that are down.
    pub servers: Vec<Part>,
    pub leaders: Vec<Leader>,
    /// The nodes that run containers.
    pub nodes: Vec<Part>,
    /// The simulated nodes, counted by zone. Those without a zone are under the empty name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub simulated_nodes: BTreeMap<String, NodeCount>,
    /// Round-trip times between store members. Only [`Overview::for_status`] fills this field and `regions`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub round_trips: Vec<round_trips::RoundTrip>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub regions: Vec<regions::Region>,
    /// The cluster's desired state, and how far each machine has come.
    /// Only [`Overview::for_status`] on a server fills this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub settings: Option<Rollout>,
    /// The certificates on this machine, sorted by expiry.
    pub certificates: Vec<Certificate>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_backup: Option<last_backup::Record>,
    /// When and where backups are taken.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup_schedule: Option<String>,
    /// The address of the server on which the command runs, if the cluster doesn't list it. Only
    /// [`Overview::seen_from`] fills this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unlisted_server: Option<String>,
    /// The API server's diagnosis, with the problems that were seen from here.
    /// Only [`Overview::for_status`] includes workloads.
    pub diagnosis: Report,
    /// How many problems the API server itself has reported.
    #[serde(skip)]
    pub diagnosed: Option<usize>,
    /// The sections that couldn't be determined, each with the reason. Their fields are empty.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub unknown: BTreeMap<Section, String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Section {
    Store,
    Servers,
    Leaders,
    Nodes,
    Settings,
    LastBackup,
    Diagnosis,
}

/// Why no API server can be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ApiUnavailable {
    #[error("no quorum of the store can be reached")]
    NoQuorum,
    #[error("no API server answers")]
    NoServer,
}

/// What the cluster is meant to consist of, and what it has.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct Shape {
    #[serde(flatten)]
    pub wanted: Topology,
    /// The machines that belong to the cluster, dead or alive.
    pub present: Size,
    pub below_size: bool,
}

/// An API server or a node.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Part {
    /// `host:port` of an API server, or the name of a node.
    pub name: String,
    pub healthy: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// The name of an API server's machine.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub machine: Option<String>,
    /// The version of Trireme. A kubelet has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub release: Option<String>,
    #[serde(flatten)]
    pub place: Location,
    /// Whether the node accepts ordinary pods when it is ready.
    #[serde(skip)]
    pub takes_pods: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct NodeCount {
    pub ready: usize,
    pub total: usize,
}

#[derive(Debug, Serialize)]
pub struct Certificate {
    pub name: String,
    pub ends: String,
}

impl Overview {
    /// Queries all components. `keys` lists the PKI directories of additional servers whose
    /// certificates are checked.
    pub fn read<'a>(access: &'a Access, keys: &'a [PathBuf]) -> BoxFuture<'a, Self> {
        Box::pin(Self::examine(access, keys, Depth::Cluster))
    }

    /// Also diagnoses the workloads, measures round-trip times between members, and evaluates the
    /// loss of each region.
    pub fn for_status<'a>(access: &'a Access, keys: &'a [PathBuf]) -> BoxFuture<'a, Self> {
        Box::pin(Self::examine(access, keys, Depth::Status))
    }

    async fn examine(access: &Access, keys: &[PathBuf], depth: Depth) -> Self {
        // The API server waits for the same silent members as this command, so both wait at the same time.
        let mut early = pin!(maybe_done(Reports::request(&access.client, depth)));
        let mut parts = pin!(Self::from_parts(access, depth));
        let (mut overview, client) = tokio::select! {
            found = &mut parts => found,
            () = &mut early => parts.await,
        };
        match client {
            Ok(client) => {
                early.as_mut().await;
                let reports = match early.take_output() {
                    Some(reports) if !reports.fail_cluster() || !overview.is_healthy() => reports,
                    // The parts worked after the reports were made, as after a change of leaders.
                    _ => Reports::request(&client, depth).await,
                };
                overview.add_reports(reports);
            }
            Err(reason) => overview.lacks_diagnosis(&diagnosis::Error::Unavailable(reason.to_string())),
        }
        overview.add_own_problems();
        let record = access
            .keys
            .as_deref()
            .and_then(|keys| cluster_record::file(keys).load().ok()?);
        overview.identity = record.map(|record| record.identity);
        overview.certificates = certificates(access.keys.iter().chain(keys));
        overview
    }

    async fn from_parts(access: &Access, depth: Depth) -> (Self, Result<kube::Client, ApiUnavailable>) {
        let (mut overview, client) = Self::for_control_plane(access).await;
        match &client {
            Ok(client) => {
                let (leaders, nodes, backup, schedule) = tokio::join!(
                    leaders::within(client, leaders::HANDOVER_TIMEOUT),
                    nodes(client),
                    last_backup::last(client),
                    progress::examine(client)
                );
                overview.leaders = leaders;
                let nodes = overview.or_unknown(Section::Nodes, nodes);
                if depth == Depth::Status {
                    overview.settings =
                        overview.or_unknown(Section::Settings, Rollout::for_cluster(access, &nodes).await);
                }
                for node in nodes {
                    overview.add_node(node);
                }
                overview.last_backup = overview.or_unknown(Section::LastBackup, backup);
                if let Some((schedule, problems)) = overview.or_unknown(Section::LastBackup, schedule) {
                    overview.backup_schedule = Some(schedule);
                    overview.diagnosis.problems.extend(problems);
                }
            }
            Err(reason) => {
                let sections = [Section::Leaders, Section::Nodes, Section::LastBackup];
                overview
                    .unknown
                    .extend(sections.map(|section| (section, reason.to_string())));
            }
        }
        if depth == Depth::Status {
            overview.round_trips = round_trips::measure(access, &overview).await;
            overview.regions = regions::evaluate(&overview);
            if let Some(keys) = access.keys.as_deref().filter(|_| overview.quorum == Quorum::Lost) {
                overview.best_survivor = crate::survivors::best_running(&access.env, keys).await;
            }
        }
        (overview, client)
    }

    /// Queries only the store and the API servers.
    /// Also returns a client for a working API server, or the reason why there is none.
    pub fn for_control_plane(access: &Access) -> BoxFuture<'_, (Self, Result<kube::Client, ApiUnavailable>)> {
        Box::pin(async move {
            let mut overview = Self::default();
            let (health, listed) = tokio::join!(store::health(access), servers::probe_listed(access));
            let health = overview.or_unknown(Section::Store, health.map(Some));
            overview.servers =
                servers::complete(access, listed.as_deref().unwrap_or_default(), health.as_ref()).await;
            if let Some(health) = health {
                overview.store = store::members(&health);
                overview.diagnosis.problems = apiserver_server::store_problems(&health);
                let mut problems = overview.diagnosis.problems.iter();
                let below_size =
                    problems.any(|problem| problem.rule == SIZE && diagnosis::fails_cluster(problem));
                overview.topology = health.topology.map(|wanted| Shape {
                    wanted,
                    present: Size::of(&health.machines),
                    below_size,
                });
                (overview.quorum, overview.alarms) = (health.quorum, health.alarms);
            }
            let ready = overview.servers.iter().find(|server| server.healthy);
            let client = match (&listed, ready) {
                _ if overview.quorum == Quorum::Lost => Err(ApiUnavailable::NoQuorum),
                (Ok(_), _) => Ok(access.client.clone()),
                (Err(_), Some(ready)) => access.client_of(&ready.name).or(Err(ApiUnavailable::NoServer)),
                (Err(_), None) => Err(ApiUnavailable::NoServer),
            };
            if overview.servers.is_empty() {
                let reason = listed.map_or_else(|error| explain(&error), |_| "none is listed".to_owned());
                overview.unknown.insert(Section::Servers, reason);
            }
            (overview, client)
        })
    }

    fn add_node(&mut self, object: Node) {
        if !is_simulated(&object.metadata) {
            return self.nodes.push(node(object));
        }
        let node = node(object);
        let count = self
            .simulated_nodes
            .entry(node.place.zone.unwrap_or_default())
            .or_default();
        count.ready += usize::from(node.healthy);
        count.total += 1;
    }

    fn or_unknown<T: Default>(&mut self, section: Section, found: anyhow::Result<T>) -> T {
        found.unwrap_or_else(|error| {
            self.unknown.insert(section, explain(&error));
            T::default()
        })
    }
}

impl Part {
    fn new(name: String, said: Result<(), String>) -> Self {
        Self {
            name,
            healthy: said.is_ok(),
            message: said.err(),
            ..Self::default()
        }
    }
}

async fn nodes(client: &kube::Client) -> anyhow::Result<Vec<Node>> {
    let nodes: Api<Node> = Api::all(client.clone());
    let listed = api::bounded(nodes.list(&ListParams::default())).await?;
    Ok(listed.items)
}

fn node(node: Node) -> Part {
    let takes_pods = controllers::node_takes_pods(&node);
    let said = match node_readiness(&node).cloned() {
        Some(ready) => api::is_true(ready).map_err(|reason| reason.to_string()),
        None => Err("has not reported yet".to_owned()),
    };
    Part {
        release: report_of(&node).map(|report| report.release),
        place: Location::from_labels(&node.metadata.labels.unwrap_or_default()),
        takes_pods,
        ..Part::new(node.metadata.name.unwrap_or_default(), said)
    }
}

fn certificates<'a>(directories: impl Iterator<Item = &'a PathBuf>) -> Vec<Certificate> {
    let mut ends = Vec::new();
    for directory in directories {
        for end in Pki::new(directory).ends() {
            let file = directory.join(format!("{}.crt", end.name));
            ends.push((end.until, file.display().to_string()));
        }
    }
    ends.sort();
    ends.dedup();
    ends.into_iter()
        .map(|(end, name)| Certificate {
            name,
            ends: end.strftime("%Y-%m-%d").to_string(),
        })
        .collect()
}
