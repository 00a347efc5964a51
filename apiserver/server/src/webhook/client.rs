//! Sends a request to a webhook over an open connection.

use super::Metrics;
use super::connection::{Connection, Pool};
use bytes::Bytes;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HOST, USER_AGENT};
use http::{HeaderValue, Request, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use support::traces;

/// The size limit of a webhook's response. It is large enough for a patch that contains an object of the maximum size.
const MAX_RESPONSE_BYTES: usize = 16 << 20;

/// The connection pool and the metrics that all webhook calls share.
#[derive(Default)]
pub(crate) struct Client {
    pub pool: Pool,
    pub metrics: Metrics,
}

enum SendError {
    /// The connection closed before any response arrived.
    Unsent,
    Failed(String),
}

/// An HTTP request to a webhook.
pub(crate) struct Message<'a> {
    pub host: &'a str,
    pub path: &'a str,
    pub body: &'a Bytes,
    pub authorization: Option<HeaderValue>,
}

/// Sends the message over the `idle` connection, or over a new one from `connect` if there is none or the server has
/// closed it. Also returns the connection, for reuse.
pub(crate) async fn post(
    message: &Message<'_>,
    idle: Option<Connection>,
    connect: impl Future<Output = Result<Connection, String>>,
) -> Result<((StatusCode, Bytes), Connection), String> {
    if let Some(mut connection) = idle {
        match send(&mut connection, message).await {
            Ok(response) => return Ok((response, connection)),
            Err(SendError::Unsent) => {}
            Err(SendError::Failed(why)) => return Err(why),
        }
    }
    let mut connection = connect.await?;
    match send(&mut connection, message).await {
        Ok(response) => Ok((response, connection)),
        Err(SendError::Unsent) => Err("EOF".to_owned()),
        Err(SendError::Failed(why)) => Err(why),
    }
}

async fn send(connection: &mut Connection, message: &Message<'_>) -> Result<(StatusCode, Bytes), SendError> {
    let mut request = Request::post(message.path)
        .header(HOST, message.host)
        .header(CONTENT_TYPE, "application/json")
        .header(ACCEPT, "application/json, */*")
        .header(USER_AGENT, "kube-apiserver-admission");
    if let Some(authorization) = &message.authorization {
        request = request.header(AUTHORIZATION, authorization);
    }
    let mut request = request
        .body(Full::new(message.body.clone()))
        .map_err(|error| SendError::Failed(error.to_string()))?;
    traces::propagate(request.headers_mut());
    // A connection that has just been used may not be ready for the next request yet.
    connection.ready().await.map_err(|_| SendError::Unsent)?;
    let response = connection.send_request(request).await.map_err(|error| {
        if error.is_canceled() || error.is_closed() || error.is_incomplete_message() {
            SendError::Unsent
        } else {
            SendError::Failed(error.to_string())
        }
    })?;
    let (parts, body) = response.into_parts();
    let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await;
    let body = body.map_err(|error| SendError::Failed(format!("failed to read the response: {error}")))?;
    Ok((parts.status, body.to_bytes()))
}
