//! The `proxy` subresource of pods, Services and nodes, for any method and any path.

use super::Target;
use crate::backend::{Backend, Protocol, backend_path};
use crate::http::Response;
use crate::objects::fetch_core;
use crate::state::State;
use apiserver_core::{ApiError, RequestInfo};
use http::request::Parts;
use kubeview::View;
use kubeview::core_v1::Pod;

/// `mutated_path` is the path that admission has put in the place of the requested one.
pub(super) async fn target(
    state: &State,
    info: &RequestInfo,
    parts: &Parts,
    mutated_path: Option<String>,
) -> Result<Target, ApiError> {
    // The name in the URL is `scheme:name:port`, `name:port` or `name`.
    let pieces: Vec<&str> = info.name.split(':').collect();
    let invalid = || ApiError::bad_request(format!("invalid {} request {:?}", info.resource, info.name));
    let (scheme, name, port) = match pieces.as_slice() {
        [name] => ("", *name, ""),
        [name, port] => ("", *name, *port),
        [scheme, name, port] => (*scheme, *name, *port),
        _ => return Err(invalid()),
    };
    if !matches!(scheme, "" | "http" | "https") {
        return Err(invalid());
    }
    let mut backend = match info.resource.as_str() {
        "nodes" => node(state, name, port).await?,
        "pods" => pod(state, &info.namespace, name, scheme, port).await?,
        _ => crate::backend::pod_backend(state, &info.namespace, name, port).await?,
    };
    if scheme == "https" && backend.protocol == Protocol::Plain {
        backend.protocol = Protocol::Tls;
    }
    let below = mutated_path.unwrap_or_else(|| backend_path(info.split_after_subresource().1));
    Ok(Target {
        backend,
        path_and_query: match parts.uri.query() {
            Some(query) => format!("{below}?{query}"),
            None => below,
        },
    })
}

/// Redirects `.../proxy` to `.../proxy/`, because browsers resolve relative links against the page's path.
pub(super) fn redirect(parts: &Parts, info: &RequestInfo) -> Option<Response> {
    let path = parts.uri.path();
    let is_read = matches!(parts.method, http::Method::GET | http::Method::HEAD);
    if !is_read
        || parts.headers.contains_key(http::header::UPGRADE)
        || !info.split_after_subresource().1.is_empty()
    {
        return None;
    }
    let query = parts
        .uri
        .query()
        .map_or(String::new(), |query| format!("?{query}"));
    let location = http::HeaderValue::from_bytes(format!("{path}/{query}").as_bytes()).ok()?;
    Some(crate::http::redirect(
        http::StatusCode::MOVED_PERMANENTLY,
        Some(location),
    ))
}

/// Returns the node's agent, or another port of the node.
/// Only the agent gets this server's client certificate.
async fn node(state: &State, name: &str, port: &str) -> Result<Backend, ApiError> {
    let node = fetch_core(state, "nodes", "", name).await?;
    match port {
        "" => Backend::for_node(&node),
        port => Backend::for_node_port(&node, number(port)?),
    }
}

async fn pod(
    state: &State,
    namespace: &str,
    name: &str,
    scheme: &str,
    port: &str,
) -> Result<Backend, ApiError> {
    let pod = fetch_core(state, "pods", namespace, name).await?;
    let ip = Pod::new(&pod).status().pod_ip();
    if ip.is_empty() {
        return Err(ApiError::internal(format!("pod {name} has no address")));
    }
    let containers = Pod::new(&pod).spec().containers();
    let first = containers.iter().find_map(|container| container.ports().first());
    let port = if port.is_empty() {
        let default = if scheme == "https" { 443 } else { 80 };
        first.map_or(default, |port| port.container_port())
    } else {
        number(port)?
    };
    Backend::plain(ip, port)
}

fn number(port: &str) -> Result<i64, ApiError> {
    port.parse()
        .map_err(|_| ApiError::bad_request(format!("invalid port {port:?}")))
}
