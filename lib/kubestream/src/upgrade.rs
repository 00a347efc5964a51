//! Upgrades HTTP connections to WebSocket or SPDY.

use crate::WebSocket;
use http::header::{CONNECTION, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL, UPGRADE};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use std::error::Error;
use support::{BoxedIo, panics};
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;

/// The value of the header `Upgrade` for SPDY.
pub const SPDY: &str = "SPDY/3.1";
/// The header that negotiates the protocol on top of SPDY.
pub const SPDY_PROTOCOL: HeaderName = HeaderName::from_static("x-stream-protocol-version");

/// The protocol to which the client wants to switch.
pub enum UpgradeRequest {
    WebSocket {
        key: String,
        /// The offered subprotocols, in the client's order of preference.
        protocols: Vec<String>,
    },
    Spdy {
        protocols: Vec<String>,
    },
    Nothing,
}

pub fn requested(headers: &HeaderMap) -> UpgradeRequest {
    let list = |name: HeaderName| -> Vec<String> {
        let values = headers
            .get_all(name)
            .iter()
            .filter_map(|value| value.to_str().ok());
        let words = values.flat_map(|value| value.split(','));
        words.map(|word| word.trim().to_owned()).collect()
    };
    let text = |name: HeaderName| headers.get(name).and_then(|value| value.to_str().ok());
    let upgrade = text(UPGRADE).unwrap_or_default();
    match text(SEC_WEBSOCKET_KEY) {
        Some(key) if upgrade.eq_ignore_ascii_case("websocket") => UpgradeRequest::WebSocket {
            key: key.to_owned(),
            protocols: list(SEC_WEBSOCKET_PROTOCOL),
        },
        _ if upgrade.eq_ignore_ascii_case(SPDY) => UpgradeRequest::Spdy {
            protocols: list(SPDY_PROTOCOL),
        },
        _ => UpgradeRequest::Nothing,
    }
}

/// Returns the first of the client's protocols that we support.
/// If the client offers none, returns the protocol with the empty name, provided that `ours` has it.
pub fn choose<'a>(ours: &[&'a str], theirs: &[String]) -> Option<&'a str> {
    if theirs.is_empty() {
        return ours.iter().find(|own| own.is_empty()).copied();
    }
    let find = |name: &String| ours.iter().find(|own| *own == name).copied();
    theirs.iter().find_map(find)
}

/// Accepts a WebSocket handshake. `serve` gets the socket once the response has been sent.
pub fn web_socket<In, Out: Default, F>(
    request: &mut Request<In>,
    key: &str,
    protocol: &str,
    serve: impl FnOnce(WebSocket) -> F + Send + 'static,
) -> Response<Out>
where
    F: Future<Output = ()> + Send,
{
    let accept = derive_accept_key(key.as_bytes());
    let headers = [
        (UPGRADE, "websocket"),
        (SEC_WEBSOCKET_ACCEPT, accept.as_str()),
        (SEC_WEBSOCKET_PROTOCOL, protocol),
    ];
    switch(request, &headers, |io| async move {
        serve(WebSocket::new(io).await).await;
    })
}

/// Accepts a SPDY upgrade. `serve` gets the raw connection once the response has been sent.
pub fn spdy<In, Out: Default, F>(
    request: &mut Request<In>,
    protocol: &str,
    serve: impl FnOnce(BoxedIo) -> F + Send + 'static,
) -> Response<Out>
where
    F: Future<Output = ()> + Send,
{
    switch(request, &[(UPGRADE, SPDY), (SPDY_PROTOCOL, protocol)], serve)
}

/// Builds the response that switches protocols, with those of `headers` that aren't empty.
fn switch<In, Out: Default, F>(
    request: &mut Request<In>,
    headers: &[(HeaderName, &str)],
    serve: impl FnOnce(BoxedIo) -> F + Send + 'static,
) -> Response<Out>
where
    F: Future<Output = ()> + Send,
{
    let mut response = Response::new(Out::default());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    for (name, value) in [(CONNECTION, "Upgrade")].iter().chain(headers) {
        if let (false, Ok(value)) = (value.is_empty(), HeaderValue::from_str(value)) {
            response.headers_mut().insert(name, value);
        }
    }
    let upgrade = hyper::upgrade::on(request);
    panics::spawn("stream", async move {
        match upgrade.await {
            Ok(io) => serve(Box::new(TokioIo::new(io))).await,
            Err(error) => tracing::debug!(error = &error as &dyn Error, "failed to upgrade a connection"),
        }
    });
    response
}
