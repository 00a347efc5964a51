//! Serves `/portForward`, which connects a client to a pod's ports: over SPDY, over SPDY inside a WebSocket,
//! or over WebSocket channels.

use super::Endpoints;
use super::response::{self, Response};
use super::upgrade::{must_upgrade, no_common_protocol};
use http::{Request, StatusCode};
use hyper::body::Incoming;
use kubestream::port_forward::{
    SPDY_PROTOCOL, SUBPROTOCOLS, TUNNELLED, over_channels, over_spdy, parse_ports,
};
use kubestream::upgrade::{self, UpgradeRequest};
use kubestream::{Subprotocol, tunnel};
use nodeagent_server_pods::pod::pod_network;
use std::sync::Arc;

pub(super) async fn handle(
    endpoints: Arc<Endpoints>,
    mut request: Request<Incoming>,
    namespace: &str,
    pod: &str,
) -> Response {
    let context = Arc::clone(&endpoints.context);
    let Some(view) = endpoints.pods.find(namespace, pod) else {
        return response::not_found(format!("pod \"{pod}\""));
    };
    let network = match pod_network(&context, &view.model, &view.observed).await {
        Ok(network) => network,
        Err(error) => return response::text(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    };
    let dial = move |port| {
        let context = Arc::clone(&context);
        let network = network.clone();
        async move { context.host.dial_pod(&network, port).await }
    };
    match upgrade::requested(request.headers()) {
        UpgradeRequest::WebSocket { key, protocols } => match upgrade::choose(&SUBPROTOCOLS, &protocols) {
            Some(TUNNELLED) => upgrade::web_socket(&mut request, &key, TUNNELLED, |socket| {
                over_spdy(tunnel(socket), dial)
            }),
            Some(protocol) => match parse_ports(&port_parameters(&request)) {
                Ok(ports) => upgrade::web_socket(&mut request, &key, protocol, |socket| {
                    over_channels(socket, Subprotocol::from_name(protocol), ports, dial)
                }),
                Err(error) => response::text(StatusCode::BAD_REQUEST, error.to_string()),
            },
            None => no_common_protocol(),
        },
        UpgradeRequest::Spdy { protocols } => match upgrade::choose(&[SPDY_PROTOCOL], &protocols) {
            Some(protocol) => upgrade::spdy(&mut request, protocol, |io| over_spdy(io, dial)),
            None => no_common_protocol(),
        },
        UpgradeRequest::Nothing => must_upgrade(),
    }
}

fn port_parameters(request: &Request<Incoming>) -> Vec<String> {
    let pairs = form_urlencoded::parse(request.uri().query().unwrap_or_default().as_bytes());
    let ports = pairs.filter(|(name, _)| name == "port");
    ports.map(|(_, value)| value.into_owned()).collect()
}
