//! Registers the node: creates the Node object, or updates the existing one.

use super::host_ports::{HOST_PORTS, used_ports};
use super::status;
use k8s_openapi::api::core::v1::{Node, NodeSpec, Taint};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::{Api, ListParams, Patch, PatchParams, PostParams};
use kuberules::certificates::NODE_CERTIFICATE;
use nodeagent_core::folder_volumes::VOLUMES_DIRECTORY;
use nodeagent_server_runtime::context::Context;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;
use support::Backoff;
use tokio::time::sleep;

const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(7);

/// The annotation that tells a cloud controller manager which of the machine's addresses the node uses.
const PROVIDED_ADDRESS: &str = "alpha.kubernetes.io/provided-node-ip";
/// The taint that keeps pods off the node until the cloud controller manager has initialised the node.
const UNINITIALIZED: &str = "node.cloudprovider.kubernetes.io/uninitialized";

/// A recovered store continues at the time in microseconds, so its revision grows by at least this much.
/// Writes don't advance it that far between two reports of a node.
const RECOVERY_LEAP: u64 = 10_000_000;

/// Whether the store was recovered from a backup or a member after it had the revision `known`.
pub(super) async fn was_recovered_since(context: &Context, known: u64) -> kube::Result<bool> {
    let nodes: Api<Node> = Api::all(context.client.clone());
    let own = ListParams::default().fields(&format!("metadata.name={}", context.config.node_name));
    let current = revision(nodes.list(&own).await?.metadata.resource_version.as_deref());
    Ok(current
        .checked_sub(known)
        .is_none_or(|leap| leap >= RECOVERY_LEAP))
}

pub(super) fn revision(resource_version: Option<&str>) -> u64 {
    resource_version.and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// Registers the node, and retries until that succeeds.
pub(crate) async fn register(context: &Context) {
    let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF, context.env.random.fork());
    while let Err(error) = try_register(context).await {
        tracing::warn!(
            error = &error as &dyn Error,
            "failed to register the node; retrying"
        );
        sleep(backoff.delay()).await;
    }
}

async fn try_register(context: &Context) -> kube::Result<()> {
    let nodes: Api<Node> = Api::all(context.client.clone());
    let name = &context.config.node_name;
    let config = &context.config;
    if let Some(known) = nodes.get_opt(name).await? {
        super::sandbox_trial::inherit(context, &known).await;
        let mut patch =
            json!({"metadata": {"labels": labels(context), "annotations": annotations(context).await}});
        let mut annotated = known.metadata.annotations.iter();
        if !config.has_cloud_provider && annotated.any(|all| all.contains_key(PROVIDED_ADDRESS)) {
            patch["metadata"]["annotations"][PROVIDED_ADDRESS] = Value::Null;
        }
        let known_id = known.spec.and_then(|spec| spec.provider_id);
        match (known_id.filter(|id| !id.is_empty()), &config.provider_id) {
            (None, Some(id)) => patch["spec"] = json!({"providerID": id}),
            (Some(known), Some(id)) if known != *id => {
                tracing::warn!(
                    known,
                    "the node's provider ID can't be changed; delete the Node to set another ID"
                );
            }
            _ => {}
        }
        nodes
            .patch(name, &PatchParams::default(), &Patch::Merge(patch))
            .await?;
        return Ok(());
    }
    let node = Node {
        metadata: ObjectMeta {
            name: Some(name.clone()),
            labels: Some(labels(context)),
            annotations: Some(annotations(context).await),
            ..ObjectMeta::default()
        },
        spec: Some(NodeSpec {
            // The not-ready taint prevents scheduling until the node first reports that it is ready.
            // Upstream's API server adds this taint in admission (`TaintNodesByCondition`). Adding it here
            // too does no harm.
            taints: Some(taints(context)),
            provider_id: config.provider_id.clone(),
            ..NodeSpec::default()
        }),
        status: Some(status::compute(context, None).await),
    };
    match nodes.create(&PostParams::default(), &node).await {
        Ok(_) => {
            tracing::info!(node = %name, "registered the node");
            Ok(())
        }
        Err(kube::Error::Api(response)) if response.is_already_exists() => Ok(()),
        Err(error) => Err(error),
    }
}

async fn annotations(context: &Context) -> BTreeMap<String, String> {
    let mut all = BTreeMap::from([
        (
            "volumes.kubernetes.io/controller-managed-attach-detach".to_owned(),
            "true".to_owned(),
        ),
        (
            VOLUMES_DIRECTORY.to_owned(),
            context.config.volumes_dir().to_string_lossy().into_owned(),
        ),
        (HOST_PORTS.to_owned(), used_ports(context).await),
    ]);
    all.extend(super::certificates::annotation(context).map(|text| (NODE_CERTIFICATE.to_owned(), text)));
    if context.config.has_cloud_provider {
        all.insert(PROVIDED_ADDRESS.to_owned(), context.config.node_ip.to_string());
    }
    all
}

fn labels(context: &Context) -> BTreeMap<String, String> {
    let facts = &context.host_facts;
    let mut labels = context.config.labels.clone();
    let own = [
        ("kubernetes.io/hostname", context.config.node_name.as_str()),
        ("kubernetes.io/os", "linux"),
        ("kubernetes.io/arch", facts.architecture.as_str()),
        ("beta.kubernetes.io/os", "linux"),
        ("beta.kubernetes.io/arch", facts.architecture.as_str()),
    ];
    labels.extend(own.map(|(k, v)| (k.to_owned(), v.to_owned())));
    labels
}

fn taints(context: &Context) -> Vec<Taint> {
    let mut taints = context.config.taints.clone();
    let mut add = |key: &str, value: Option<&str>| {
        if !taints.iter().any(|t| t.key == key) {
            taints.push(Taint {
                key: key.to_owned(),
                value: value.map(str::to_owned),
                effect: "NoSchedule".to_owned(),
                ..Taint::default()
            });
        }
    };
    add("node.kubernetes.io/not-ready", None);
    if context.config.has_cloud_provider {
        add(UNINITIALIZED, Some("true"));
    }
    taints
}
