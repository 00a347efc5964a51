//! Serves pod logs over HTTP or a WebSocket. An error from the node becomes a `Status`, because clients
//! display only errors in that form.
//!
//! Follows `registry/generic/rest/response_checker.go` and `wsstream/stream.go` (Kubernetes 1.36).

use super::Target;
use super::forward::forward;
use crate::http::RequestBody;
use crate::http::{Body, Response, accept_websocket, text_response};
use crate::state::State;
use apiserver_core::{ApiError, Reason};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::{SinkExt as _, StreamExt as _};
use http::header::{SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL, UPGRADE};
use http::{HeaderMap, HeaderValue, Request, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use hyper_util::rt::TokioIo;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::Role;

/// The maximum number of bytes to read from a node's error response.
const MAX_TEXT: usize = 50_000;
const BASE64: &str = "base64.binary.k8s.io";
const PROTOCOLS: [&str; 2] = ["binary.k8s.io", BASE64];

/// Streams a pod's logs. `target` is `None` for an unscheduled pod, whose logs are empty.
pub(super) async fn handle(
    state: &State,
    target: Option<Target>,
    mut request: Request<RequestBody>,
) -> Result<Response, ApiError> {
    let socket = WebSocketRequest::from_headers(request.headers())?;
    let upgrade = socket.is_some().then(|| hyper::upgrade::on(&mut request));
    // The client's headers aren't meant for the node. A kubelet refuses most values of `Accept`.
    request.headers_mut().clear();
    let logs = match target {
        Some(target) => checked(forward(state, target, request).await?).await?,
        None => text_response(StatusCode::OK, ""),
    };
    let (Some(socket), Some(upgrade)) = (socket, upgrade) else {
        return Ok(logs);
    };
    let protocol = socket.protocol.and_then(|name| HeaderValue::try_from(name).ok());
    let response = accept_websocket(&socket.key, protocol);
    let cancel = state.cancel.clone();
    support::panics::spawn("WebSocket", async move {
        match upgrade.await {
            Ok(io) => {
                let io = WebSocketStream::from_raw_socket(
                    TokioIo::new(io),
                    Role::Server,
                    Some(crate::http::send_only()),
                )
                .await;
                tokio::select! {
                    biased;
                    () = cancel.cancelled() => {}
                    () = send(io, logs.into_body(), socket.base64) => {}
                }
            }
            Err(error) => tracing::debug!(%error, "failed to upgrade a log request to a WebSocket"),
        }
    });
    Ok(response)
}

/// Returns a successful response of the node unchanged, and turns any other into an API error.
async fn checked(response: Response) -> Result<Response, ApiError> {
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }
    let text = Limited::new(response.into_body(), MAX_TEXT).collect().await;
    let text = text.map(|text| text.to_bytes()).unwrap_or_default();
    let text = String::from_utf8_lossy(&text).trim().to_owned();
    Err(match status {
        StatusCode::BAD_REQUEST => ApiError::bad_request(text),
        StatusCode::NOT_FOUND => ApiError::new(404, Reason::NotFound, text),
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
            ApiError::internal(format!("the node denied access to this API server: {text}"))
        }
        _ => ApiError::internal(text),
    })
}

struct WebSocketRequest {
    key: String,
    /// The negotiated subprotocol. `None` if the client offered none.
    protocol: Option<String>,
    base64: bool,
}

impl WebSocketRequest {
    fn from_headers(headers: &HeaderMap) -> Result<Option<Self>, ApiError> {
        let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
        let upgrade = text(UPGRADE).unwrap_or_default();
        let (true, Some(key)) = (upgrade.eq_ignore_ascii_case("websocket"), text(SEC_WEBSOCKET_KEY)) else {
            return Ok(None);
        };
        let named: Vec<&str> = headers
            .get_all(SEC_WEBSOCKET_PROTOCOL)
            .iter()
            .filter_map(|value| value.to_str().ok())
            .flat_map(|value| value.split(','))
            .map(str::trim)
            // This entry is a browser's bearer token, not a real subprotocol.
            .filter(|name| !name.starts_with("base64url.bearer."))
            .collect();
        let protocol = named.iter().find(|name| PROTOCOLS.contains(name));
        if protocol.is_none() && !named.is_empty() {
            let why = format!("requested protocol(s) are not supported: {named:?}; supports {PROTOCOLS:?}");
            return Err(ApiError::new(403, Reason::Forbidden, why));
        }
        Ok(Some(Self {
            key: key.to_owned(),
            protocol: protocol.map(|name| (*name).to_owned()),
            base64: protocol == Some(&BASE64),
        }))
    }
}

/// Sends an empty message and then the logs, until the logs end or the client closes the socket.
async fn send<S>(socket: WebSocketStream<S>, logs: Body, base64: bool)
where
    S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin,
{
    let message = |bytes: &[u8]| {
        if base64 {
            Message::text(STANDARD.encode(bytes))
        } else {
            Message::binary(bytes.to_vec())
        }
    };
    let (mut sink, mut source) = socket.split();
    let sending = async {
        sink.send(message(b"")).await?;
        let mut logs = logs.into_data_stream();
        while let Some(Ok(bytes)) = logs.next().await {
            sink.send(message(&bytes)).await?;
        }
        sink.send(Message::Close(None)).await
    };
    let mut closed = std::pin::pin!(async { while let Some(Ok(_)) = source.next().await {} });
    tokio::select! {
        biased;
        sent = sending => match sent {
            // Closing the socket with unread pings would reset the connection, and the client
            // would lose the last lines.
            Ok(()) => drop(tokio::time::timeout(kubestream::LINGER_TIMEOUT, closed).await),
            Err(error) => tracing::debug!(%error, "failed to send logs over a WebSocket"),
        },
        () = &mut closed => {}
    }
}

#[cfg(test)]
mod tests {
    use super::{WebSocketRequest, checked};
    use crate::http::text_response;
    use http::{HeaderMap, HeaderValue, StatusCode};

    #[tokio::test]
    async fn the_nodes_reason_for_a_missing_log_is_forwarded() {
        let why = "container \"c\" in pod \"p\" is waiting to start: ErrImageNeverPull\n";
        let error = checked(text_response(StatusCode::BAD_REQUEST, why)).await;
        let error = error.expect_err("a refusal");
        assert_eq!((error.code, error.message.as_str()), (400, why.trim()));
        assert!(checked(text_response(StatusCode::OK, "line")).await.is_ok());
    }

    #[test]
    fn a_browser_gets_the_protocol_that_it_names() {
        let wanted = |protocols: Option<&'static str>| {
            let mut headers = HeaderMap::new();
            headers.insert("upgrade", HeaderValue::from_static("websocket"));
            headers.insert("sec-websocket-key", HeaderValue::from_static("a"));
            if let Some(protocols) = protocols {
                headers.insert("sec-websocket-protocol", HeaderValue::from_static(protocols));
            }
            WebSocketRequest::from_headers(&headers).map(|socket| {
                let socket = socket.expect("a socket");
                (socket.protocol.unwrap_or_default(), socket.base64)
            })
        };
        assert_eq!(wanted(None).expect("fine"), (String::new(), false));
        let token = "base64url.bearer.authorization.k8s.io.dA, base64.binary.k8s.io";
        assert_eq!(
            wanted(Some(token)).expect("fine"),
            ("base64.binary.k8s.io".to_owned(), true)
        );
        assert!(wanted(Some("channel.k8s.io")).is_err());
        assert!(
            WebSocketRequest::from_headers(&HeaderMap::new())
                .expect("fine")
                .is_none()
        );
    }
}
