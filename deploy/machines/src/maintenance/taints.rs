//! Taints the servers once the cluster has a worker node.
//! Until then, ordinary pods are scheduled to the servers.
//!
//! The node of a new server has the annotation [`PENDING`]. Once a node that isn't a server is ready, one
//! write replaces the annotation with the taint that kubeadm gives its control planes. Running pods aren't
//! evicted. Each server is tainted only once, so an administrator can remove the taint for good.

use crate::setup::{CONTROL_PLANE, PENDING};
use k8s_openapi::api::core::v1::{Node, Taint};
use kube::ResourceExt as _;
use kube::api::{Api, ListParams, PostParams};
use kuberules::status::is_node_ready;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use trireme_config::api::bounded;
use trireme_config::simulated_nodes::SIMULATED_LABEL;
use trireme_roles::server_label::SERVER_LABEL;

const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// Polling interval while no server is waiting to be tainted.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(10);
/// The shortest polling interval.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Page size when looking for a ready node.
const WORKERS: u32 = 20;

/// Checks periodically whether servers need the taint, until dropped.
pub async fn apply(client: &kube::Client) {
    let start = Instant::now();
    loop {
        let pause = match once(client).await {
            Ok(0) => IDLE_POLL_INTERVAL,
            Ok(_) => POLL_INTERVAL,
            Err(error) => {
                tracing::debug!(error = format!("{error:#}"), "failed to taint the servers");
                POLL_INTERVAL
            }
        };
        // In a new cluster, this server's node and the first worker appear within seconds, and
        // `trireme up` waits.
        sleep((start.elapsed() / 10).clamp(MIN_POLL_INTERVAL, pause)).await;
    }
}

/// If a worker is ready, taints the servers that are waiting for the taint.
/// Returns how many are still waiting.
async fn once(client: &kube::Client) -> anyhow::Result<usize> {
    let nodes: Api<Node> = Api::all(client.clone());
    let servers = bounded(nodes.list(&ListParams::default().labels(CONTROL_PLANE))).await?;
    let waiting: Vec<Node> = servers.items.into_iter().filter(is_pending).collect();
    if waiting.is_empty() {
        return Ok(0);
    }
    if !has_ready_worker(&nodes).await? {
        return Ok(waiting.len());
    }
    for node in waiting {
        let name = node.metadata.name.clone().unwrap_or_default();
        // The update carries the resource version. After a conflict, the next round retries.
        bounded(nodes.replace(&name, &PostParams::default(), &tainted(node))).await?;
        tracing::info!(
            node = name,
            "the cluster has workers: ordinary pods are no longer scheduled to this server"
        );
    }
    Ok(0)
}

async fn has_ready_worker(nodes: &Api<Node>) -> anyhow::Result<bool> {
    let mut page = ListParams::default()
        .labels(&format!("!{CONTROL_PLANE},!{SERVER_LABEL},!{SIMULATED_LABEL}"))
        .limit(WORKERS);
    loop {
        let workers = bounded(nodes.list(&page)).await?;
        let is_found = workers.items.iter().any(is_node_ready);
        page.continue_token = workers.metadata.continue_.filter(|token| !token.is_empty());
        if is_found || page.continue_token.is_none() {
            return Ok(is_found);
        }
    }
}

fn is_pending(node: &Node) -> bool {
    node.annotations().contains_key(PENDING)
}

fn tainted(mut node: Node) -> Node {
    if let Some(annotations) = &mut node.metadata.annotations {
        annotations.remove(PENDING);
    }
    let taints = node.spec.get_or_insert_default().taints.get_or_insert_default();
    if !taints.iter().any(|taint| taint.key == CONTROL_PLANE) {
        taints.push(Taint {
            key: CONTROL_PLANE.to_owned(),
            effect: "NoSchedule".to_owned(),
            ..Taint::default()
        });
    }
    node
}

#[cfg(test)]
mod tests {
    use super::{is_pending, tainted};
    use crate::setup::PENDING;
    use serde_json::json;

    #[test]
    fn the_taint_comes_once_and_beside_others() {
        let node = json!({"metadata": {"name": "m1", "annotations": {PENDING: "true"}},
            "spec": {"taints": [{"key": "mine", "effect": "NoExecute"}]}});
        let node = tainted(serde_json::from_value(node).expect("a node"));
        assert!(!is_pending(&node));
        let taints = node.spec.clone().and_then(|spec| spec.taints).expect("taints");
        assert_eq!(taints.len(), 2);
        assert_eq!(tainted(node.clone()), node);
    }
}
