//! Fetches the ConfigMaps, Secrets and files that environment variables and volumes refer to.

use super::action::ActionState;
use super::last_known::{LastKnown, patience};
use anyhow::Context as _;
use futures::FutureExt as _;
use k8s_openapi::api::core::v1::{ConfigMap, Secret, Volume};
use nodeagent_core::{
    Budget, EnvironmentSources, PodContainer, PodModel, PodObservation, TooLarge, environment_files,
    references, service_environment, volume_references,
};
use nodeagent_server_host::host::PodNetwork;
use nodeagent_server_runtime::context::Context;
use nodeagent_server_runtime::runtime;
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

/// The limit for one env file. A larger environment wouldn't fit into a process.
const MAX_ENV_FILE: usize = 2 << 20;
/// The limit for all env files of a container.
const MAX_ENV_FILES: usize = 8 << 20;
/// The total size limit for the ConfigMaps and Secrets that one volume, or one pod's environment, refers to.
const MAX_OBJECT_BYTES: usize = 32 << 20;
/// The approximate memory overhead of a key, besides its name and value.
const KEY_BYTES: usize = 64;

#[derive(Debug, thiserror::Error)]
pub(super) enum SourceError {
    #[error("{}", kubeclient::error_message(.0))]
    Api(#[from] kube::Error),
    #[error(transparent)]
    TooLarge(#[from] TooLarge),
}

/// Objects by name, shared with the agent's cache.
#[derive(Default)]
pub(super) struct Fetched {
    pub config_maps: Vec<(String, Arc<ConfigMap>)>,
    pub secrets: Vec<(String, Arc<Secret>)>,
}

impl Fetched {
    pub fn into_sources(self, context: &Context, pod_ips: &[String]) -> EnvironmentSources {
        EnvironmentSources {
            config_maps: copied(self.config_maps).collect(),
            secrets: copied(self.secrets).collect(),
            pod_ips: pod_ips.to_vec(),
            host_ips: context.host_ips(),
            allocatable: context.allocatable(),
            ..EnvironmentSources::default()
        }
    }
}

fn copied<K: Clone>(objects: Vec<(String, Arc<K>)>) -> impl Iterator<Item = (String, K)> {
    objects
        .into_iter()
        .map(|(name, object)| (name, Arc::unwrap_or_clone(object)))
}

/// Fetches the objects that the environment variables of a pod's containers refer to.
pub(super) async fn for_environment(
    context: &Context,
    model: &PodModel,
    shared: &ActionState,
    pod_ips: &[String],
) -> Result<EnvironmentSources, SourceError> {
    let fetched = for_variables(context, model, &shared.pulls.last_known).await?;
    Ok(EnvironmentSources {
        services: for_services(context, model, shared),
        ..fetched.into_sources(context, pod_ips)
    })
}

pub(super) async fn for_variables(
    context: &Context,
    model: &PodModel,
    known: &LastKnown,
) -> Result<Fetched, SourceError> {
    let named = references(model);
    fetch(
        context,
        model,
        Some(known),
        named.environment_config_maps,
        named.environment_secrets,
    )
    .await
}

/// Returns the variables for Services.
pub(super) fn for_services(
    context: &Context,
    model: &PodModel,
    shared: &ActionState,
) -> BTreeMap<String, String> {
    if let Some(earlier) = shared
        .earlier_services
        .get()
        .filter(|_| !context.services.is_synced())
    {
        return earlier.clone();
    }
    let links = model.pod.spec.as_ref().and_then(|s| s.enable_service_links) != Some(false);
    let mut services: Vec<_> = context.services.get("default/kubernetes").into_iter().collect();
    if links {
        services.extend(context.services.list_namespace(&model.namespace));
    }
    let services = services.iter().map(AsRef::as_ref);
    service_environment(services, &model.namespace, links)
}

/// Adds the env files (`fileKeyRef`) from which the container's environment variables are read.
///
/// # Errors
/// When a file can't be read. Missing files are skipped.
pub(super) async fn add_files(
    context: &Context,
    container: &PodContainer,
    volumes: &BTreeMap<String, String>,
    sources: &mut EnvironmentSources,
) -> anyhow::Result<()> {
    let mut budget = Budget::new("the env files", MAX_ENV_FILES);
    for (volume, path) in environment_files(container) {
        let dir = volumes
            .get(&volume)
            .with_context(|| format!("cannot find the volume {volume:?} referenced by fileKeyRef"))?;
        sources.volume_paths.insert(volume.clone(), dir.clone());
        let read = context.host.read_in_volume(Path::new(dir), &path, MAX_ENV_FILE);
        match read.await {
            Ok(data) => {
                let text = String::from_utf8_lossy(&data).into_owned();
                budget.spend(text.len())?;
                sources.files.insert((volume, path), text);
            }
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => {
                return Err(error).context(format!("couldn't read env file {path:?} in volume {volume:?}"));
            }
        }
    }
    Ok(())
}

/// Fetches the objects that a volume refers to.
pub(super) async fn for_volume(
    context: &Context,
    model: &PodModel,
    volume: &Volume,
) -> Result<Fetched, SourceError> {
    let named = volume_references(volume);
    fetch(context, model, None, named.config_maps, named.secrets).await
}

async fn fetch(
    context: &Context,
    model: &PodModel,
    known: Option<&LastKnown>,
    config_maps: BTreeSet<String>,
    secrets: BTreeSet<String>,
) -> Result<Fetched, SourceError> {
    let mut sources = Fetched::default();
    let mut budget = Budget::new("the ConfigMaps and Secrets", MAX_OBJECT_BYTES);
    for name in config_maps {
        let request = context.objects.config_map(&model.namespace, &name).boxed();
        let found = match known {
            Some(known) => known.read(&name, patience(context), request).await?,
            None => request.await?,
        };
        if let Some(map) = found {
            budget.spend(size(map.metadata.annotations.as_ref(), String::len))?;
            budget.spend(size(map.data.as_ref(), String::len))?;
            budget.spend(size(map.binary_data.as_ref(), |value| value.0.len()))?;
            sources.config_maps.push((name, map));
        }
    }
    for name in secrets {
        let request = context.objects.secret(&model.namespace, &name).boxed();
        let found = match known {
            Some(known) => known.read(&name, patience(context), request).await?,
            None => request.await?,
        };
        if let Some(secret) = found {
            budget.spend(size(secret.metadata.annotations.as_ref(), String::len))?;
            budget.spend(size(secret.data.as_ref(), |value| value.0.len()))?;
            sources.secrets.push((name, secret));
        }
    }
    Ok(sources)
}

fn size<V>(data: Option<&BTreeMap<String, V>>, bytes: impl Fn(&V) -> usize) -> usize {
    let entries = data.into_iter().flatten();
    entries
        .map(|(key, value)| KEY_BYTES + key.len() + bytes(value))
        .sum()
}

/// Returns the pod's IPs: those of its sandbox, or the node's for a host-network pod.
pub(super) fn pod_ips(context: &Context, model: &PodModel, observed: &PodObservation) -> Vec<String> {
    if model.host_network() {
        return context.host_ips();
    }
    let sandbox = observed.latest_sandbox();
    sandbox.map(|s| s.ips.clone()).unwrap_or_default()
}

/// Returns the network namespace in which the pod's loopback interface is.
pub async fn pod_network(
    context: &Context,
    model: &PodModel,
    observed: &PodObservation,
) -> runtime::Result<PodNetwork> {
    if model.host_network() {
        return Ok(PodNetwork::Node);
    }
    let sandbox = observed
        .ready_sandbox()
        .ok_or_else(|| runtime::RuntimeError::NotFound("the pod has no sandbox".to_owned()))?;
    Ok(PodNetwork::OfProcess(
        context.runtime.sandbox_pid(&sandbox.id).await?,
    ))
}
