//! Serves kubectl's WebSocket protocols for nodes that lack them, such as kubelets before 1.36.
//! The connection to the node then uses SPDY.
//!
//! Follows `pkg/registry/core/pod/rest/subresources.go` (Kubernetes 1.36).

use super::Target;
use super::forward::{forward, pass_on, send};
use crate::http::RequestBody;
use crate::http::{Response, empty};
use crate::state::State;
use apiserver_core::ApiError;
use http::header::{CONNECTION, HOST, UPGRADE};
use http::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use kubestream::remote_command::{self, Streams};
use kubestream::upgrade::{self, UpgradeRequest};
use kubestream::{Subprotocol, port_forward, relay, tunnel};
use support::BoxedIo;

/// The feature that a node declares if it serves all WebSocket protocols itself.
pub(super) const NODE_FEATURE: &str = "ExtendWebSocketsToKubelet";

/// What a stream carries.
#[derive(Debug, Clone, Copy)]
pub(super) enum Translation {
    RemoteCommand(Streams),
    PortForward,
}

/// Translates the request if it offers a protocol that the node lacks, and forwards it otherwise.
pub(super) async fn handle(
    state: &State,
    target: Target,
    translation: Translation,
    mut request: Request<RequestBody>,
) -> Result<Response, ApiError> {
    let (client_protocol, node_protocol) = match translation {
        Translation::RemoteCommand(_) => (remote_command::V5, remote_command::SPDY_PROTOCOL),
        Translation::PortForward => (port_forward::TUNNELLED, port_forward::SPDY_PROTOCOL),
    };
    let key = match upgrade::requested(request.headers()) {
        UpgradeRequest::WebSocket { key, protocols }
            if protocols.iter().any(|name| name == client_protocol) =>
        {
            key
        }
        _ => return forward(state, target, request).await,
    };
    let outgoing = Request::post(&target.path_and_query)
        .header(HOST, &target.backend.address)
        .header(CONNECTION, "Upgrade")
        .header(UPGRADE, upgrade::SPDY)
        .header(upgrade::SPDY_PROTOCOL, node_protocol)
        .body(empty())
        .map_err(ApiError::internal)?;
    let response = send(target.backend.connect(state).await?, outgoing).await?;
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        return Ok(pass_on(response));
    }
    let node = hyper::upgrade::on(response).await.map_err(ApiError::internal)?;
    let node: BoxedIo = Box::new(TokioIo::new(node));
    let cancel = state.cancel.clone();
    let serve = move |socket| async move {
        let serving = async {
            match translation {
                Translation::RemoteCommand(streams) => {
                    let subprotocol = Subprotocol::from_name(client_protocol);
                    remote_command::translate(socket, subprotocol, Ok(node), streams).await;
                }
                Translation::PortForward => relay(tunnel(socket), node).await,
            }
        };
        cancel.run_until_cancelled(serving).await;
    };
    Ok(upgrade::web_socket(&mut request, &key, client_protocol, serve))
}
