//! Calls a webhook that is configured by a `clientConfig`.

use super::Metrics;
use super::connection::{Connection, Pool};
use super::target::{self, Target};
use crate::state::State;
use bytes::Bytes;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HOST, USER_AGENT};
use http::{HeaderValue, Request, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use serde_json::Value;
use std::time::Duration;
use support::traces::{self, Span};

/// The size limit of a webhook's response. It leaves room for a patch that repeats the largest object.
const MAX_RESPONSE_BYTES: usize = 16 << 20;

/// The connection pool and the metrics that all webhook calls share.
#[derive(Default)]
pub(crate) struct Client {
    pool: Pool,
    pub metrics: Metrics,
}

/// Posts `review` to the webhook that `config` (a `clientConfig`) names, and parses the response.
///
/// # Errors
/// When the call fails, the status isn't 2xx, or the response isn't JSON.
pub(crate) async fn call(
    state: &State,
    config: &Value,
    review: &Value,
    timeout: Duration,
) -> Result<Value, String> {
    let (target, path) = target::read(config)?;
    let path = format!("{path}?timeout={}s", timeout.as_secs());
    let description = format!("Post \"https://{}{path}\"", target.host);
    let body = Bytes::from(review.to_string());
    let span = Span::for_call("webhook");
    span.set("server.address", target.host.clone());
    let exchange = tokio::time::timeout(timeout, exchange(state, &target, &path, &body));
    // The future is boxed to save stack space, because it is awaited deep inside a request handler.
    let response = span.run(Box::pin(exchange)).await;
    if !matches!(&response, Ok(Ok((status, _))) if status.is_success()) {
        span.fail("the webhook call failed".to_owned());
    }
    match response {
        Ok(Ok((status, response))) if status.is_success() => kubeschema::json::parse(&response)
            .map_err(|error| format!("failed to decode the response: {error}")),
        Ok(Ok((StatusCode::NOT_FOUND, _))) => {
            Err("the server could not find the requested resource".to_owned())
        }
        Ok(Ok((status, response))) => {
            let text = String::from_utf8_lossy(&response);
            let text: String = text.chars().take(1024).collect();
            Err(format!(
                "an error on the server ({text:?}) has prevented the request from succeeding: status {status}"
            ))
        }
        Ok(Err(why)) => Err(format!("{description}: {why}")),
        Err(_) => Err(format!("{description}: context deadline exceeded")),
    }
}

async fn exchange(
    state: &State,
    target: &Target,
    path: &str,
    body: &Bytes,
) -> Result<(StatusCode, Bytes), String> {
    let pool = &state.webhooks.pool;
    let message = Message {
        host: &target.host,
        path,
        body,
        authorization: None,
    };
    if let Some(mut connection) = pool.idle(target) {
        match send(&mut connection, &message).await {
            Ok(response) => {
                pool.give_back(target, connection);
                return Ok(response);
            }
            // The server had closed the idle connection, so a new one is opened.
            Err(SendError::Unsent) => {}
            Err(SendError::Failed(why)) => return Err(why),
        }
    }
    let mut connection = pool.open(state, target).await?;
    match send(&mut connection, &message).await {
        Ok(response) => {
            pool.give_back(target, connection);
            Ok(response)
        }
        Err(SendError::Unsent) => Err("EOF".to_owned()),
        Err(SendError::Failed(why)) => Err(why),
    }
}

pub(super) enum SendError {
    /// The connection closed before any response arrived.
    Unsent,
    Failed(String),
}

/// An HTTP request to a webhook.
pub(super) struct Message<'a> {
    pub host: &'a str,
    pub path: &'a str,
    pub body: &'a Bytes,
    pub authorization: Option<HeaderValue>,
}

pub(super) async fn send(
    connection: &mut Connection,
    message: &Message<'_>,
) -> Result<(StatusCode, Bytes), SendError> {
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
