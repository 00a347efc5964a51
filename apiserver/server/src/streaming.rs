//! Proxied requests: logs, exec, attach and port-forward to node agents, and `proxy` to pods,
//! Services and nodes.
//!
//! After an upgrade, the server only copies bytes in both directions. The client and the backend speak the
//! protocol (WebSocket channels or SPDY). The exception is in `translation`. Follows
//! pkg/registry/core/pod/{strategy,rest} (Kubernetes 1.36).

mod forward;
mod links;
mod log;
mod page;
mod pod;
mod proxied;
mod translation;

pub(crate) use forward::{exchange, proxy_request, refuse_redirect};

use crate::access::{allowed, forbidden};
use crate::authz::AccessRequest;
use crate::backend::Backend;
use crate::http::RequestBody;
use crate::http::{Body, Response};
use crate::state::State;
use crate::user::UserInfo;
use apiserver_core::routes::Connect;
use apiserver_core::{ApiError, RequestInfo};
use bytes::Bytes;
use http::header::{HOST, UPGRADE};
use http::request::Parts;
use http::{HeaderValue, Request};
use jsontree::Value;

/// The destination of a proxied request: a backend and the path on it.
struct Target {
    backend: Backend,
    path_and_query: String,
}

/// Sends a request to the agent of `node` and reads the whole response.
pub(crate) async fn query_node(
    state: &State,
    node: &Value,
    mut request: Request<Body>,
) -> Result<(http::response::Parts, Bytes), ApiError> {
    let backend = Backend::for_node(node)?;
    let host = HeaderValue::from_str(&backend.address).map_err(ApiError::internal)?;
    request.headers_mut().insert(HOST, host);
    exchange(backend.connect(state).await?, request).await
}

pub(crate) async fn proxy(
    state: &State,
    info: RequestInfo,
    parts: Parts,
    body: RequestBody,
    user: UserInfo,
    connect: Connect,
    warnings: &mut Vec<String>,
) -> Result<Response, ApiError> {
    let mutated = match connect {
        Connect::Log => crate::admission::Mutations::default(),
        _ => crate::admission::connect(state, &info, &parts, &user, warnings).await?,
    };
    let query = mutated.query.as_deref().or(parts.uri.query()).unwrap_or_default();
    match connect {
        Connect::Stream => {
            // A WebSocket is opened with GET but has the effect of a POST, so it also needs the
            // `create` permission.
            if info.verb == "get" {
                let access = AccessRequest {
                    verb: "create".to_owned(),
                    ..AccessRequest::from_request(&info, query)
                };
                let result = allowed(state, &user, &access).await?;
                if !result.allowed {
                    return Err(forbidden(&user, &access, &result.reason));
                }
            }
            let (target, translation) = pod::stream(state, &info, query).await?;
            if !parts.headers.contains_key(UPGRADE) {
                return Err(ApiError::bad_request("Upgrade request required"));
            }
            let request = Request::from_parts(parts, body);
            refuse_redirect(match translation {
                Some(translation) => translation::handle(state, target, translation, request).await?,
                None => forward::forward(state, target, request).await?,
            })
        }
        Connect::Log => {
            let target = pod::log(state, &info, query).await?;
            log::handle(state, target, Request::from_parts(parts, body)).await
        }
        Connect::Proxy => {
            if mutated.path.is_none()
                && let Some(redirect) = proxied::redirect(&parts, &info)
            {
                return Ok(redirect);
            }
            let target = proxied::target(state, &info, &parts, mutated.path).await?;
            page::handle(state, target, &info, Request::from_parts(parts, body)).await
        }
    }
}
