//! Cordons a node, and asks for the eviction of all its own pods there at once, until their
//! PodDisruptionBudget has let them go. The pods of other users stay.

use super::requests::{path_of, send};
use super::{Tenant, replica_set};
use crate::fields::{is_available, is_terminating, name, text, uid};
use anyhow::ensure;
use futures::future::join_all;
use http::Method;
use serde_json::{Value, json};

pub(crate) const MIN_AVAILABLE: usize = 2;
const REPLICAS: usize = MIN_AVAILABLE + 1;
const BUDGETS: &str = "/apis/policy/v1/namespaces/drains/poddisruptionbudgets";
const REPLICA_SETS: &str = "/apis/apps/v1/namespaces/drains/replicasets";
const PODS: &str = "/api/v1/namespaces/drains/pods";
const APP: &str = "quorum";

pub(super) async fn run(tenant: &Tenant) {
    let budget = json!({"metadata": {"name": APP},
        "spec": {"minAvailable": MIN_AVAILABLE, "selector": {"matchLabels": {"app": APP}}}});
    tenant.create(BUDGETS, &budget).await;
    tenant.create(REPLICA_SETS, &replica_set(APP, REPLICAS)).await;
    let mut pods = until_available(tenant).await;
    while tenant.next_round().await.is_some() {
        drain(tenant, &pods).await;
        pods = until_available(tenant).await;
    }
}

async fn until_available(tenant: &Tenant) -> Vec<Value> {
    let are_available = async || {
        let mut pods = tenant.list(PODS).await?;
        pods.retain(is_available);
        ensure!(pods.len() == REPLICAS, "{} pods are available", pods.len());
        Ok(pods)
    };
    tenant
        .until("all pods of a budget are available", are_available)
        .await
}

/// Drains the node with the most pods.
async fn drain(tenant: &Tenant, pods: &[Value]) {
    let on = |node: &&str| {
        pods.iter()
            .filter(|pod| text(pod, "/spec/nodeName") == *node)
            .map(uid)
            .collect::<Vec<_>>()
    };
    let Some(node) = tenant.nodes.iter().max_by_key(|node| on(node).len()) else {
        return;
    };
    let path = format!("/api/v1/nodes/{node}");
    // The only node of a cluster has to take the replacements.
    let cordon = json!({"spec": {"unschedulable": tenant.nodes.len() > 1}});
    tenant.change(&path, &cordon).await;
    let is_drained = async || {
        let mut left = tenant.list(PODS).await?;
        left.retain(|pod| on(node).contains(&uid(pod)));
        let running = left.iter().filter(|pod| !is_terminating(pod));
        for evicted in join_all(running.map(|pod| evict(tenant, pod))).await {
            evicted?;
        }
        ensure!(left.is_empty(), "{} is still on {node}", name(&left[0]));
        Ok(())
    };
    // An eviction that has spent the budget and then failed blocks the next one for two minutes.
    tenant.until_due("a node is drained", is_drained).await;
    tenant
        .change(&path, &json!({"spec": {"unschedulable": false}}))
        .await;
}

async fn evict(tenant: &Tenant, pod: &Value) -> anyhow::Result<Value> {
    let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name(pod)}});
    let path = format!("{}/eviction", path_of(PODS, pod));
    send(tenant.one_of(&tenant.servers), Method::POST, &path, &eviction).await
}
