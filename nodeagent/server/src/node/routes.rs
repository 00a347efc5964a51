//! Pod networks: our own range for the runtime, routes to every other node's.

use crate::context::Context;
use ipnet::IpNet;
use k8s_openapi::api::core::v1::Node;
use kubeclient::{EventKind, Informer};
use nodeagent_core::{PodRoutes, RouteOrigin, plan_pod_routes};
use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const RETRY: Duration = Duration::from_secs(2);
/// How often routes are checked again. They disappear when a link goes down.
pub(crate) const RECHECK: Duration = Duration::from_secs(30);

/// Follows the nodes until dropped.
pub(crate) async fn follow_nodes(context: Arc<Context>, nodes: Arc<Informer<Node>>) {
    if context.config.network_plugin.is_some() {
        // The plugin configures the runtime and sets routes. Others use the informer, which lives as long as this.
        return std::future::pending().await;
    }
    let mut changes = nodes.subscribe();
    nodes.synced().await;
    let mut own: Vec<IpNet> = Vec::new();
    let mut applied: Option<(PodRoutes, Instant)> = None;
    let mut unreachable = BTreeMap::new();
    loop {
        let mut failed = false;
        match wanted(&context, &nodes).await {
            Ok((origin, plan)) => {
                let (four, six) = (plan.own.map(IpNet::V4), plan.own_v6.map(IpNet::V6));
                let ranges: Vec<IpNet> = four.into_iter().chain(six).collect();
                if !ranges.is_empty() && own != ranges {
                    match context.host.configure_pod_network(&ranges).await {
                        Ok(()) => {
                            tracing::info!(?ranges, "pods of this node get addresses");
                            own = ranges;
                        }
                        Err(error) => {
                            tracing::warn!(%error, ?ranges, "the pod network cannot be set up");
                            failed = true;
                        }
                    }
                }
                let current = |(routes, at): &(PodRoutes, Instant)| *routes == plan && at.elapsed() < RECHECK;
                if !applied.as_ref().is_some_and(current) {
                    let all_pods = context.config.cluster_cidr.parse().ok();
                    match context.host.set_pod_routes(&origin, &plan, all_pods).await {
                        Ok(refused) => {
                            let mut left = plan.unreachable.clone();
                            left.extend(refused);
                            tell(&context, &unreachable, &left);
                            unreachable = left;
                            applied = Some((plan, Instant::now()));
                        }
                        Err(error) => {
                            tracing::warn!(%error, "routes to other nodes' pods cannot be set");
                            failed = true;
                        }
                    }
                }
            }
            Err(error) => {
                tracing::warn!(%error, "the machine's addresses cannot be read");
                failed = true;
            }
        }
        if failed {
            sleep(RETRY).await;
            continue;
        }
        tokio::select! {
            biased;
            _ = changes.recv() => {}
            () = sleep(RECHECK) => {}
        }
        // Handles all pending changes together.
        while changes.try_recv().is_some() {}
    }
}

async fn wanted(context: &Context, nodes: &Informer<Node>) -> io::Result<(RouteOrigin, PodRoutes)> {
    let IpAddr::V4(address) = context.config.node_ip else {
        return Err(io::Error::other("nodes need an IPv4 address"));
    };
    let origin = RouteOrigin {
        node_name: Some(context.config.node_name.clone()),
        address,
        links: context.host.links().await?,
    };
    let plan = plan_pod_routes(&nodes.store().list(), &origin);
    Ok((origin, plan))
}

/// One event for each node that can't be reached any more, or for another reason.
fn tell(context: &Context, before: &BTreeMap<String, String>, now: &BTreeMap<String, String>) {
    for (node, reason) in now
        .iter()
        .filter(|(node, reason)| before.get(*node) != Some(reason))
    {
        let text = format!("Pods of node {node} can't be reached: {reason}");
        tracing::warn!("{text}");
        context.node_event(EventKind::Warning, "PodRouteFailed", text);
    }
}
