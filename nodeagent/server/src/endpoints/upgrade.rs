//! Upgrades HTTP connections to WebSocket or SPDY.

use super::response::{self, Response};
use bytes::Bytes;
use futures::{SinkExt as _, StreamExt as _};
use http::{HeaderValue, Request, StatusCode, header};
use hyper::body::Incoming;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use std::error::Error;
use std::io;
use support::{BoxedIo, panics};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};

pub(super) type WebSocket = WebSocketStream<TokioIo<Upgraded>>;

/// The size of the buffer between a WebSocket and the protocol that it tunnels.
const TUNNEL_BUFFER: usize = 64 << 10;
/// The largest WebSocket message. Some clients send a whole file in one.
const MAX_MESSAGE_BYTES: usize = 32 << 20;
/// The limit for unsent data. Without it, pongs would pile up for a client that sends pings but never reads.
const MAX_UNSENT_BYTES: usize = 1 << 20;

/// The protocol to which the client wants to switch.
pub(super) enum UpgradeRequest {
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

pub(super) fn requested(request: &Request<Incoming>) -> UpgradeRequest {
    let lists = |name: &str| -> Vec<String> {
        let values = request.headers().get_all(name).iter();
        let values = values.filter_map(|v| v.to_str().ok());
        let words = values.flat_map(|v| v.split(','));
        words.map(|w| w.trim().to_owned()).collect()
    };
    let upgrade = request
        .headers()
        .get(header::UPGRADE)
        .and_then(|v| v.to_str().ok())
        .unwrap_or_default()
        .to_ascii_lowercase();
    let key = request.headers().get(header::SEC_WEBSOCKET_KEY);
    match (upgrade.as_str(), key.and_then(|k| k.to_str().ok())) {
        ("websocket", Some(key)) => UpgradeRequest::WebSocket {
            key: key.to_owned(),
            protocols: lists("sec-websocket-protocol"),
        },
        ("spdy/3.1", _) => UpgradeRequest::Spdy {
            protocols: lists("x-stream-protocol-version"),
        },
        _ => UpgradeRequest::Nothing,
    }
}

/// Returns the first of the client's protocols that we support. If the client offers none, returns the protocol with
/// the empty name, provided that `ours` has it.
pub(super) fn choose<'a>(ours: &[&'a str], theirs: &[String]) -> Option<&'a str> {
    if theirs.is_empty() {
        return ours.iter().find(|own| own.is_empty()).copied();
    }
    let find = |name: &String| ours.iter().find(|own| *own == name).copied();
    theirs.iter().find_map(find)
}

pub(super) fn no_common_protocol() -> Response {
    response::text(StatusCode::FORBIDDEN, "unable to negotiate a streaming protocol")
}

pub(super) fn must_upgrade() -> Response {
    response::text(StatusCode::BAD_REQUEST, "Upgrade request required")
}

/// Accepts a WebSocket handshake. `serve` gets the socket once the response has been sent.
pub(super) fn web_socket<F>(
    request: &mut Request<Incoming>,
    key: &str,
    protocol: &str,
    serve: impl FnOnce(WebSocket) -> F + Send + 'static,
) -> Response
where
    F: Future<Output = ()> + Send,
{
    let mut response = response::switching("websocket");
    let accept = derive_accept_key(key.as_bytes());
    let pairs = [
        (header::SEC_WEBSOCKET_ACCEPT, accept.as_str()),
        (header::SEC_WEBSOCKET_PROTOCOL, protocol),
    ];
    for (name, value) in pairs.into_iter().filter(|(_, value)| !value.is_empty()) {
        if let Ok(value) = HeaderValue::from_str(value) {
            response.headers_mut().insert(name, value);
        }
    }
    let upgrade = hyper::upgrade::on(request);
    panics::spawn("stream", async move {
        match upgrade.await {
            Ok(io) => {
                let io = TokioIo::new(io);
                let config = WebSocketConfig::default()
                    .max_message_size(Some(MAX_MESSAGE_BYTES))
                    .max_write_buffer_size(MAX_UNSENT_BYTES);
                serve(WebSocketStream::from_raw_socket(io, Role::Server, Some(config)).await).await;
            }
            Err(error) => tracing::debug!(error = &error as &dyn Error, "failed to upgrade a connection"),
        }
    });
    response
}

/// Accepts a SPDY upgrade. `serve` gets the raw connection once the response has been sent.
pub(super) fn spdy<F>(
    request: &mut Request<Incoming>,
    protocol: &str,
    serve: impl FnOnce(BoxedIo) -> F + Send + 'static,
) -> Response
where
    F: Future<Output = ()> + Send,
{
    let mut response = response::switching("SPDY/3.1");
    if let Ok(value) = HeaderValue::from_str(protocol) {
        response.headers_mut().insert("x-stream-protocol-version", value);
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

/// A close message with the code for success. Without it, kubectl reports an error.
pub(super) fn close_message() -> Message {
    Message::Close(Some(CloseFrame {
        code: CloseCode::Normal,
        reason: "".into(),
    }))
}

/// Exposes the payload of a WebSocket's binary messages as a byte stream.
pub(super) fn tunnel(socket: WebSocket) -> BoxedIo {
    let (near, far) = tokio::io::duplex(TUNNEL_BUFFER);
    panics::spawn("stream", async move {
        if let Err(error) = pump(socket, far).await {
            tracing::debug!(%error, "a WebSocket tunnel ended with an error");
        }
    });
    Box::new(near)
}

async fn pump(socket: WebSocket, io: tokio::io::DuplexStream) -> io::Result<()> {
    let (mut sink, mut source) = socket.split();
    let (mut read, mut write) = tokio::io::split(io);
    let inbound = async {
        while let Some(message) = source.next().await {
            match message.map_err(io::Error::other)? {
                Message::Binary(data) => write.write_all(&data).await?,
                Message::Close(_) => break,
                _ => {}
            }
        }
        Ok::<_, io::Error>(())
    };
    let outbound = async {
        let mut buffer = vec![0; TUNNEL_BUFFER];
        loop {
            let length = read.read(&mut buffer).await?;
            if length == 0 {
                return sink.send(close_message()).await.map_err(io::Error::other);
            }
            let data = Bytes::copy_from_slice(&buffer[..length]);
            sink.send(Message::Binary(data)).await.map_err(io::Error::other)?;
        }
    };
    // The tunnel ends as soon as either side closes.
    tokio::select! {
        biased;
        result = inbound => result,
        result = outbound => result,
    }
}
