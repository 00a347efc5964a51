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

/// Browsers send their token this way.
const TOKEN_PROTOCOL: &str = "base64url.bearer.authorization.k8s.io.";

/// A client that asked for a WebSocket.
pub(crate) struct WebSocketUpgrade {
    upgrade: OnUpgrade,
    accept: HeaderValue,
    protocol: Option<HeaderValue>,
}

/// The upgrade that a request asks for, if it is one to a WebSocket.
pub(crate) fn websocket_upgrade(parts: &mut Parts) -> Option<WebSocketUpgrade> {
    let text = |name| parts.headers.get(name).and_then(|value| value.to_str().ok());
    if !text(UPGRADE).is_some_and(|wanted| wanted.eq_ignore_ascii_case("websocket")) {
        return None;
    }
    let accept = derive_accept_key(text(SEC_WEBSOCKET_KEY)?.as_bytes());
    let accept = HeaderValue::from_str(&accept).ok()?;
    let protocol = protocol(&parts.headers);
    Some(WebSocketUpgrade {
        upgrade: parts.extensions.remove::<OnUpgrade>()?,
        accept,
        protocol,
    })
}

/// The first protocol that isn't a credential: browsers give up when none of theirs is chosen.
fn protocol(headers: &HeaderMap) -> Option<HeaderValue> {
    let offered = headers.get(SEC_WEBSOCKET_PROTOCOL)?.to_str().ok()?;
    let chosen = offered
        .split(',')
        .map(str::trim)
        .find(|protocol| !protocol.starts_with(TOKEN_PROTOCOL))?;
    HeaderValue::from_str(chosen).ok()
}

impl WebSocketUpgrade {
    /// Sends the lines of a streamed answer as messages, until it ends, the client leaves or is disconnected, or `cancel`.
    pub(crate) fn send(self, streamed: Response, peer: Peer, cancel: CancellationToken) -> Response {
        if streamed.status() != StatusCode::OK {
            return streamed;
        }
        let mut response = Response::new(empty());
        *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        let headers = response.headers_mut();
        headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
        headers.insert(SEC_WEBSOCKET_ACCEPT, self.accept);
        if let Some(protocol) = self.protocol {
            headers.insert(SEC_WEBSOCKET_PROTOCOL, protocol);
        }
        let upgrade = self.upgrade;
        support::panics::spawn("WebSocket", async move {
            let connection = match upgrade.await {
                Ok(connection) => TokioIo::new(connection),
                Err(error) => return tracing::debug!(%error, "upgrade to a WebSocket failed"),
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

/// The settings of a socket that ignores its client's messages. By default, it would buffer 64 MiB of them.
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
            // Messages of the client are ignored, but reading them answers its pings and detects when it disconnects.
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
    // The client may be gone already.
    let _ = out.close().await;
}
