//! Calls a webhook that is configured by a `clientConfig`.

use crate::state::State;
use crate::webhook::{
    Connection, Credentials, Message, Presented, Route, Target, TargetError, TransportError, open, post,
    read_target,
};
use bytes::Bytes;
use http::StatusCode;
use jsontree::Value;
use std::time::Duration;
use tokio::time::Instant;
use trireme_telemetry::traces::Span;

#[derive(Debug, thiserror::Error)]
pub(crate) enum WebhookError {
    #[error(transparent)]
    ClientConfig(TargetError),
    #[error("{0:#}")]
    Credentials(anyhow::Error),
    #[error("Post {0}")]
    NoResponse(FailedRequest),
    #[error("{}", refusal(*.0, .1))]
    Status(StatusCode, String),
    #[error("failed to decode the response: {0}")]
    Decode(#[from] jsontree::Error),
}

/// Describes a response with an error status. The text begins as in client-go (`NewGenericServerResponse`).
fn refusal(status: StatusCode, body: &str) -> String {
    let summary = match status.as_u16() {
        404 => return "the server could not find the requested resource".to_owned(),
        400 => "the server rejected our request for an unknown reason",
        401 => "the server has asked for the client to provide credentials",
        405 => "the server does not allow this method on the requested resource",
        409 => "the server reported a conflict",
        422 => "the server rejected our request due to an error in our request",
        429 => "the server has received too many requests and has asked us to try again later",
        503 => "the server is currently unable to handle the request",
        504 => {
            "the server was unable to return a response in the time allotted, but may still be processing the request"
        }
        _ => {
            return format!(
                "an error on the server ({body:?}) has prevented the request from succeeding: status {status}"
            );
        }
    };
    format!("{summary}: status {status}: {body:?}")
}

#[derive(Debug, thiserror::Error)]
#[error("\"{url}\": {cause}")]
pub(crate) struct FailedRequest {
    url: String,
    cause: TransportError,
}

pub(crate) struct CallOptions<'a> {
    pub timeout: Duration,
    /// When the request that waits for the webhook times out.
    pub deadline: Option<Instant>,
    pub credentials: Option<&'a Credentials>,
}

impl CallOptions<'_> {
    /// Returns the time that the webhook is told it has, rounded up.
    fn seconds_left(&self, now: Instant) -> u128 {
        let left = self
            .deadline
            .map(|deadline| deadline.saturating_duration_since(now));
        let left = left.map_or(self.timeout, |left| left.min(self.timeout));
        left.as_millis().div_ceil(1000).max(1)
    }
}

/// Posts `review` to the webhook that `config` (a `clientConfig`) names, and parses the response.
pub(crate) async fn call_webhook(
    state: &State,
    config: &Value,
    review: &Value,
    options: CallOptions<'_>,
) -> Result<Value, WebhookError> {
    let (mut target, path) = read_target(config).map_err(WebhookError::ClientConfig)?;
    let presented = options
        .credentials
        .map(|credentials| credentials.for_host(&target.host));
    let presented = presented.transpose().map_err(WebhookError::Credentials)?;
    let presented = presented.unwrap_or_default();
    target.certificate_pem = presented
        .identity
        .as_ref()
        .map(|identity| identity.cert_pem.clone());
    let (path, with_slash) = request_paths(&path, options.seconds_left(Instant::now()));
    let failed = |cause| {
        let url = format!("https://{}{path}", target.host);
        WebhookError::NoResponse(FailedRequest { url, cause })
    };
    let body = Bytes::from(review.to_string());
    let span = Span::for_call("webhook");
    span.set("server.address", target.host.clone());
    let exchanges = async {
        let (status, response) = exchange(state, &target, &presented, &path, &body).await?;
        match &with_slash {
            Some(with_slash) if status.is_redirection() || status == StatusCode::NOT_FOUND => {
                exchange(state, &target, &presented, with_slash, &body).await
            }
            _ => Ok((status, response)),
        }
    };
    let exchange = tokio::time::timeout(options.timeout, exchanges);
    // The future is boxed to save stack space, because it is awaited deep inside a request handler.
    let response = span.run(Box::pin(exchange)).await;
    if !matches!(&response, Ok(Ok((status, _))) if status.is_success()) {
        span.fail("the webhook call failed".to_owned());
    }
    match response {
        Ok(Ok((status, response))) if status.is_success() => Ok(jsontree::parse(&response)?),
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

/// Returns the path to request, cleaned as by upstream's client, which also drops a final slash. If there was
/// one, also returns the path with it, for routers that insist on it.
fn request_paths(configured: &str, seconds: u128) -> (String, Option<String>) {
    let clean = super::backend_path(configured);
    let with_query = |path: &str| format!("{path}?timeout={seconds}s");
    match clean.strip_suffix('/') {
        None | Some("") => (with_query(&clean), None),
        Some(bare) => (with_query(bare), Some(with_query(&clean))),
    }
}

async fn exchange(
    state: &State,
    target: &Target,
    presented: &Presented,
    path: &str,
    body: &Bytes,
) -> Result<(StatusCode, Bytes), TransportError> {
    let pool = &state.webhooks.pool;
    let message = Message {
        host: &target.host,
        path,
        body,
        authorization: presented.authorization.clone(),
        proxy_authorization: None,
    };
    let (response, connection) = post(&message, pool.idle(target), connect(state, target, presented)).await?;
    pool.give_back(target, connection);
    Ok(response)
}

async fn connect(
    state: &State,
    target: &Target,
    presented: &Presented,
) -> Result<Connection, TransportError> {
    let tls = state.webhooks.pool.tls(target, presented.identity.as_ref())?;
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

#[cfg(test)]
mod tests {
    use super::{CallOptions, Duration, Instant, StatusCode, WebhookError, request_paths};

    #[test]
    fn an_error_status_is_worded_by_its_code_and_keeps_its_body() {
        for (status, start) in [
            (
                StatusCode::UNPROCESSABLE_ENTITY,
                "the server rejected our request",
            ),
            (StatusCode::INTERNAL_SERVER_ERROR, "an error on the server"),
        ] {
            let text = WebhookError::Status(status, "no toys".to_owned()).to_string();
            assert!(text.starts_with(start) && text.contains("no toys"), "{text}");
        }
    }

    #[test]
    fn a_path_is_cleaned_and_its_final_slash_is_the_second_choice() {
        for (configured, first, second) in [
            ("//validate", "/validate", None),
            ("/", "/", None),
            ("/a/./b/", "/a/b", Some("/a/b/")),
        ] {
            let asked = |path: &str| format!("{path}?timeout=3s");
            assert_eq!(request_paths(configured, 3), (asked(first), second.map(asked)));
        }
    }

    #[test]
    fn a_webhook_is_told_no_more_time_than_its_request_has_left() {
        let now = Instant::now();
        for (left, told) in [(None, 10), (Some(60_000), 10), (Some(6_100), 7), (Some(0), 1)] {
            let options = CallOptions {
                timeout: Duration::from_secs(10),
                deadline: left.map(|left| now + Duration::from_millis(left)),
                credentials: None,
            };
            assert_eq!(options.seconds_left(now), told);
        }
    }
}
