//! Serves `metrics.k8s.io` for `kubectl top` and autoscalers, so that metrics-server needn't be installed.
//!
//! Nodes are scraped on demand. The first request for a node takes a second, because CPU usage is
//! the difference between two readings. An APIService for the group, such as that of
//! metrics-server, takes precedence.

use crate::cache::Entry;
use crate::call::{Call, list_response, object_response};
use crate::http::{Response, empty};
use crate::permits::{self, Kept};
use crate::state::{Pair, State};
use crate::streaming::query_node;
use crate::verbs::filter;
use apiserver_core::options::ListOptions;
use apiserver_core::registry::aggregated_resources;
use apiserver_core::usage::{GROUP, Reading, VERSION};
use apiserver_core::{ApiError, Resource};
use futures::StreamExt as _;
use http::{Request, StatusCode};
use jiff::SignedDuration;
use jsontree::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex as AsyncMutex;

/// Readings younger than this are reused.
const READING_TTL: SignedDuration = SignedDuration::from_secs(10);
/// Older readings aren't used, because the result would be an average over too long a time.
const MAX_READING_AGE: SignedDuration = SignedDuration::from_secs(60);
/// The pause between the first two readings of a node.
const FIRST_READING_INTERVAL: Duration = Duration::from_secs(1);
/// A node that doesn't respond within this time is omitted.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// The number of nodes that are scraped concurrently.
const CONCURRENT: usize = 64;

/// Returns the resources of `metrics.k8s.io`.
pub(crate) fn resources() -> Vec<Resource> {
    let verbs = ["get", "list"];
    let list = json!({"resources": [
        {"name": "nodes", "singularName": "", "kind": "NodeMetrics", "namespaced": false, "verbs": verbs},
        {"name": "pods", "singularName": "", "kind": "PodMetrics", "namespaced": true, "verbs": verbs}]});
    aggregated_resources(GROUP, VERSION, &list)
}

pub(crate) async fn handle(state: &State, resource: &Resource, call: &Call) -> Result<Response, ApiError> {
    let is_for_nodes = resource.gvr.resource == "nodes";
    let registry = state.registry();
    let measured = registry.lookup("", "v1", &resource.gvr.resource);
    // Any other group belongs to an aggregated server whose APIService has just been deleted.
    let measured = measured.filter(|_| resource.gvr.group == GROUP);
    let measured = measured.ok_or_else(ApiError::path_not_found)?;
    let options = ListOptions::from_query(call.query())?;
    let filter = filter(measured, &call.info.namespace, &call.info.name, &options)?;
    let entries = state.filled("", &resource.gvr.resource).await?.list(&filter).0;
    let on_nodes: Vec<_> = entries
        .iter()
        .filter_map(|entry| {
            Some((
                if is_for_nodes {
                    entry.name.as_str()
                } else {
                    entry.node()?
                },
                entry,
            ))
        })
        .collect();
    let nodes: BTreeSet<&str> = on_nodes.iter().map(|(node, _)| *node).collect();
    let kept = Kept::Bytes(size_of_val(&*entries) + size_of_val(&*on_nodes));
    let readings = permits::wait_for(kept, Box::pin(readings(state, nodes.into_iter()))).await?;
    let metrics = on_nodes.iter().filter_map(|(node, entry)| {
        let (last, before) = readings.get(*node)?;
        if is_for_nodes {
            last.for_node(before, &entry.value())
        } else {
            last.for_pod(before, &entry.value())
        }
    });
    let items: Vec<Value> = metrics.collect();
    if call.info.verb == "get" {
        let found = items.first();
        let found = found.ok_or_else(|| ApiError::not_found(&resource.group_resource(), &call.info.name))?;
        return object_response(call, resource, 200, found);
    }
    list_response(call, resource, &items)
}

/// Returns the readings of the requested nodes. Nodes that don't exist or don't respond are omitted.
async fn readings<'a>(
    state: &State,
    wanted: impl Iterator<Item = &'a str>,
) -> Result<BTreeMap<String, Pair>, ApiError> {
    let nodes = state.filled("", "nodes").await?;
    let wanted: BTreeMap<&str, Arc<Entry>> =
        wanted.filter_map(|name| Some((name, nodes.get(name)?))).collect();
    let slots: Vec<_> = {
        let mut known = state.readings.0.lock();
        if known.len() > nodes.len() {
            known.retain(|name, _| nodes.get(name).is_some());
        }
        let slot = |(name, node): (&str, Arc<Entry>)| {
            let slot = Arc::clone(known.entry(name.to_owned()).or_default());
            (name.to_owned(), node, slot)
        };
        wanted.into_iter().map(slot).collect()
    };
    let queries = slots.into_iter().map(|(name, node, slot)| async move {
        match pair(state, &node.value(), &slot).await {
            Ok(pair) => Some((name, pair)),
            Err(error) => {
                tracing::debug!(node = %name, %error, "failed to read the resource metrics of a node; omitting it");
                None
            }
        }
    });
    let results = futures::stream::iter(queries).buffer_unordered(CONCURRENT);
    Ok(results.filter_map(std::future::ready).collect().await)
}

/// Returns a fresh reading of a node and an earlier one. Concurrent requests for the node share them.
async fn pair(state: &State, node: &Value, slot: &AsyncMutex<Option<Pair>>) -> Result<Pair, ApiError> {
    // Requests would otherwise add up their timeouts at a node that hangs.
    let turn = tokio::time::timeout(2 * RESPONSE_TIMEOUT + FIRST_READING_INTERVAL, slot.lock()).await;
    let mut known = turn.map_err(|_| ApiError::timeout("timed out waiting for another reading", 0))?;
    let before = match &*known {
        Some(pair) if pair.0.age(state.now()) < READING_TTL => return Ok(pair.clone()),
        Some((last, _)) if last.age(state.now()) <= MAX_READING_AGE => Arc::clone(last),
        _ => {
            let first = read(state, node).await?;
            tokio::time::sleep(FIRST_READING_INTERVAL).await;
            first
        }
    };
    let pair = (read(state, node).await?, before);
    *known = Some(pair.clone());
    Ok(pair)
}

async fn read(state: &State, node: &Value) -> Result<Arc<Reading>, ApiError> {
    let request = Request::get("/metrics/resource")
        .body(empty())
        .map_err(ApiError::internal)?;
    let query = tokio::time::timeout(RESPONSE_TIMEOUT, query_node(state, node, request));
    let (response, text) = query
        .await
        .map_err(|_| ApiError::timeout("timed out waiting for a response", 0))??;
    if response.status != StatusCode::OK {
        return Err(ApiError::internal(format!(
            "the node responded with status {}",
            response.status
        )));
    }
    let text = String::from_utf8_lossy(&text);
    Ok(Arc::new(Reading::read(&text, state.now())))
}
