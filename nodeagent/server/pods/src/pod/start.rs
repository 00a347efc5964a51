//! Starts one container: pulls its image, builds its configuration, creates and starts it, and
//! runs its postStart hook.

use super::action::{ActionError, ActionState, without_ids};
use super::directory::{self, PodDirectory};
use super::handlers;
use super::images;
use super::log_files;
use super::resize;
use super::sandbox::{handler_features, sandbox_of};
use super::sources;
use super::stop::stop_container;
use super::users;
use super::volumes;
use crate::cdi;
use anyhow::{Context as _, anyhow, bail};
use k8s_openapi::api::core::v1::VolumeMount;
use kubeclient::EventKind;
use nodeagent_core::{
    Budget, ContainerConfig, HandlerTarget, MountedVolume, PodContainer, PodModel, PodObservation, StopCause,
    VolumePaths, container_config, environment, expand, handler_target, has_se_linux_options, hosts_file,
};
use nodeagent_server_runtime::context::Context;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Linux's limit for a path.
const MAX_PATH_BYTES: usize = 4096;

pub(super) struct ContainerAttempt {
    pub name: String,
    pub attempt: u32,
    pub sandbox_id: String,
}

pub(super) async fn start(
    context: &Context,
    model: &PodModel,
    observed: &PodObservation,
    shared: &ActionState,
    target: &ContainerAttempt,
) -> Result<(), ActionError> {
    let container = model
        .container(&target.name)
        .ok_or_else(|| ActionError::new("CreateContainerConfigError", "no such container", 10))?;
    let wanted = images::ImageRequest {
        reference: container.spec.image.as_deref().unwrap_or_default(),
        pull_policy: container.spec.image_pull_policy.as_deref(),
        container: Some(container.name()),
    };
    let image = images::ensure(context, model, wanted, &shared.pulls).await?;
    nodeagent_server_network::network_policy::isolate(context, model, observed, &shared.pulls.ending)
        .await
        .map_err(|error| shared.failure(&target.name, "ContainerCreating", error.to_string()))?;
    let id = create(context, model, observed, shared, target, container, &image).await?;
    log_files::create_link(context, model, &target.name, target.attempt, &id).await;
    if shared.pulls.ending.is_cancelled() {
        return Err(ActionError::ending());
    }
    let started = {
        let _starting = context.starts.read().await;
        context
            .trials
            .watch_start(context.runtime.start_container(&id))
            .await
    };
    if let Err(error) = started {
        let text = error.to_string();
        let event = format!("Error: {}", text.replace(&id, &target.name));
        context.warn(model, Some(&target.name), "Failed", &event);
        return Err(shared.failure(&target.name, "RunContainerError", text));
    }
    shared.succeeded(&target.name);
    let text = "Container started".to_owned();
    context.event(model, Some(&target.name), EventKind::Normal, "Started", text);
    // A hook that sleeps must not delay the pod's termination.
    let hook = post_start(context, model, observed, container, &id);
    let Some(Err(failure)) = shared.pulls.ending.run_until_cancelled(hook).await else {
        return Ok(());
    };
    // Events don't get the hook's command and output, which may have secrets.
    tracing::debug!(
        container = target.name,
        error = failure.message,
        "failed to run a postStart hook"
    );
    context.warn(
        model,
        Some(&target.name),
        "FailedPostStartHook",
        "PostStartHook failed",
    );
    let grace = model.grace_period_seconds();
    let cause = StopCause::PostStartFailed;
    let stop = stop_container(context, model, observed, shared, &id, &target.name, grace, &cause);
    shared.pulls.ending.run_until_cancelled(stop).await;
    Err(failure)
}

async fn create(
    context: &Context,
    model: &PodModel,
    observed: &PodObservation,
    shared: &ActionState,
    target: &ContainerAttempt,
    container: &PodContainer,
    image: &nodeagent_server_runtime::runtime::ImageInfo,
) -> Result<String, ActionError> {
    let _guard = shared.creating.lock().await;
    let name = container.name();
    let may_label = context.config.external_runtime.is_some() || context.config.containerd.applies_se_linux;
    if has_se_linux_options(model, container) && !may_label {
        // Only warn, because upstream runs pods with SELinux options on nodes without SELinux, and common
        // Helm charts rely on that.
        let text = "seLinuxOptions are ignored: this node does not apply SELinux labels";
        context.warn(model, Some(name), "SELinuxNotEnforced", text);
    }
    let failed = |reason: &str, text: String| {
        context.warn(model, Some(name), "Failed", &format!("Error: {text}"));
        shared.failure(name, reason, text)
    };
    let config_error = |error: &dyn Display| failed("CreateContainerConfigError", format!("{error:#}"));
    let ips = sources::pod_ips(context, model, observed);
    let mut sources = sources::for_environment(context, model, shared, &ips)
        .await
        .map_err(|error| config_error(&error))?;
    shared
        .volumes
        .prepare(context, model, &ips, &shared.pulls)
        .await
        .map_err(|missing| config_error(&missing.message))?;
    let dir = PodDirectory::create(context, &model.uid).await;
    let dir = dir.map_err(|error| config_error(&error))?;
    let mounted = shared.volumes.mounted();
    let mut paths = VolumePaths {
        volumes: mounted
            .iter()
            .map(|(name, volume)| (name.clone(), volume.path.clone()))
            .collect(),
        relabeled: volumes::relabeled(context, model, &mounted)
            .await
            .map_err(|error| config_error(&error))?,
        image_ref: image.id.clone(),
        image_uid: image.uid,
        image_user: image.user.clone(),
        image_group: image.group.clone(),
        ..VolumePaths::default()
    };
    let mut mounts = container.spec.volume_mounts.iter().flatten();
    let recursion = |m: &VolumeMount| m.recursive_read_only.as_deref().is_some_and(|r| r != "Disabled");
    if mounts.any(recursion) {
        let features = handler_features(context, model, shared).await;
        paths.recursive_read_only = features
            .map_err(|error| config_error(&error))?
            .recursive_read_only_mounts;
        shared
            .recursive_read_only
            .get_or_init(|| paths.recursive_read_only);
    }
    sources::add_files(context, container, &paths.volumes, &mut sources)
        .await
        .map_err(|error| config_error(&error))?;
    let variables = environment(model, container, &sources).map_err(|error| config_error(&error))?;
    let variables: BTreeMap<String, String> = variables.into_iter().collect();
    paths.sub_paths = sub_paths(context, &dir, container, &mounted, &variables)
        .await
        .map_err(|error| config_error(&error))?;
    let termination_log = prepare_files(context, model, &dir, container, target.attempt, &ips, &mut paths)
        .await
        .map_err(|error| config_error(&error))?;
    if let Some(target_name) = &container.target {
        paths.target_id = observed.latest(target_name).map(|c| c.id.clone());
    }
    let facts = context.node_info();
    let mut config = container_config(model, container, target.attempt, &sources, &paths, &facts)
        .map_err(|error| config_error(&error))?;
    // The container must be able to write its termination message as any user.
    let written = context.host.write_file(&termination_log, b"", 0o666).await;
    written.map_err(|error| config_error(&error))?;
    if context.config.seccomp_default {
        config.security.default_seccomp(model, container);
    }
    shared.add_volume_groups(&mut config.security.supplemental_groups);
    add_devices(context, model, container, &mut config)
        .await
        .map_err(|error| config_error(&error))?;
    let attempt = observed.latest_sandbox().map_or(0, |s| s.attempt);
    let mut sandbox = sandbox_of(context, model, attempt);
    shared.add_volume_groups(&mut sandbox.supplemental_groups);
    config.namespaces.users = users::for_sandbox(context, model)
        .await
        .map_err(|error| config_error(&error))?;
    sandbox.namespaces.users = config.namespaces.users;
    // The pod may have been resized since its cgroup was last set. On cgroup v1, the kernel rejects a
    // container whose CPU limit exceeds the pod's. A failure is left to the pod's resize, which reports it.
    if target.attempt > 0 || model.pod.metadata.generation > Some(1) {
        let _ = resize::limit_pod(context, model).await;
    }
    let creation = context
        .runtime
        .create_container(&target.sandbox_id, &config, &sandbox);
    let id = context
        .trials
        .watch_start(creation)
        .await
        .map_err(|error| failed("CreateContainerError", without_ids(&error.to_string())))?;
    let text = "Container created".to_owned();
    context.event(model, Some(name), EventKind::Normal, "Created", text);
    Ok(id)
}

/// Adds the container's devices, both from ResourceClaims and from device plugins.
async fn add_devices(
    context: &Context,
    model: &PodModel,
    container: &PodContainer,
    config: &mut ContainerConfig,
) -> anyhow::Result<()> {
    let mut ids = context.device_claims.cdi_ids(model, container).await?;
    context.device_plugins.check(model)?;
    ids.extend(context.device_plugins.add_to(&model.uid, config));
    cdi::add(context, ids, config).await?;
    let started = context.device_plugins.pre_start(model, container).await;
    started.context("device plugin PreStartContainer rpc failed with err")
}

/// Writes the container's `/etc/hosts`. Returns the path for its termination message.
async fn prepare_files(
    context: &Context,
    model: &PodModel,
    dir: &PodDirectory,
    container: &PodContainer,
    attempt: u32,
    ips: &[String],
    paths: &mut VolumePaths,
) -> anyhow::Result<PathBuf> {
    if paths.needs_hosts_file(model, container)? {
        let hosts = dir.writable(context, Path::new(directory::HOSTS)).await?;
        let node_hosts = if model.host_network() {
            let text = context.host.read_file(Path::new("/etc/hosts")).await;
            String::from_utf8_lossy(&text.unwrap_or_default()).into_owned()
        } else {
            String::new()
        };
        let text = hosts_file(
            model,
            ips,
            &context.config.node_name,
            &context.config.cluster_domain,
            &node_hosts,
        );
        context.host.write_file(&hosts, text.as_bytes(), 0o644).await?;
        paths.hosts_file = Some(hosts.to_string_lossy().into_owned());
    }
    let logs = dir.writable(context, Path::new(directory::CONTAINERS)).await?;
    let log = logs.join(directory::termination_log(container.name(), attempt));
    context
        .host
        .create_group_directory(&logs.join(container.name()))
        .await?;
    paths.termination_log = Some(log.to_string_lossy().into_owned());
    Ok(log)
}

async fn sub_paths(
    context: &Context,
    dir: &PodDirectory,
    container: &PodContainer,
    mounted: &BTreeMap<String, MountedVolume>,
    variables: &BTreeMap<String, String>,
) -> anyhow::Result<BTreeMap<usize, String>> {
    let mut result = BTreeMap::new();
    for (index, mount) in container.spec.volume_mounts.iter().flatten().enumerate() {
        let sub_path = match (&mount.sub_path, &mount.sub_path_expr) {
            (Some(path), _) if !path.is_empty() => path.clone(),
            (_, Some(expression)) if !expression.is_empty() => expand_sub_path(expression, variables)?,
            _ => continue,
        };
        if sub_path.starts_with('/') {
            bail!("error SubPath `{sub_path}` must not be an absolute path");
        }
        if sub_path.split('/').any(|part| part == "..") {
            bail!("unable to provision SubPath `{sub_path}`: must not contain '..'");
        }
        let Some(volume) = mounted.get(&mount.name) else {
            continue;
        };
        let name = volume.persistent_volume.as_ref().unwrap_or(&mount.name);
        let target = dir.sub_path(name, container.name(), index);
        let bound = context
            .host
            .bind_sub_path(Path::new(&volume.path), &sub_path, &target)
            .await
            .map_err(|error| {
                log_limit::warn!(volume = mount.name, %error, "failed to prepare a subPath");
                anyhow!(
                    "failed to prepare subPath for volumeMount {:?} of container {:?}",
                    mount.name,
                    container.name()
                )
            })?;
        result.insert(index, bound.to_string_lossy().into_owned());
    }
    Ok(result)
}

/// Expands `subPathExpr` with the container's variables.
/// An empty variable is rejected like a missing one, because it could expose the whole volume.
fn expand_sub_path(expression: &str, variables: &BTreeMap<String, String>) -> anyhow::Result<String> {
    let mut missing = Vec::new();
    let mut budget = Budget::new("the variables in subPathExpr", MAX_PATH_BYTES);
    let expanded = expand(expression, &mut budget, |name| {
        let value = variables
            .get(name)
            .map(String::as_str)
            .filter(|value| !value.is_empty());
        if value.is_none() {
            missing.push(name.to_owned());
        }
        value
    });
    match missing.as_slice() {
        [] => Ok(expanded?),
        names => bail!("missing value for {}", names.join(", ")),
    }
}

/// Runs the container's postStart hook.
async fn post_start(
    context: &Context,
    model: &PodModel,
    observed: &PodObservation,
    container: &PodContainer,
    id: &str,
) -> Result<(), ActionError> {
    let hooks = container.spec.lifecycle.as_ref();
    let Some(target) = hooks.and_then(|hooks| handler_target(hooks.post_start.as_ref()?, container)) else {
        return Ok(());
    };
    let ips = sources::pod_ips(context, model, observed);
    let result = handlers::run_hook(context, model, id, &ips, &target, Duration::MAX).await;
    result.map_err(|error| hook_failure(&target, container.name(), &model.full_name(), &error))
}

fn hook_failure(target: &HandlerTarget, name: &str, pod: &str, error: &anyhow::Error) -> ActionError {
    let hook = match target {
        HandlerTarget::Exec(command) => format!("Exec lifecycle hook ([{}])", command.join(" ")),
        HandlerTarget::Http { path, .. } => format!("HTTP lifecycle hook ({path})"),
        _ => "Lifecycle hook".to_owned(),
    };
    let text = format!("{hook} for Container {name:?} in Pod {pod:?} failed - error: {error:#}");
    ActionError::new("PostStartHookError", text, 1)
}

#[cfg(test)]
mod tests {
    use super::{HandlerTarget, expand_sub_path, hook_failure};

    #[test]
    fn a_failed_hook_has_the_kubelets_message() {
        let target = HandlerTarget::Exec(vec!["a".to_owned(), "b".to_owned()]);
        assert_eq!(
            hook_failure(&target, "c", "p_d(u)", &anyhow::anyhow!("no")).message,
            r#"Exec lifecycle hook ([a b]) for Container "c" in Pod "p_d(u)" failed - error: no"#
        );
    }

    #[test]
    fn an_empty_variable_never_stands_for_the_whole_volume() {
        let variables = [("TENANT", "a"), ("EMPTY", "")]
            .map(|(k, v)| (k.to_owned(), v.to_owned()))
            .into();
        assert_eq!(
            expand_sub_path("x/$(TENANT)/$$y", &variables).expect("a path"),
            "x/a/$y"
        );
        for bad in ["$(EMPTY)", "$(ABSENT)", &"$(TENANT)".repeat(5000)] {
            assert!(expand_sub_path(bad, &variables).is_err(), "{bad}");
        }
    }
}
