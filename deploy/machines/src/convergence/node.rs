//! Keeps an agent at the cluster's desired state.
//!
//! It follows the servers' [directive](super::directive), and reports in an annotation of its Node. It
//! restarts when the servers say so, unless it expects harm. Pods keep running.
//!
//! Only the keys that the cluster file names count as its drift.

use super::directive::{Directive, NAME, maps};
use super::{node_trial, release};
use crate::desired::local::{Applied, Edit, Local, Memory};
use crate::desired::node_rollout::Stage;
use crate::desired::settings::{self, Settings, Values};
use crate::desired::state::{Failure, REPORT, Report, report_of, reporting_address};
use crate::duplicate_name::{self, DuplicateName};
use crate::restart::Restart;
use crate::setup::as_node;
use anyhow::Context as _;
use futures::StreamExt as _;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;
use kube::api::{Api, ListParams, Patch, PatchParams, WatchParams};
use nodeagent_server::{NodeAgentConfig, SandboxReport};
use serde_json::json;
use std::time::Duration;
use support::Env;
use tokio::time::{sleep, timeout};
use trireme_config::api::{self, bounded, is_status};
use trireme_config::flags::Agent;
use trireme_config::machine::Part;
use trireme_config::saved::agent_of;
use trireme_host::files;
use trireme_host::output::explain;
use trireme_roles::server_label;

const RETRY_DELAY: Duration = Duration::from_secs(2);
/// The longest pause after an error or an objection.
const RECHECK_INTERVAL: Duration = Duration::from_secs(30);
const WATCH_TIMEOUT: Duration = Duration::from_secs(240);

/// Returns the agent's memory of the desired state, if `init` or `join` has set it up.
pub fn local(agent: &Agent) -> Option<Local> {
    Local::for_process(agent.ca.parent()?, Part::Agent, &agent.file)
}

pub struct Follower<'a> {
    env: &'a Env,
    agent: &'a Agent,
    /// What this process has started with.
    config: NodeAgentConfig,
    local: Local,
    sandboxes: Option<SandboxReport>,
}

/// What an agent does after a check.
enum Next {
    Restart,
    /// Wait at most so long for a change of the ConfigMap after this version.
    Watch(String, Duration),
}

/// What an agent does with the cluster's settings.
enum Response {
    /// It has them, or has tried them in vain.
    Settled,
    Restart,
    Wait(String),
    /// It isn't remembered, because its cause may pass.
    Objection(String),
}

/// Follows the desired state. Returns [`Restart`] once the agent that started at `since` must restart, or
/// [`DuplicateName`] if another machine runs as its node.
pub async fn follow(follower: Option<&Follower<'_>>, since: Timestamp) -> anyhow::Error {
    let Some(follower) = follower else {
        return std::future::pending().await;
    };
    let Follower {
        env,
        agent,
        local,
        sandboxes,
        ..
    } = follower;
    while local.is_on_trial()
        && let Err(error) = node_trial::run(env, agent, since, sandboxes.as_ref()).await
    {
        if local.roll_back(&explain(&error)).unwrap_or(false) {
            return Restart.into();
        }
    }
    let mut backoff = support::Backoff::new(RETRY_DELAY / 4, RECHECK_INTERVAL, env.random.fork());
    loop {
        let looking = async {
            let client = as_node(env, agent)?.context("the node has no certificate yet")?;
            let next = follower.reconcile(&client).await?;
            if let Next::Watch(version, limit) = &next {
                await_change(&client, version, env.random.jitter(*limit, 0.2)).await?;
            }
            anyhow::Ok(next)
        };
        match looking.await {
            Ok(Next::Restart) => return Restart.into(),
            Ok(_) => backoff.reset(),
            Err(error) if error.is::<DuplicateName>() => return error,
            Err(error) => {
                tracing::debug!(error = explain(&error), "failed to follow the cluster's settings");
                sleep(backoff.delay()).await;
            }
        }
    }
}

async fn await_change(client: &kube::Client, version: &str, limit: Duration) -> anyhow::Result<()> {
    let parameters = WatchParams::default()
        .fields(&format!("metadata.name={NAME}"))
        .disable_bookmarks();
    let watching = async {
        let events = maps(client).watch(&parameters, version).await?;
        match std::pin::pin!(events).next().await {
            Some(Ok(kube::api::WatchEvent::Error(_)) | Err(_)) | None => anyhow::bail!("the watch has ended"),
            Some(Ok(_)) => Ok(()),
        }
    };
    timeout(limit, watching).await.unwrap_or(Ok(()))
}

impl<'a> Follower<'a> {
    /// Returns `None` for an agent that follows no desired state.
    pub fn new(env: &'a Env, agent: &'a Agent, config: &NodeAgentConfig) -> Option<Self> {
        let local = local(agent)?;
        let must_start_pods = local.is_on_trial() && local.load().is_ok_and(|memory| memory.was_ready);
        let sandboxes = must_start_pods.then(SandboxReport::default);
        Some(Self {
            env,
            agent,
            config: config.clone(),
            local,
            sandboxes,
        })
    }

    pub fn sandbox_report(&self) -> Option<SandboxReport> {
        self.sandboxes.clone()
    }

    async fn reconcile(&self, client: &kube::Client) -> anyhow::Result<Next> {
        let Self { agent, local, .. } = self;
        let nodes: Api<Node> = Api::all(client.clone());
        let node = bounded(nodes.get(&agent.name)).await?;
        if let Some(other) = reporting_address(&node) {
            duplicate_name::refuse_running(&agent.name, &other).await?;
        }
        let mut memory = local.load()?;
        if let Some(trial) = memory.trial.take() {
            local.accept(&mut memory, trial.tried)?;
        }
        // A list has the store's present revision, from which a watch can begin.
        let by_name = ListParams::default().fields(&format!("metadata.name={NAME}"));
        let (version, directive) = match bounded(maps(client).list(&by_name)).await {
            Ok(mut list) => (
                list.metadata.resource_version,
                Directive::from_config_map(list.items.pop())?,
            ),
            Err(error) if is_status(&error, 403) => (None, None),
            Err(error) => return Err(error),
        };
        let (report, limit) = match &directive {
            None => (self.report(&memory)?, WATCH_TIMEOUT),
            Some(directive) => match self.obey(client, directive, &mut memory).await? {
                None => return Ok(Next::Restart),
                Some(answer) => answer,
            },
        };
        if report_of(&node).as_ref() != Some(&report) {
            // With the version, only one of two machines with this name gets the Node.
            let annotations = json!({REPORT: serde_json::to_string(&report)?});
            let patch =
                json!({"metadata": {"resourceVersion": node.resource_version(), "annotations": annotations}});
            bounded(nodes.patch(&agent.name, &PatchParams::default(), &Patch::Merge(patch))).await?;
        }
        Ok(Next::Watch(
            version.context("the servers have published nothing")?,
            limit,
        ))
    }

    /// Returns the report and when to check again, or `None` if the agent must restart.
    async fn obey(
        &self,
        client: &kube::Client,
        directive: &Directive,
        memory: &mut Memory,
    ) -> anyhow::Result<Option<(Report, Duration)>> {
        let revision = directive.settings.revision;
        let failure = |reason| {
            Some(Failure {
                revision,
                machine: self.agent.name.clone(),
                reason,
            })
        };
        if let Err(error) = memory.check_cluster(directive.cluster) {
            tracing::warn!(%error, "failed to follow the cluster's settings");
            let report = Report {
                failure: failure(error.to_string()),
                ..self.report(memory)?
            };
            return Ok(Some((report, WATCH_TIMEOUT)));
        }
        if memory.cluster.replace(directive.cluster).is_none() {
            self.local.save(memory)?;
        }
        let response = self.converge(client, directive, memory).await;
        let mut report = self.report(memory)?;
        let mut limit = WATCH_TIMEOUT;
        match response {
            Ok(Response::Restart) => return Ok(None),
            Ok(Response::Settled) => {}
            Ok(Response::Wait(reason)) => (report.waiting, report.checked) = (Some(reason), Some(revision)),
            Ok(Response::Objection(reason)) => (report.failure, limit) = (failure(reason), RECHECK_INTERVAL),
            Err(error) => (report.waiting, limit) = (Some(explain(&error)), RETRY_DELAY),
        }
        // A server upgrades its whole machine.
        let order = directive
            .order
            .as_ref()
            .filter(|_| !server_label::is_on_server(self.agent));
        if let Some((order, pki)) = order.zip(self.agent.ca.parent()) {
            report.upgrade = release::reconcile_order(pki, order)?;
            if report.upgrade.is_none() {
                limit = RETRY_DELAY;
            }
        }
        Ok(Some((report, limit)))
    }

    fn report(&self, memory: &Memory) -> anyhow::Result<Report> {
        let mut report = self.local.report(self.agent.address, memory)?;
        let prescribed = memory.applied.clone().unwrap_or_default().settings.values;
        let changes = settings::changes(&self.running()?, &prescribed).into_iter();
        report.drift = changes
            .map(|change| change.key)
            .filter(|key| prescribed.contains_key(key))
            .collect();
        report.checked = Some(report.revision);
        Ok(report)
    }

    fn running(&self) -> serde_json::Result<Values> {
        serde_json::from_value(serde_json::to_value(self.agent)?)
    }

    /// Takes a revision over. An error is a reason to try again.
    async fn converge(
        &self,
        client: &kube::Client,
        directive: &Directive,
        memory: &mut Memory,
    ) -> anyhow::Result<Response> {
        let Self {
            env, agent, local, ..
        } = self;
        let revision = directive.settings.revision;
        let values = directive.settings.for_node(&agent.name);
        let former = memory.applied.clone().unwrap_or_default();
        let mut taken = settings::to_take(&former.settings.values, &values, values.keys());
        let is_way_back = directive.stage == Stage::Undone(former.revision);
        if is_way_back {
            taken.extend(
                memory
                    .displaced
                    .clone()
                    .into_iter()
                    .filter(|(key, _)| !values.contains_key(key)),
            );
        }
        let wanted = Applied {
            revision,
            enforced: revision,
            settings: Settings {
                values,
                ..Settings::default()
            },
        };
        if former == wanted
            || memory
                .failure
                .as_ref()
                .is_some_and(|failure| failure.revision == revision)
        {
            return Ok(Response::Settled);
        }
        if matches!(directive.stage, Stage::Undone(_)) && former.settings == wanted.settings {
            // The undone revision hasn't reached this node, so its own edits stay.
            return local.accept(memory, wanted).map(|()| Response::Settled);
        }
        let text = files::read(&local.config())?;
        let planned = settings::write_into(Part::Agent, &text, &taken);
        let (next, new_text) = match planned.and_then(|text| Ok((agent_of(&text)?, text))) {
            Ok(planned) => planned,
            Err(error) => return Ok(Response::Objection(explain(&error))),
        };
        let changes = settings::changes(&self.running()?, &settings::from_text(Part::Agent, &new_text)?);
        memory.displaced = settings::from_text(Part::Agent, &text)?;
        memory.displaced.retain(|key, _| taken.contains_key(key));
        let edit = Edit {
            path: local.config(),
            after: (new_text != text).then(|| new_text.into_bytes()),
            before: Some(text.into_bytes()),
        };
        if changes.iter().all(|change| !taken.contains_key(&change.key)) {
            edit.write()?;
            return local.accept(memory, wanted).map(|()| Response::Settled);
        }
        if !is_way_back && let Some(harm) = node_trial::objection(env, client, &self.config, &next).await? {
            return Ok(Response::Objection(harm));
        }
        if let Some(reason) = directive.stage.holds_back(&agent.name) {
            return Ok(Response::Wait(reason));
        }
        anyhow::ensure!(
            !agent.ca.parent().is_some_and(release::is_running),
            "the machine is being upgraded"
        );
        memory.was_ready = !is_way_back && api::node_ready(client, &agent.name).await?.is_ok();
        tracing::info!(revision, "restarting with the cluster's new settings");
        local
            .begin_trial(memory, wanted, &agent.name, &[edit])
            .map(|()| Response::Restart)
    }
}
