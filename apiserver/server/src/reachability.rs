//! Tries whether this server can connect to the agents. A heartbeat shows only the other direction.

use crate::backend::{AGENT_PORT, Backend, CONNECT_TIMEOUT};
use crate::cache::{Entry, Filter};
use crate::http::{Response, bytes_response};
use crate::objects::fetch_core;
use crate::state::State;
use crate::user::UserInfo;
use apiserver_core::ApiError;
use futures::future::join_all;
use http::StatusCode;
use jsontree::json;
use kubeview::View as _;
use kubeview::core_v1::Node;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// A node gets this path to learn whether the server can connect to it.
pub const REACHABILITY_PATH: &str = "/trireme/reachability";
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// How many nodes get their turn in a round, besides the failing ones.
/// So the cost is the same in a large cluster.
const NODES_PER_ROUND: usize = 8;
/// The timeout of a connection that a joining node waits for.
const JOIN_DIAL_TIMEOUT: Duration = Duration::from_secs(3);

/// Connects to the Ready nodes in turn, until dropped.
pub(crate) async fn probe_nodes(state: Arc<State>) {
    let mut next = String::new();
    loop {
        tokio::time::sleep(PROBE_INTERVAL).await;
        let Ok(nodes) = state.filled("", "nodes").await else {
            continue;
        };
        let page = nodes.page(&Filter::default(), &next, NODES_PER_ROUND + 1, 0);
        let page = page.map(|page| page.entries).unwrap_or_default();
        next = page
            .get(NODES_PER_ROUND)
            .map(|node| node.key.clone())
            .unwrap_or_default();
        let mut names: BTreeSet<_> = state.reachability.failing().into_iter().collect();
        names.extend(page.iter().take(NODES_PER_ROUND).map(|node| node.name.clone()));
        join_all(names.iter().map(|name| probe(&state, name, nodes.get(name)))).await;
    }
}

async fn probe(state: &State, name: &str, node: Option<Arc<Entry>>) {
    // A server that is cut off from the store doesn't know which nodes are Ready.
    match node
        .filter(|_| !state.caches.are_stale())
        .and_then(|node| ready_agent(&node))
    {
        Some(agent) => drop(agent.dial(state, CONNECT_TIMEOUT).await),
        None => state.reachability.forget(name),
    }
}

/// Returns the agent of a real node that is Ready and has reported a port.
fn ready_agent(node: &Entry) -> Option<Backend> {
    let node = node.value();
    let status = Node::new(&node).status();
    let is_ready = status.conditions().find_true("Ready").is_some();
    let is_real = node["metadata"]["labels"]["trireme.io/simulated"].is_null();
    let has_port = status.daemon_endpoints().kubelet_endpoint().port() > 0;
    Backend::for_node(&node)
        .ok()
        .filter(|_| is_ready && is_real && has_port)
}

/// Returns the node that `user` is.
pub(crate) fn node_of(user: &UserInfo) -> Option<&str> {
    user.username
        .strip_prefix("system:node:")
        .filter(|_| user.in_group("system:nodes"))
}

/// Connects to the agent of the asking node, whose request came from `remote`.
pub(crate) async fn call_back(state: &State, node: &str, remote: IpAddr) -> Result<Response, ApiError> {
    let busy = |_| ApiError::service_unavailable("too many nodes are being checked");
    let _permit = state.reachability.call_backs.try_acquire().map_err(busy)?;
    let agent = Backend::for_node(&fetch_core(state, "nodes", "", node).await?)?;
    if !may_call_back(&agent.address) {
        return Err(ApiError::bad_request(format!(
            "address not allowed: {:?}",
            agent.address
        )));
    }
    let error = agent.dial(state, JOIN_DIAL_TIMEOUT).await.err();
    let error = error.map(|error| error.to_string());
    let result = json!({"error": error, "seenFrom": remote.to_canonical()});
    Ok(bytes_response(
        StatusCode::OK,
        "application/json",
        result.to_string(),
    ))
}

/// A node reports its own address and port, and must not use the result to scan the servers' network.
fn may_call_back(address: &str) -> bool {
    address.parse::<SocketAddr>().is_ok_and(|address| {
        i64::from(address.port()) == AGENT_PORT
            && Backend::plain(&address.ip().to_string(), AGENT_PORT).is_ok()
    })
}

#[cfg(test)]
mod tests {
    use super::may_call_back;

    #[test]
    fn a_node_learns_only_about_the_agents_port_of_a_routable_address() {
        assert!(may_call_back("192.0.2.7:10250"));
        for address in ["192.0.2.7:22", "127.0.0.1:10250", "node.test:10250"] {
            assert!(!may_call_back(address), "{address}");
        }
    }
}
