//! Calls a webhook that is configured by a `clientConfig`.

use crate::state::State;
use crate::webhook::{Connection, Message, Route, Target, open, post, read_target};
use bytes::Bytes;
use http::StatusCode;
use jsontree::Value;
use std::time::Duration;
use support::traces::Span;

/// Posts `review` to the webhook that `config` (a `clientConfig`) names, and parses the response.
///
/// # Errors
/// When the call fails, the status isn't 2xx, or the response isn't JSON.
pub(crate) async fn call_webhook(
    state: &State,
    config: &Value,
    review: &Value,
    timeout: Duration,
) -> Result<Value, String> {
    let (target, path) = read_target(config)?;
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
        Ok(Ok((status, response))) if status.is_success() => {
            jsontree::parse(&response).map_err(|error| format!("failed to decode the response: {error}"))
        }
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
    let (response, connection) = post(&message, pool.idle(target), connect(state, target)).await?;
    pool.give_back(target, connection);
    Ok(response)
}

async fn connect(state: &State, target: &Target) -> Result<Connection, String> {
    let tls = state.webhooks.pool.tls(target)?;
    let stream = match &target.route {
        Route::Direct => {
            let connected = http_client::dial_https(&*state.env.net, &target.host).await;
            connected.map_err(|error| format!("dial tcp {}: {error}", target.host))?
        }
        Route::Service {
            namespace,
            name,
            port,
        } => {
            let connected = super::connect_to_service(state, namespace, name, *port).await;
            connected.map_err(|error| error.message)?
        }
    };
    open(stream, Some(&tls), &target.host).await
}
