//! Leads the nodes through the [stages](crate::desired::node_rollout) of a roll-out.
//!
//! All servers do this at the same time. Each write depends on the version that it has read.

use super::directive::{Directive, NAME};
use super::release;
use crate::desired::files::Contents;
use crate::desired::node_rollout::{self, Health, NodeRollout, Participant, Stage, Step};
use crate::desired::record::{Record, Stored};
use crate::desired::state::{Failure, Reporter, State, report_of};
use crate::permissions::{Data, Publisher};
use crate::regression::{self, GRACE_PERIOD};
use crate::turn::{self, Purpose, Turn};
use anyhow::{Context as _, ensure};
use k8s_openapi::api::core::v1::{Endpoints, Node};
use kube::ResourceExt as _;
use kube::api::Api;
use kuberules::status::node_readiness;
use std::collections::BTreeSet;
use std::time::Duration;
use support::Env;
use tokio::time::Instant;
use trireme_client::diagnosis;
use trireme_config::api::{bounded, with_retries};
use trireme_config::flags::Server;
use trireme_config::identity::ClusterId;
use trireme_config::simulated_nodes::real_nodes;
use trireme_host::output::explain;

/// How often the nodes' ConfigMap and their permission to read it are checked.
const REPUBLISH_INTERVAL: Duration = Duration::from_secs(60);

pub(super) struct Coordinator<'a> {
    env: &'a Env,
    server: &'a Server,
    publisher: Publisher,
    cluster: ClusterId,
    published: Option<(Data, Instant)>,
    /// The version of the roll-out, and when this server has first seen it.
    seen: (i64, Instant),
    worse_since: Option<Instant>,
}

impl<'a> Coordinator<'a> {
    pub async fn new(env: &'a Env, server: &'a Server, record: &Record) -> anyhow::Result<Self> {
        let publisher = Publisher::new(env, server)?;
        Ok(Self {
            env,
            server,
            cluster: publisher.cluster(&record.store).await?,
            publisher,
            published: None,
            seen: (0, Instant::now()),
            worse_since: None,
        })
    }

    /// Tells the nodes of the present stage, and takes the steps that are due.
    pub async fn advance(&mut self, record: &Record) -> anyhow::Result<()> {
        loop {
            // In this order, the state is never older than the roll-out.
            let (progress, version) = NodeRollout::read(&record.store).await?.unwrap_or_default();
            let stored = record.read().await?.context("the desired state is gone")?;
            let mut next = match version {
                0 => NodeRollout::first(&stored.state),
                _ => progress.following(&stored.state, self.env.clock.now().as_second()),
            };
            if version != self.seen.0 {
                (self.seen, self.worse_since) = ((version, Instant::now()), None);
            }
            if next == progress {
                self.publish(record, &progress).await?;
                match self.decide(record, &stored.state, &mut next).await? {
                    Step::Wait => return Ok(()),
                    Step::Enter(stage) => next.enter(stage),
                    Step::Undo(failure) => {
                        undo(record, &stored, &progress, failure).await?;
                        continue;
                    }
                }
            }
            record.store.replace(node_rollout::KEY, version, &next).await?;
        }
    }

    /// Before it enters a stage, it notes the cluster's problems in `progress`.
    async fn decide(
        &mut self,
        record: &Record,
        state: &State,
        progress: &mut NodeRollout,
    ) -> anyhow::Result<Step> {
        if progress.stage.has_ended() || self.are_servers_changing(record, state).await? {
            return Ok(Step::Wait);
        }
        let nodes = participants(&record.admin).await?;
        let step = progress.step(&nodes, self.seen.1.elapsed());
        let has_begun = progress.stage != Stage::Preflight;
        if !matches!(&step, Step::Enter(stage) if has_begun || !stage.has_ended()) {
            return Ok(step);
        }
        let reason = match regression::diagnose(&record.admin, diagnosis::CLUSTER).await {
            Err(error) => explain(&error),
            Ok(mut report) => {
                let all = regression::problems(&report).into_keys().collect();
                let is_reached = |name: &str| {
                    nodes
                        .iter()
                        .any(|node| node.name == name && progress.has_reached(node))
                };
                report.problems.retain(|problem| {
                    problem
                        .about
                        .as_ref()
                        .is_none_or(|about| about.kind != "Node" || is_reached(&about.name))
                });
                let mut found = regression::problems(&report).into_iter();
                let Some((_, new)) = found.find(|(name, _)| has_begun && !progress.known.contains(name))
                else {
                    progress.known = all;
                    return Ok(step);
                };
                new.description
            }
        };
        let has_lasted = self.worse_since.get_or_insert_with(Instant::now).elapsed() >= GRACE_PERIOD;
        Ok(if has_lasted {
            Step::Undo(progress.failure(None, &reason))
        } else {
            Step::Wait
        })
    }

    /// Servers come first, so that each trial has one cause. One that is down holds nobody up.
    async fn are_servers_changing(&self, record: &Record, state: &State) -> anyhow::Result<bool> {
        let is_behind = |server: &Reporter| {
            server.report.as_ref().is_some_and(|report| {
                report.revision != state.revision
                    && report.running.as_ref() != Some(&state.servers)
                    && report
                        .failure
                        .as_ref()
                        .is_none_or(|failure| failure.revision != state.revision)
            })
        };
        let behind = record.servers().await?.into_iter().filter(is_behind);
        let behind: BTreeSet<_> = behind.map(|server| server.address).collect();
        if behind.is_empty() {
            return Ok(false);
        }
        let endpoints = Api::<Endpoints>::namespaced(record.admin.clone(), "default");
        let subsets = bounded(endpoints.get_opt("kubernetes"))
            .await?
            .and_then(|found| found.subsets);
        let mut serving = subsets
            .into_iter()
            .flatten()
            .flat_map(|subset| subset.addresses)
            .flatten();
        Ok(serving.any(|address| behind.contains(&address.ip))
            || Turn::among_servers(self.env, self.server, Purpose::Settings)
                .is_taken()
                .await?)
    }

    async fn publish(&mut self, record: &Record, progress: &NodeRollout) -> anyhow::Result<()> {
        let directive = Directive {
            cluster: self.cluster,
            settings: progress.nodes.clone(),
            stage: progress.stage.clone(),
            order: release::for_nodes(&record.store).await?,
            changes: progress.changes.clone(),
        };
        let data = directive.to_data()?;
        let recent = self
            .published
            .as_ref()
            .filter(|(_, at)| at.elapsed() < REPUBLISH_INTERVAL);
        if recent.is_some_and(|(former, _)| *former == data) {
            return Ok(());
        }
        let present = self.publisher.read(NAME).await?;
        // A slow server must not replace what a faster one has published.
        let version = NodeRollout::read(&record.store)
            .await?
            .map(|(_, version)| version);
        ensure!(version == Some(self.seen.0), "the roll-out has moved on");
        self.publisher.replace(NAME, present, &data).await?;
        self.publisher.show_to_nodes(NAME).await?;
        if self.published.is_none() {
            turn::offer_to_nodes(&record.admin).await?;
        }
        self.published = Some((data, Instant::now()));
        Ok(())
    }
}

async fn undo(
    record: &Record,
    stored: &Stored,
    progress: &NodeRollout,
    failure: Failure,
) -> anyhow::Result<()> {
    tracing::warn!(
        on = failure.machine,
        reason = failure.reason,
        "failed to roll out the nodes' settings; going back"
    );
    let revision = stored.state.revision + 1;
    let next = State {
        revision,
        nodes: progress.way_back(revision),
        undone: Some(failure),
        ..stored.state.clone()
    };
    record
        .replace(stored, &next, &Contents::default())
        .await
        .map(drop)
}

async fn participants(admin: &kube::Client) -> anyhow::Result<Vec<Participant>> {
    let (nodes, real) = (Api::<Node>::all(admin.clone()), real_nodes());
    let participant = |node: &Node| {
        Some(Participant {
            name: node.name_any(),
            health: match node_readiness(node).map(|ready| ready.status.as_str()) {
                Some("True") => Health::Ready,
                Some("Unknown") => Health::Lost,
                _ => Health::NotReady,
            },
            report: report_of(node)?,
        })
    };
    Ok(with_retries(|| nodes.list(&real))
        .await?
        .iter()
        .filter_map(participant)
        .collect())
}
