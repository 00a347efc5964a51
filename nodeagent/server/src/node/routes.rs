//! Sets up the pod network: configures this node's pod CIDR for the runtime, and routes to those
//! of other nodes.

use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::{Api, Patch, PatchParams};
use kubeclient::{EventKind, Store};
use nodeagent_core::{KEY_ANNOTATION, PublicKey};
use nodeagent_server_host::config::NodeAgentConfig;
use nodeagent_server_network::network_rules;
use nodeagent_server_network::paths::probe_paths;
use nodeagent_server_network::pod_routes::{
    AppliedRoutes, Pass, RouteReconciler, RouteSettings, SIMULATED_LABEL, watch_nodes,
};
use nodeagent_server_runtime::context::Context;
use nodeagent_server_runtime::rule_states::Rules;
use serde_json::json;
use std::net::IpAddr;
use std::sync::Arc;
use tokio::sync::watch;

/// Keeps the pod network and routes in sync with the Nodes, until dropped.
/// With `slices`, which only a real machine passes, it also probes the routes.
pub(crate) async fn sync_pod_routes(context: Arc<Context>, slices: Option<Store<EndpointSlice>>) {
    let (applied, routes) = watch::channel(None);
    let probes = async {
        if let Some(slices) = slices {
            probe_paths(&context, slices, routes).await;
        }
    };
    tokio::join!(reconcile(Arc::clone(&context), &applied), probes);
}

async fn reconcile(context: Arc<Context>, applied: &watch::Sender<Option<AppliedRoutes>>) {
    let config = &context.config;
    let Some(settings) = route_settings(config) else {
        if config.network_plugin.is_none() {
            network_rules::report(&context, Rules::PodRoutes, &Err("nodes need an IPv4 address"));
        }
        // A third-party plugin sets up the network.
        // Don't return, because the agent ends with any of its tasks.
        return std::future::pending().await;
    };
    let is_simulated = config.labels.contains_key(SIMULATED_LABEL);
    let nodes = watch_nodes(&context.client, &context.env, is_simulated);
    let table = context.host.route_table();
    let mut reconciler = RouteReconciler::new(
        settings,
        context.reserved.subscribe(),
        table,
        nodes.store(),
        &context.client,
        &context.env,
    )
    .await;
    loop {
        let result = match reconciler.next().await {
            Ok(pass) => {
                applied.send_replace(reconciler.applied());
                if let Some(key) = pass.key {
                    reconciler
                        .retry_unless("publish the WireGuard key", publish(&context, nodes.store(), key))
                        .await;
                }
                finish(&context, &pass).await
            }
            Err(error) => Err(error),
        };
        if result.is_err() {
            reconciler.retry();
        }
        network_rules::report(&context, Rules::PodRoutes, &result);
    }
}

/// Returns `None` if the agent sets no routes.
pub(super) fn route_settings(config: &NodeAgentConfig) -> Option<RouteSettings> {
    let (None, IpAddr::V4(address)) = (&config.network_plugin, config.node_ip) else {
        return None;
    };
    Some(RouteSettings {
        node_name: Some(config.node_name.clone()),
        address,
        encrypts: config.encrypts_pods,
    })
}

async fn finish(context: &Context, pass: &Pass) -> std::io::Result<()> {
    context
        .reserved
        .send_if_modified(|reserved| reserved.nodes.replace(pass.machines.clone()) != reserved.nodes);
    for text in pass.new_problems.values() {
        context.node_event(EventKind::Warning, "PodRouteFailed", text.clone());
    }
    if let Some(reason) = &pass.own_refusal {
        return Err(std::io::Error::other(format!(
            "this Node is refused: {reason}; check --pod-cidr, or delete the Node and restart its agent"
        )));
    }
    if pass.own.is_empty() {
        return Ok(());
    }
    context.host.configure_pod_network(&pass.own, pass.pod_mtu).await
}

async fn publish(context: &Context, nodes: &Store<Node>, key: PublicKey) -> kube::Result<()> {
    let name = &context.config.node_name;
    if nodes
        .get(name)
        .is_some_and(|node| PublicKey::for_node(&node) != Some(key))
    {
        let patch = Patch::Merge(json!({"metadata": {"annotations": {KEY_ANNOTATION: key.to_string()}}}));
        let api: Api<Node> = Api::all(context.client.clone());
        api.patch(name, &PatchParams::default(), &patch).await?;
    }
    Ok(())
}
