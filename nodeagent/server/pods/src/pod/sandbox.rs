//! Creates a pod's sandbox, and finds the runtime handler for it.

use super::action::{ActionError, ActionState, without_ids};
use super::credentials;
use super::directory;
use super::last_known::patience;
use super::network_readiness;
use super::sources;
use super::users;
use anyhow::{Context as _, anyhow, bail};
use k8s_openapi::api::node::v1::RuntimeClass;
use kube::api::Api;
use nodeagent_core::{
    PodCgroups, PodModel, SandboxConfig, UserRange, cgroup_resources, dns_warnings, has_strict_groups,
    qos_class, resolv_conf, sandbox_config,
};
use nodeagent_server_runtime::containerd::Preload;
use nodeagent_server_runtime::context::Context;
use nodeagent_server_runtime::runtime::HandlerFeatures;
use std::sync::Arc;

/// The kernel's limit.
const MAX_HOSTNAME: usize = 64;

pub fn sandbox_of(context: &Context, model: &PodModel, attempt: u32) -> SandboxConfig {
    sandbox_config(
        model,
        attempt,
        &resolv_conf(model, &context.dns.borrow()),
        &context.log_dir(model).to_string_lossy(),
        &context.config.node_name,
        &context.node_info(),
    )
}

/// Prepares the pod's devices, volumes, cgroup and directories, then creates its sandbox.
pub(super) async fn create_sandbox(
    context: &Context,
    model: &PodModel,
    shared: &ActionState,
    attempt: u32,
) -> Result<(), ActionError> {
    let failed = |reason: &str, text: String| {
        context.warn(model, None, reason, &text);
        Err(shared.failure("", "ContainerCreating", text))
    };
    if attempt == 0
        && has_strict_groups(model)
        && context
            .runtime
            .health()
            .await
            .is_ok_and(|health| !health.strict_groups)
    {
        let text = "SupplementalGroupsPolicy=Strict is not supported in this node";
        return Err(ActionError::rejection(
            "SupplementalGroupsPolicyNotSupported",
            text,
        ));
    }
    match context.device_plugins.allocate(model).await {
        Ok(()) => {}
        Err(error) if error.is_retryable() => {
            let text = format!("Failed to allocate devices: {error}");
            return failed("FailedAllocateDevices", text);
        }
        Err(error) => {
            let text = format!("Allocate failed due to {error}, which is unexpected");
            return Err(ActionError::rejection("UnexpectedAdmissionError", text));
        }
    }
    let host = &context.host;
    let cgroups = PodCgroups::new(&context.config.cgroup_root, qos_class(&model.pod), &model.uid);
    let made = async {
        // The directory comes first, because after a crash it tells the agent that the rest is its own.
        directory::PodDirectory::create(context, &model.uid).await?;
        host.create_directory(&context.log_dir(model)).await?;
        let mut limits = cgroup_resources(&model.allocated);
        // Huge pages can't be resized, and a limit that is set later could kill a running program.
        limits.huge_pages = context.own_node.huge_pages.pod_limits(&model.allocated);
        host.create_pod_cgroup(&cgroups, &limits).await
    };
    if let Err(error) = made.await {
        context.trials.doubt();
        let text = format!("unable to ensure pod container exists: {error}");
        return failed("FailedCreatePodContainer", text);
    }
    shared.volumes.prepare(context, model, &[], &shared.pulls).await?;
    if let Err(error) = context.device_claims.prepare(model).await {
        let text = format!("Failed to prepare dynamic resources: {error}");
        return failed("FailedPrepareDynamicResources", text);
    }
    credentials::check_secrets(context, model, &shared.pulls.last_known).await;
    let warnings = dns_warnings(model, &context.dns.borrow());
    for warning in warnings {
        context.warn(model, None, "DNSConfigForming", &warning);
    }
    let mut config = sandbox_of(context, model, attempt);
    if config.hostname.len() > MAX_HOSTNAME {
        let text = format!(
            "Failed to create pod sandbox: failed to construct FQDN from pod hostname and cluster domain, FQDN {} is \
             too long ({MAX_HOSTNAME} characters is the max, {} characters requested)",
            config.hostname,
            config.hostname.len()
        );
        return failed("FailedCreatePodSandBox", text);
    }
    shared.add_volume_groups(&mut config.supplemental_groups);
    nodeagent_server_network::network_rules::drop_reserved_host_ports(context, model, &mut config);
    match isolation(context, model, shared).await {
        Ok((handler, users)) => {
            config.runtime_handler = handler;
            config.namespaces.users = users;
        }
        Err(error) => {
            let text = format!("Failed to create pod sandbox: {error:#}");
            return failed("FailedCreatePodSandBox", text);
        }
    }
    let prepared = async {
        context.preloaded(Preload::BuiltIn).await;
        network_readiness::wait(context, model).await
    };
    tokio::select! {
        biased;
        () = shared.pulls.ending.cancelled() => return Err(ActionError::ending()),
        problem = prepared => if let Some(text) = problem {
            return Err(shared.failure("", "ContainerCreating", text));
        },
    }
    let start = context
        .trials
        .addresses
        .count(context.runtime.run_sandbox(&config));
    let started = context.trials.watch_start(start).await;
    if !model.host_network() {
        let node = &context.own_node;
        node.sandbox_failures
            .lock()
            .record(&config, started.is_ok(), node.started.elapsed());
    }
    if let Err(error) = started {
        let error = without_ids(&error.with_code());
        let text = format!("Failed to create pod sandbox: {error}");
        return failed("FailedCreatePodSandBox", text);
    }
    shared.succeeded("");
    Ok(())
}

/// Returns the pod's runtime handler, and its range of user IDs if it needs one.
/// Rejects settings that the runtime would ignore.
async fn isolation(
    context: &Context,
    model: &PodModel,
    shared: &ActionState,
) -> anyhow::Result<(String, Option<UserRange>)> {
    let handler = handler_of(context, model, shared).await?;
    let wants_users = users::are_wanted(model);
    if !wants_users && !has_strict_groups(model) {
        return Ok((handler, None));
    }
    let health = context.runtime.health().await?;
    let version = format!("{} {}", health.name, health.version);
    if has_strict_groups(model) && !health.strict_groups {
        bail!("supplementalGroupsPolicy: Strict is not supported by {version}; it needs containerd 2");
    }
    if !wants_users {
        return Ok((handler, None));
    }
    if !health.handlers.get(&handler).is_some_and(|h| h.user_namespaces) {
        let subject = match handler.as_str() {
            "" => "runtime".to_owned(),
            name => format!("RuntimeClass handler {name:?}"),
        };
        bail!("can't set `spec.hostUsers: false`, {subject} does not support user namespaces");
    }
    let users = users::assign(context, &model.uid).await;
    let users = users.context("failed to assign user IDs to the pod")?;
    Ok((handler, Some(users)))
}

/// Reads what a restart of the pod's containers needs, if an earlier agent has started them and left no copies.
pub(super) async fn read_ahead(context: &Context, model: &PodModel, shared: &ActionState) {
    let known = &shared.pulls.last_known;
    // After a failure, there are still no copies, so the next call tries again.
    if known.copies().is_empty() && sources::for_variables(context, model, known).await.is_ok() {
        credentials::pod_keyring(context, model, known).await;
        let _unknown = handler_of(context, model, shared).await;
    }
}

/// The features of the runtime handler for the pod.
pub(super) async fn handler_features(
    context: &Context,
    model: &PodModel,
    shared: &ActionState,
) -> anyhow::Result<HandlerFeatures> {
    let handler = handler_of(context, model, shared).await?;
    let health = context.runtime.health().await?;
    Ok(health.handlers.get(&handler).copied().unwrap_or_default())
}

/// Returns the runtime handler of the pod's RuntimeClass, or an empty string for the default handler.
async fn handler_of(context: &Context, model: &PodModel, shared: &ActionState) -> anyhow::Result<String> {
    let name = model
        .pod
        .spec
        .as_ref()
        .and_then(|spec| spec.runtime_class_name.as_ref());
    let Some(name) = name.filter(|name| !name.is_empty()) else {
        return Ok(String::new());
    };
    let classes: Api<RuntimeClass> = Api::all(context.client.clone());
    let request = async { Ok(classes.get_opt(name).await?.map(Arc::new)) };
    match shared
        .pulls
        .last_known
        .read(name, patience(context), request)
        .await
    {
        Ok(Some(class)) => Ok(class.handler.clone()),
        Ok(None) => Err(anyhow!("runtimeclass.node.k8s.io \"{name}\" not found")),
        Err(error) => Err(anyhow!("RuntimeClass \"{name}\": {error}")),
    }
}
