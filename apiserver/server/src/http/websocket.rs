//! Streamed responses over a WebSocket, for browsers: every line is a separate message.
//!
//! Follows apiserver/pkg/endpoints/handlers/watch.go, HandleWS (Kubernetes 1.36).

use super::{Peer, Response, empty};
use futures::{SinkExt as _, StreamExt as _};
use http::header::{CONNECTION, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL, UPGRADE};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, StatusCode};
use http_body_util::BodyExt as _;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Message, Utf8Bytes};
use tokio_util::sync::CancellationToken;

/// The prefix of the subprotocol in which browsers send their bearer token.
const TOKEN_PROTOCOL: &str = "base64url.bearer.authorization.k8s.io.";

/// A pending upgrade to a WebSocket.
pub(crate) struct WebSocketUpgrade {
    upgrade: OnUpgrade,
    key: String,
    protocol: Option<HeaderValue>,
}

/// Returns the pending upgrade if the request asks for a WebSocket.
pub(crate) fn websocket_upgrade(parts: &mut Parts) -> Option<WebSocketUpgrade> {
    let text = |name| parts.headers.get(name).and_then(|value| value.to_str().ok());
    if !text(UPGRADE).is_some_and(|wanted| wanted.eq_ignore_ascii_case("websocket")) {
        return None;
    }
    let key = text(SEC_WEBSOCKET_KEY)?.to_owned();
    let protocol = protocol(&parts.headers);
    Some(WebSocketUpgrade {
        upgrade: parts.extensions.remove::<OnUpgrade>()?,
        key,
        protocol,
    })
}

/// Selects the first offered subprotocol that isn't a token. Browsers close the socket if none is selected.
fn protocol(headers: &HeaderMap) -> Option<HeaderValue> {
    let offered = headers.get(SEC_WEBSOCKET_PROTOCOL)?.to_str().ok()?;
    let chosen = offered
        .split(',')
        .map(str::trim)
        .find(|protocol| !protocol.starts_with(TOKEN_PROTOCOL))?;
    HeaderValue::from_str(chosen).ok()
}

impl WebSocketUpgrade {
    /// Completes the upgrade and sends each line of a streamed response as a message.
    /// Stops when the stream ends, the client disconnects, or `cancel` is cancelled.
    pub(crate) fn send(self, streamed: Response, peer: Peer, cancel: CancellationToken) -> Response {
        if streamed.status() != StatusCode::OK {
            return streamed;
        }
        let response = accept_websocket(&self.key, self.protocol);
        let upgrade = self.upgrade;
        support::panics::spawn("WebSocket", async move {
            let connection = match upgrade.await {
                Ok(connection) => TokioIo::new(connection),
                Err(error) => return tracing::debug!(%error, "failed to upgrade a connection to a WebSocket"),
            };
            let socket = WebSocketStream::from_raw_socket(connection, Role::Server, Some(send_only())).await;
            tokio::select! {
                biased;
                () = cancel.cancelled() => {}
                () = peer.hang_up.cancelled() => {}
                () = messages(socket, streamed) => {}
            }
        });
        response
    }
}

/// Builds the response that completes a WebSocket handshake. `key` is the client's `Sec-WebSocket-Key`.
pub(crate) fn accept_websocket(key: &str, protocol: Option<HeaderValue>) -> Response {
    let mut response = Response::new(empty());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let headers = response.headers_mut();
    headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
    let accept = HeaderValue::from_str(&derive_accept_key(key.as_bytes()));
    headers.insert(SEC_WEBSOCKET_ACCEPT, accept.expect("base64 is visible ASCII"));
    headers.extend(protocol.map(|protocol| (SEC_WEBSOCKET_PROTOCOL, protocol)));
    response
}

/// Returns the settings for a socket that ignores incoming messages.
/// The default settings would buffer 64 MiB of such messages.
pub(crate) fn send_only() -> WebSocketConfig {
    let limit = Some(64 << 10);
    WebSocketConfig::default()
        .max_message_size(limit)
        .max_frame_size(limit)
}

async fn messages(socket: WebSocketStream<TokioIo<hyper::upgrade::Upgraded>>, streamed: Response) {
    let (mut out, mut incoming) = socket.split();
    let mut body = streamed.into_body();
    loop {
        let frame = tokio::select! {
            frame = body.frame() => frame,
            // The client's messages are ignored, but reading them replies to its pings and
            // detects a disconnect.
            message = incoming.next() => match message {
                Some(Ok(Message::Close(_)) | Err(_)) | None => return,
                Some(Ok(_)) => continue,
            },
        };
        let Some(Ok(frame)) = frame else { break };
        let Ok(data) = frame.into_data() else { continue };
        // A frame of a watch consists of whole lines.
        for line in data.split_inclusive(|byte| *byte == b'\n') {
            let line = data.slice_ref(line.strip_suffix(b"\n").unwrap_or(line));
            let text = Utf8Bytes::try_from(line.clone())
                .unwrap_or_else(|_| String::from_utf8_lossy(&line).into_owned().into());
            if out.send(Message::text(text)).await.is_err() {
                return;
            }
        }
    }
    // An error is ignored, because the client may have disconnected already.
    let _ = out.close().await;
}
