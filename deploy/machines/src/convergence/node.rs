//! Keeps an agent at the cluster's desired state.
//!
//! Nodes have no access to the store. Servers copy the nodes' settings to a ConfigMap, and each agent reports
//! in an annotation of its Node. One node tries new settings, and then all others follow. Pods keep running.

use super::release::{self, Order};
use crate::desired::local::{Applied, Edit, Local, Memory};
use crate::desired::settings::{self, Settings, Values};
use crate::desired::state::{Failure, NodeSettings, REPORT, report_of, reporting_address};
use crate::namesake::{self, Namesake};
use crate::permissions::{self, SYSTEM};
use crate::restart::Restart;
use crate::setup::{as_node, node_reports};
use crate::upgrade::Canary;
use anyhow::Context as _;
use futures::StreamExt as _;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ConfigMap, Node};
use kube::ResourceExt as _;
use kube::api::{Api, Patch, PatchParams, WatchParams};
use serde_json::json;
use std::time::Duration;
use support::Env;
use tokio::time::{sleep, timeout};
use trireme_config::api::{bounded, is_status};
use trireme_config::configuration::check_agent;
use trireme_config::flags::Agent;
use trireme_config::machine::Part;
use trireme_config::saved::agent_of;
use trireme_host::files;
use trireme_host::output::explain;
use trireme_roles::server_label;

/// The name of the ConfigMap, and of its Role and RoleBinding.
const NAME: &str = "trireme-nodes";
const KEY: &str = "settings";
const ORDER: &str = "release";
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// The interval between checks while the cluster has no settings for nodes, so that there is
/// nothing to watch.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(30);
const WATCH_TIMEOUT: Duration = Duration::from_secs(240);

/// Copies the nodes' settings and their order to upgrade to their ConfigMap, once there are any.
pub(super) async fn publish(
    admin: &kube::Client,
    settings: &NodeSettings,
    order: Option<&Order>,
) -> anyhow::Result<()> {
    if settings.revision == 0 && order.is_none() {
        return Ok(());
    }
    let data = [
        (KEY, serde_json::to_string(settings)?),
        (ORDER, serde_json::to_string(&order)?),
    ];
    if permissions::show_to_nodes(admin, NAME, &data).await? {
        crate::upgrade::offer_to_nodes(admin).await?;
    }
    Ok(())
}

fn maps(client: &kube::Client) -> Api<ConfigMap> {
    Api::namespaced(client.clone(), SYSTEM)
}

/// Returns the agent's memory of the desired state, if `init` or `join` has set it up.
pub fn local(agent: &Agent) -> Option<Local> {
    Local::of_process(agent.ca.parent()?, Part::Agent, &agent.file)
}

/// What an agent does after a check.
enum Next {
    Restart,
    Retry,
    /// Wait for a change of the ConfigMap after this version, if it exists.
    Wait(Option<String>),
}

/// Follows the desired state. Returns [`Restart`] once the agent that started at `since` must restart, or
/// [`Namesake`] if another machine runs as its node.
pub async fn follow(env: &Env, agent: &Agent, since: Timestamp) -> anyhow::Error {
    let Some(local) = local(agent) else {
        return std::future::pending().await;
    };
    if local.is_on_trial()
        && let Err(error) = node_reports(env, agent, since, None).await
        && local
            .roll_back(&format!("its node didn't become ready: {}", explain(&error)))
            .unwrap_or(false)
    {
        return Restart.into();
    }
    let mut told = false;
    let mut backoff = support::Backoff::new(RETRY_DELAY / 4, IDLE_POLL_INTERVAL, env.random.fork());
    loop {
        let looking = async {
            let client = as_node(env, agent)?.context("the node has no certificate yet")?;
            let next = reconcile(&client, agent, &local, &mut told).await?;
            match &next {
                Next::Wait(Some(version)) => {
                    await_change(&client, version, env.random.jitter(WATCH_TIMEOUT, 0.2)).await?
                }
                Next::Wait(None) => sleep(env.random.jitter(IDLE_POLL_INTERVAL, 0.5)).await,
                Next::Retry => sleep(env.random.jitter(RETRY_DELAY, 0.5)).await,
                Next::Restart => {}
            }
            anyhow::Ok(next)
        };
        match looking.await {
            Ok(Next::Restart) => return Restart.into(),
            Ok(_) => backoff.reset(),
            Err(error) if error.is::<Namesake>() => return error,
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

/// `told` is whether the other nodes know how this agent's last trial has ended.
async fn reconcile(
    client: &kube::Client,
    agent: &Agent,
    local: &Local,
    told: &mut bool,
) -> anyhow::Result<Next> {
    let nodes: Api<Node> = Api::all(client.clone());
    let node = bounded(nodes.get(&agent.name)).await?;
    if let Some(other) = reporting_address(&node) {
        namesake::refuse_running(&agent.name, &other).await?;
    }
    let mut memory = local.load()?;
    let canary = |revision| Canary::of_settings(client, &agent.name, revision);
    if let Some(trial) = memory.trial.take() {
        canary(trial.tried.revision).end(true).await?;
        local.accept(&mut memory, trial.tried)?;
    }
    if let Some(failure) = memory.failure.as_ref().filter(|_| !*told) {
        canary(failure.revision).end(false).await?;
    }
    *told = true;
    // A list has the store's present revision, from which a watch can begin.
    let by_name = kube::api::ListParams::default().fields(&format!("metadata.name={NAME}"));
    let (version, map) = match bounded(maps(client).list(&by_name)).await {
        Ok(mut list) => (list.metadata.resource_version, list.items.pop()),
        Err(error) if is_status(&error, 403) => (None, None),
        Err(error) => return Err(error),
    };
    let running: Values = serde_json::from_value(serde_json::to_value(agent)?)?;
    let mut waiting = None;
    let mut data = map.and_then(|map| map.data).unwrap_or_default();
    if let Some(text) = data.remove(KEY) {
        let all: NodeSettings = serde_json::from_str(&text).context("the nodes' settings are damaged")?;
        let wanted = Applied {
            revision: all.revision,
            enforced: all.revision,
            settings: Settings {
                values: all.of(&agent.name),
                ..Settings::default()
            },
        };
        let has_failed = (memory.failure.as_ref()).is_some_and(|failure| failure.revision == wanted.revision);
        if memory.applied.as_ref() != Some(&wanted) && !has_failed {
            match converge(client, agent, local, &mut memory, wanted, &running).await {
                Ok(true) => return Ok(Next::Restart),
                Ok(false) => {}
                Err(error) => waiting = Some(explain(&error)),
            }
        }
    }
    let mut report = local.report(agent.address, &memory)?;
    let prescribed = memory.applied.unwrap_or_default().settings.values;
    let changes = settings::changes(&running, &prescribed).into_iter();
    report.drift = changes
        .map(|change| change.key)
        .filter(|key| prescribed.contains_key(key))
        .collect();
    report.waiting = waiting;
    let order = data
        .get(ORDER)
        .map(|text| serde_json::from_str::<Option<Order>>(text))
        .transpose()?;
    // A server upgrades its whole machine.
    let order = order.flatten().filter(|_| !server_label::is_on_server(agent));
    if let Some((order, pki)) = order.as_ref().zip(agent.ca.parent()) {
        report.upgrade = release::reconcile_order(pki, order)?;
    }
    if report_of(&node).as_ref() != Some(&report) {
        // With the version, only one of two machines with this name gets the Node.
        let annotations = json!({REPORT: serde_json::to_string(&report)?});
        let patch =
            json!({"metadata": {"resourceVersion": node.resource_version(), "annotations": annotations}});
        bounded(nodes.patch(&agent.name, &PatchParams::default(), &Patch::Merge(patch))).await?;
    }
    Ok(
        if report.waiting.is_some() || order.is_some() && report.upgrade.is_none() {
            Next::Retry
        } else {
            Next::Wait(version)
        },
    )
}

/// Takes a revision over, and returns whether the agent must restart. An error is a reason to wait.
async fn converge(
    client: &kube::Client,
    agent: &Agent,
    local: &Local,
    memory: &mut Memory,
    wanted: Applied,
    running: &Values,
) -> anyhow::Result<bool> {
    let former = memory.applied.clone().unwrap_or_default().settings.values;
    let values = &wanted.settings.values;
    let taken = settings::to_take(&former, values, values.keys());
    let text = files::read(&local.config())?;
    let planned = settings::write_into(Part::Agent, &text, &taken).and_then(|new_text| {
        check_agent(&agent_of(&new_text)?)?;
        Ok((settings::of_text(Part::Agent, &new_text)?, new_text))
    });
    let (after, new_text) = match planned {
        Ok(planned) => planned,
        Err(error) => {
            memory.failure = Some(Failure {
                revision: wanted.revision,
                machine: agent.name.clone(),
                reason: explain(&error),
            });
            return local.save(memory).map(|()| false);
        }
    };
    let edit = Edit {
        path: local.config(),
        after: (new_text != text).then(|| new_text.into_bytes()),
        before: Some(text.into_bytes()),
    };
    let changes = settings::changes(running, &after);
    if changes.iter().all(|change| !taken.contains_key(&change.key)) {
        edit.write()?;
        return local.accept(memory, wanted).map(|()| false);
    }
    Canary::of_settings(client, &agent.name, wanted.revision)
        .take()
        .await?;
    tracing::info!(
        revision = wanted.revision,
        "restarting with the cluster's new settings"
    );
    local
        .begin_trial(memory, wanted, &agent.name, &[edit])
        .map(|()| true)
}
