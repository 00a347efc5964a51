//! Carries the requests of `object_store` over our HTTP client, with limits on time and size.

use super::refusal::Refusal;
use anyhow::{Context as _, ensure};
use bytes::Bytes;
use futures::TryStreamExt as _;
use http::header::{AUTHORIZATION, CONTENT_LENGTH, HOST};
use http::request::Parts;
use http_body_util::{BodyExt as _, Full, Limited, StreamBody};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody,
    HttpService,
};
use percent_encoding::percent_decode_str;
use std::sync::Arc;
use std::time::Duration;
use support::Network;
use tokio::time::timeout;
use trireme_host::output::explain;
use trireme_tls::ClientTls;

/// How long a server may be silent.
const IDLE_TIMEOUT: Duration = Duration::from_secs(20);
/// An upload gets this many bytes per second before it counts as silent.
const MIN_UPLOAD_RATE: usize = 16 << 10;
/// The limit for all but objects. A page of 1,000 names has less than half of it.
const MAX_DOCUMENT_BYTES: usize = 2 << 20;

#[derive(Clone)]
pub struct Transport {
    pub net: Arc<dyn Network>,
    /// It is `None` on a system without authorities.
    pub tls: Option<ClientTls>,
}

/// Why a request has failed.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Refused(Refusal),
    #[error("{0}")]
    Other(String),
}

/// Returns the cause of an error, without the layers of the library that each repeat it.
pub fn cause(error: object_store::Error) -> anyhow::Error {
    let error = anyhow::Error::new(error);
    match error.chain().find_map(|cause| cause.downcast_ref()) {
        Some(Failure::Refused(refusal)) => refusal.clone().into(),
        _ => anyhow::Error::msg(error.root_cause().to_string()),
    }
}

impl std::fmt::Debug for Transport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Transport").finish_non_exhaustive()
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        // The library repeats the kind `Request`. All of our requests may be repeated.
        self.exchange(request)
            .await
            .map_err(|error| match error.downcast::<Refusal>() {
                Ok(refusal) if refusal.is_temporary() => {
                    HttpError::new(HttpErrorKind::Request, Failure::Refused(refusal))
                }
                Ok(refusal) => HttpError::new(HttpErrorKind::Unknown, Failure::Refused(refusal)),
                Err(error) => HttpError::new(HttpErrorKind::Request, Failure::Other(explain(&error))),
            })
    }
}

impl Transport {
    async fn exchange(&self, request: HttpRequest) -> anyhow::Result<HttpResponse> {
        let (head, body) = request.into_parts();
        let secrets = request_secrets(&head);
        let is_listing = head.uri.query().is_some_and(|query| query.contains("list-type="));
        let is_download = head.method.is_safe() && !is_listing && head.headers.contains_key("x-amz-date");
        let response = self.send(head, body.collect().await?.to_bytes()).await?;
        if is_download && response.status().is_success() {
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        let body = Limited::new(body, MAX_DOCUMENT_BYTES).map_err(std::io::Error::other);
        let body = body.boxed().collect().await?.to_bytes();
        let text = String::from_utf8_lossy(&body);
        if !head.status.is_success() {
            return Err(Refusal::new(head.status, &head.headers, &text, &secrets).into());
        }
        // The library would take any other document, such as a proxy's page, for an empty bucket.
        ensure!(
            !is_listing || text.contains("ListBucket"),
            "the response isn't a list of objects; check the endpoint"
        );
        Ok(HttpResponse::from_parts(head, body.into()))
    }

    async fn send(&self, mut head: Parts, body: Bytes) -> anyhow::Result<HttpResponse> {
        let uri = head.uri.clone();
        let host = uri.authority().context("the endpoint has no host")?;
        let is_https = uri.scheme_str() == Some("https");
        let port = host.port_u16().unwrap_or(if is_https { 443 } else { 80 });
        let address = format!("{}:{port}", host.host());
        let query = uri.query().map(|query| format!("?{query}"));
        head.uri = format!("{}{}", uri.path(), query.unwrap_or_default()).parse()?;
        head.headers.entry(HOST).or_insert(host.as_str().parse()?);
        if !head.method.is_safe() {
            head.headers.insert(CONTENT_LENGTH, body.len().into());
        }
        let time_limit = IDLE_TIMEOUT + Duration::from_secs((body.len() / MIN_UPLOAD_RATE) as u64);
        let asking = async {
            let stream = if is_https {
                let tls = self
                    .tls
                    .as_ref()
                    .context("failed to find the system's CA bundle")?;
                tls.connect(&address, http_client::dial_https(&*self.net, &address).await?)
                    .await?
            } else {
                self.net.connect(&address).await?
            };
            let mut sender = http_client::open::<Full<Bytes>>(stream).await?;
            anyhow::Ok(
                sender
                    .send_request(http::Request::from_parts(head, Full::new(body)))
                    .await?,
            )
        };
        let response = timeout(time_limit, asking)
            .await
            .with_context(|| format!("{address} doesn't respond"))?;
        let (head, body) = response
            .with_context(|| format!("failed to reach {address}"))?
            .into_parts();
        let frames = futures::stream::try_unfold(body, |mut body| async move {
            let frame = timeout(IDLE_TIMEOUT, body.frame()).await?.transpose()?;
            anyhow::Ok(frame.map(|frame| (frame, body)))
        });
        let frames = frames.map_err(|error| {
            let text = format!("the response broke off: {}", explain(&error));
            HttpError::new(HttpErrorKind::Interrupted, Failure::Other(text))
        });
        Ok(HttpResponse::from_parts(
            head,
            HttpResponseBody::new(StreamBody::new(frames)),
        ))
    }
}

fn request_secrets(request: &Parts) -> Vec<String> {
    let headers = [AUTHORIZATION.as_str(), "x-amz-security-token"].map(|name| request.headers.get(name));
    let headers = headers
        .into_iter()
        .filter_map(|value| Some(value?.to_str().ok()?.to_owned()));
    let mut query = request.uri.query().unwrap_or_default().split('&');
    let token = query.find_map(|pair| pair.strip_prefix("WebIdentityToken="));
    let token = token.map(|token| percent_decode_str(token).decode_utf8_lossy().trim().to_owned());
    headers.chain(token).collect()
}
