//! Starts a sandbox as for a pod: before the node is first Ready, and again when a pod's start fails.
//!
//! No user chooses anything about this sandbox, so its failure is the node's.
//! What pods can use up doesn't count: addresses, and the resources that eviction recovers.

use super::pressure::Pressure;
use k8s_openapi::api::core::v1::{Node, Pod, PodSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kuberules::status::node_readiness;
use nodeagent_core::{
    LinuxResources, PodCgroups, PodModel, QosClass, TrialOutcome, cpu_shares, free_addresses,
};
use nodeagent_server_host::host::network::cni;
use nodeagent_server_pods::pod::{sandbox_of, without_ids};
use nodeagent_server_runtime::containerd::Preload;
use nodeagent_server_runtime::context::Context;
use nodeagent_server_runtime::runtime::{self, RuntimeError};
use nodeagent_server_runtime::trials::{TRIAL_UID, beside};
use std::io;
use std::sync::Arc;
use tokio::time::sleep;

/// With a broken network plugin, containerd keeps each failed sandbox and refuses to remove it.
/// No more are made.
const MAX_LEFTOVERS: usize = 8;
/// For how many status intervals trials pause once one has cleared the node of a pod's failure.
const REST: u32 = 12;

/// Receives the outcome of each trial. An agent that has one tries a sandbox even if an earlier agent has.
pub type SandboxReport = tokio::sync::watch::Sender<Option<TrialOutcome>>;

#[derive(Debug, thiserror::Error)]
enum TrialError {
    #[error("failed to create its log directory: {0}")]
    Logs(io::Error),
    #[error("failed to create its cgroup: {0}")]
    Cgroup(io::Error),
    #[error("failed to list the addresses of pods: {0}")]
    Leases(io::Error),
    #[error(transparent)]
    Runtime(#[from] RuntimeError),
}

/// Accepts the trial of an earlier agent, so that a restart doesn't make the node unready.
/// `stored` is the Node.
pub(super) async fn inherit(context: &Context, stored: &Node) {
    let info = stored
        .status
        .as_ref()
        .and_then(|status| status.node_info.as_ref());
    let has_passed = match node_readiness(stored).map(|ready| ready.status.as_str()) {
        Some("True") => info.is_some_and(|info| info.boot_id == context.host_facts.boot_id),
        Some("Unknown") => {
            let pods = context.list_pods().await.unwrap_or_default();
            pods.values()
                .any(|pod| pod.sandboxes.values().any(|is_ready| *is_ready))
        }
        _ => false,
    };
    if has_passed {
        context.trials.record_sandbox(TrialOutcome::Passed);
    }
}

/// Runs a trial whenever one is due, until dropped.
pub(crate) async fn try_sandboxes(context: Arc<Context>, report: Option<SandboxReport>) {
    let trials = &context.trials;
    let interval = context.config.status_interval;
    if trials.state().sandbox.is_settled() {
        clean_up(&context).await;
    }
    if report.is_some() {
        trials.doubt();
    }
    loop {
        trials
            .wait_for(|state| state.is_prepared && (state.is_in_doubt || !state.sandbox.is_settled()))
            .await;
        let before = trials.state().sandbox;
        trials.update(|state| state.is_in_doubt = false);
        let outcome = match beside(start(&context), report_stall(&context)).await {
            Ok(()) => {
                trials.record_sandbox(TrialOutcome::Passed);
                TrialOutcome::Passed
            }
            Err(error) => {
                tracing::warn!(%error, "failed to start a trial sandbox");
                let cause = format!("a trial sandbox failed: {}", without_ids(&error.to_string()));
                blame(&context, TrialOutcome::Failed(cause.clone())).await;
                TrialOutcome::Failed(cause)
            }
        };
        clean_up(&context).await;
        if let Some(report) = &report {
            report.send_replace(Some(outcome));
        }
        let after = trials.state().sandbox;
        if before.is_settled() && after.is_settled() {
            sleep(interval * REST).await;
        } else if !after.is_settled() {
            // The node isn't Ready anyway, and somebody may wait for the cause.
            let is_urgent = !after.has_passed() && after.problem().is_none();
            sleep(if is_urgent { interval / 5 } else { interval }).await;
        }
    }
}

/// Records a bad outcome, unless pods may have caused it. The node's pressure conditions report that.
async fn blame(context: &Context, outcome: TrialOutcome) {
    if !context.trials.state().sandbox.has_passed() || !Pressure::measure(context).await.is_hard() {
        context.trials.record_sandbox(outcome);
    }
}

async fn report_stall(context: &Context) {
    let limit = context.config.stall_limit;
    let seconds = limit.as_secs();
    // The stall may outlast the pressure that excuses it.
    loop {
        context.trials.stalled(limit).await;
        let cause = if *context.images.borrow() == Preload::Nothing {
            format!("the built-in images haven't been imported within {seconds} s; see the agent's log")
        } else {
            format!("a trial sandbox hasn't started within {seconds} s")
        };
        blame(context, TrialOutcome::Stalled(cause)).await;
    }
}

async fn start(context: &Context) -> Result<(), TrialError> {
    context.preloaded(Preload::BuiltIn).await;
    remove_sandboxes(context).await?;
    // Third-party plugins look the pod up in the API, and their own pods must start before there
    // is a network.
    let host_network = cni::has_third_party(&context.config, context.host.as_ref()).await;
    let model = pod(host_network);
    let host = &context.host;
    host.create_directory(&context.log_dir(&model))
        .await
        .map_err(TrialError::Logs)?;
    // With the weight of one CPU, busy pods can't starve the trial.
    let limits = LinuxResources {
        cpu_shares: cpu_shares(1000),
        huge_pages: context.own_node.huge_pages.pod_limits(&model.allocated),
        ..LinuxResources::default()
    };
    host.create_pod_cgroup(&cgroups(context), &limits)
        .await
        .map_err(TrialError::Cgroup)?;
    if host_network {
        return Ok(run(context, &model).await?);
    }
    // Neither CNI nor the CRI has an error code for a used-up range.
    // The reset comes before the count, so that no pod takes an address unnoticed.
    let claims = &context.trials.addresses;
    claims.reset();
    let free = count_free_addresses(context).await?;
    match run(context, &model).await {
        Err(_) if free.is_some_and(|free| free <= claims.peak()) => Ok(run(context, &pod(true)).await?),
        started => Ok(started?),
    }
}

async fn count_free_addresses(context: &Context) -> Result<Option<usize>, TrialError> {
    let leases = cni::leases(&context.config, context.host.as_ref()).await;
    let leases = leases.map_err(TrialError::Leases)?;
    let pods = context.list_pods().await?;
    let sandboxes = pods.values().flat_map(|pod| pod.sandboxes.values());
    let ready = sandboxes.filter(|is_ready| **is_ready).count();
    let node = context
        .own_node
        .cache
        .get()
        .and_then(|nodes| nodes.get(&context.config.node_name));
    Ok(node.and_then(|node| free_addresses(&node, &leases, ready)))
}

async fn run(context: &Context, model: &PodModel) -> runtime::Result<()> {
    // The attempt is part of the sandbox's name, which a leftover may still have.
    let attempt = u32::try_from(context.env.random.below(0..1 << 31)).unwrap_or_default();
    let mut config = sandbox_of(context, model, attempt);
    config.cgroup_parent = context.config.cgroup_driver.path(&cgroups(context).pod);
    context.runtime.run_sandbox(&config).await.map(drop)
}

async fn clean_up(context: &Context) {
    let removal = async {
        remove_sandboxes(context).await?;
        context.host.remove_pod_cgroup(&cgroups(context)).await?;
        anyhow::Ok(context.host.remove_tree(&context.log_dir(&pod(false))).await?)
    };
    if let Err(error) = removal.await {
        tracing::warn!(%error, "failed to clean up after a trial sandbox");
    }
}

/// Removes the sandboxes of earlier trials. A few may stay, because they keep no pod from starting.
async fn remove_sandboxes(context: &Context) -> runtime::Result<()> {
    let runtime = &context.runtime;
    let left = runtime.list_pods().await?.remove(TRIAL_UID).unwrap_or_default();
    let mut errors = Vec::new();
    for id in left.sandboxes.keys() {
        let stopped = runtime.stop_sandbox(id).await;
        if let Err(error) = stopped.and(runtime.remove_sandbox(id).await) {
            tracing::warn!(%error, "failed to remove a trial sandbox");
            errors.push(error);
        }
    }
    errors.into_iter().nth(MAX_LEFTOVERS - 1).map_or(Ok(()), Err)
}

fn cgroups(context: &Context) -> PodCgroups {
    PodCgroups::new(&context.config.cgroup_root, QosClass::Guaranteed, TRIAL_UID)
}

fn pod(host_network: bool) -> PodModel {
    PodModel::new(Arc::new(Pod {
        metadata: ObjectMeta {
            name: Some("trireme-trial".to_owned()),
            namespace: Some("kube-system".to_owned()),
            uid: Some(TRIAL_UID.to_owned()),
            ..ObjectMeta::default()
        },
        spec: Some(PodSpec {
            host_network: Some(host_network),
            ..PodSpec::default()
        }),
        ..Pod::default()
    }))
}
