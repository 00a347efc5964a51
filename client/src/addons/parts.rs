//! Reads and changes the cluster's list of the built-in parts that are turned off.

use anyhow::Context as _;
use k8s_openapi::api::core::v1::Namespace;
use kube::api::{Api, ApiResource, DynamicObject, Patch, PatchParams};
use kuberules::built_in::{ANNOTATION, Disabled, NAMESPACE, Part};
use serde_json::json;
use trireme_host::requests as api;

/// How often a change is tried while others write the Namespace.
const ATTEMPTS: usize = 10;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Position {
    On,
    Off,
}

/// Returns the list with the resource version of its Namespace.
pub async fn read(client: &kube::Client) -> anyhow::Result<(Disabled, Option<String>)> {
    let namespaces = namespaces(client);
    let namespace = api::with_retries(|| namespaces.get(NAMESPACE)).await;
    let metadata = namespace
        .context("failed to read the list of disabled parts")?
        .metadata;
    let disabled = Disabled::from_namespace(&metadata).with_context(|| {
        format!("failed to read {ANNOTATION}; correct it with `kubectl edit namespace {NAMESPACE}`")
    })?;
    Ok((disabled, metadata.resource_version))
}

/// Turns these parts on or off, and leaves the others as they are.
pub async fn turn(client: &kube::Client, parts: &[Part], position: Position) -> anyhow::Result<()> {
    if parts.is_empty() {
        return Ok(());
    }
    let (change, state): (fn(Disabled, Part) -> Disabled, _) = match position {
        Position::On => (Disabled::without, "on"),
        Position::Off => (Disabled::with, "off"),
    };
    let namespaces = namespaces(client);
    let parameters = PatchParams::default();
    for attempt in 1..=ATTEMPTS {
        let (before, version) = read(client).await?;
        let after = parts.iter().copied().fold(before, change);
        if after == before {
            break;
        }
        // An empty list stays as an annotation, so that a server's `--disable` doesn't apply again.
        let metadata = json!({"resourceVersion": version, "annotations": {ANNOTATION: after.to_string()}});
        let patch = Patch::Merge(json!({"metadata": metadata}));
        match api::with_retries(|| namespaces.patch(NAMESPACE, &parameters, &patch)).await {
            Ok(_) => break,
            Err(error) if api::is_status(&error, 409) && attempt < ATTEMPTS => {}
            Err(error) => return Err(error.context("failed to change the list of disabled parts")),
        }
    }
    for part in Disabled::from(parts).parts() {
        println!("built-in part `{part}` is {state}");
        if position == Position::Off {
            println!("  {}", consequence(part));
        }
    }
    Ok(())
}

fn consequence(part: Part) -> &'static str {
    match part {
        Part::LoadBalancer => "Services of type LoadBalancer need another controller for their addresses",
        Part::NetworkPolicy => "NetworkPolicies have no effect unless your network plugin enforces them",
        Part::ServiceProxy => "Services need kube-proxy, or a network plugin that replaces it",
        Part::Dns => "pods need another DNS server, such as the add-on `coredns`",
        Part::DefaultStorageClass => "new claims need another StorageClass; existing volumes stay",
        Part::Metrics => "`kubectl top` needs metrics-server",
        Part::ServiceFailover => {
            "Services use the endpoints of a dead node for as long as they count as ready"
        }
    }
}

fn namespaces(client: &kube::Client) -> Api<DynamicObject> {
    Api::all_with(client.clone(), &ApiResource::erase::<Namespace>(&()))
}
