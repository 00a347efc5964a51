//! Calls a webhook that is configured by a `clientConfig`.

use crate::state::State;
use crate::webhook::{
    Connection, Message, Route, Target, TargetError, TransportError, open, post, read_target,
};
use bytes::Bytes;
use http::StatusCode;
use jsontree::Value;
use std::time::Duration;
use trireme_telemetry::traces::Span;

#[derive(Debug, thiserror::Error)]
pub(crate) enum WebhookError {
    #[error(transparent)]
    ClientConfig(TargetError),
    #[error("Post {0}")]
    NoResponse(FailedRequest),
    #[error("the server could not find the requested resource")]
    NotFound,
    #[error("an error on the server ({1:?}) has prevented the request from succeeding: status {0}")]
    Status(StatusCode, String),
    #[error("failed to decode the response: {0}")]
    Decode(#[from] jsontree::Error),
}

#[derive(Debug, thiserror::Error)]
#[error("\"{url}\": {cause}")]
pub(crate) struct FailedRequest {
    url: String,
    cause: TransportError,
}

/// Posts `review` to the webhook that `config` (a `clientConfig`) names, and parses the response.
pub(crate) async fn call_webhook(
    state: &State,
    config: &Value,
    review: &Value,
    timeout: Duration,
) -> Result<Value, WebhookError> {
    let (target, path) = read_target(config).map_err(WebhookError::ClientConfig)?;
    let path = format!("{path}?timeout={}s", timeout.as_secs());
    let failed = |cause| {
        let url = format!("https://{}{path}", target.host);
        WebhookError::NoResponse(FailedRequest { url, cause })
    };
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
        Ok(Ok((status, response))) if status.is_success() => Ok(jsontree::parse(&response)?),
        Ok(Ok((StatusCode::NOT_FOUND, _))) => Err(WebhookError::NotFound),
        Ok(Ok((status, response))) => {
            let text = String::from_utf8_lossy(&response);
            Err(WebhookError::Status(status, text.chars().take(1024).collect()))
        }
        Ok(Err(why)) => Err(failed(why)),
        Err(_) => {
            // If the endpoint's node has died, each idle connection to it would fail another call.
            state.webhooks.pool.close_idle(&target);
            Err(failed(TransportError::Deadline))
        }
    }
}

async fn exchange(
    state: &State,
    target: &Target,
    path: &str,
    body: &Bytes,
) -> Result<(StatusCode, Bytes), TransportError> {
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

async fn connect(state: &State, target: &Target) -> Result<Connection, TransportError> {
    let tls = state.webhooks.pool.tls(target)?;
    let stream = match &target.route {
        Route::Direct => {
            let connected = http_client::dial_https(&*state.env.net, &target.host).await;
            connected.map_err(|error| TransportError::Dial {
                host: target.host.clone(),
                error,
            })?
        }
        Route::Service {
            namespace,
            name,
            port,
        } => {
            let connected = super::connect_to_service(state, namespace, name, *port).await;
            connected.map_err(TransportError::Service)?
        }
    };
    open(stream, Some(&tls), &target.host).await
}
