//! Sends a request to a webhook over an open connection.

use super::Metrics;
use super::connection::{Connection, Pool};
use super::error::TransportError;
use bytes::Bytes;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HOST, PROXY_AUTHORIZATION, USER_AGENT};
use http::{HeaderValue, Request, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use trireme_telemetry::traces;

/// The size limit of a webhook's response. It is large enough for a patch that contains an object
/// of the maximum size.
const MAX_RESPONSE_BYTES: usize = 16 << 20;

/// The connection pool and the metrics that all webhook calls share.
#[derive(Default)]
pub(crate) struct Client {
    pub pool: Pool,
    pub metrics: Metrics,
}

/// An HTTP request to a webhook.
pub(crate) struct Message<'a> {
    pub host: &'a str,
    pub path: &'a str,
    pub body: &'a Bytes,
    pub authorization: Option<HeaderValue>,
    /// For a plain request that goes through an HTTP proxy.
    pub proxy_authorization: Option<HeaderValue>,
}

/// Sends the message over the `idle` connection, or over a new one from `connect` if there is none or the
/// server has closed it. Also returns the connection, for reuse.
pub(crate) async fn post(
    message: &Message<'_>,
    idle: Option<Connection>,
    connect: impl Future<Output = Result<Connection, TransportError>>,
) -> Result<((StatusCode, Bytes), Connection), TransportError> {
    if let Some(mut connection) = idle {
        match send(&mut connection, message).await {
            Ok(response) => return Ok((response, connection)),
            Err(TransportError::Closed) => {}
            Err(error) => return Err(error),
        }
    }
    let mut connection = connect.await?;
    let response = send(&mut connection, message).await?;
    Ok((response, connection))
}

async fn send(
    connection: &mut Connection,
    message: &Message<'_>,
) -> Result<(StatusCode, Bytes), TransportError> {
    let mut request = Request::post(message.path)
        .header(HOST, message.host)
        .header(CONTENT_TYPE, "application/json")
        .header(ACCEPT, "application/json, */*")
        .header(USER_AGENT, "kube-apiserver-admission");
    if let Some(authorization) = &message.authorization {
        request = request.header(AUTHORIZATION, authorization);
    }
    if let Some(authorization) = &message.proxy_authorization {
        request = request.header(PROXY_AUTHORIZATION, authorization);
    }
    let mut request = request.body(Full::new(message.body.clone()))?;
    traces::propagate(request.headers_mut());
    // A connection that has just been used may not be ready for the next request yet.
    connection.ready().await.map_err(|_| TransportError::Closed)?;
    let response = connection.send_request(request).await.map_err(|error| {
        if error.is_canceled() || error.is_closed() || error.is_incomplete_message() {
            TransportError::Closed
        } else {
            TransportError::Http(error)
        }
    })?;
    let (parts, body) = response.into_parts();
    let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await;
    let body = body.map_err(TransportError::Body)?;
    Ok((parts.status, body.to_bytes()))
}
