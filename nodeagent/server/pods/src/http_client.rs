//! The agent's HTTP/1.1 client, for probes, hooks and the runtime's streams. Each request has its own connection.
//!
//! Containers are tested against Go's `net/http`, so this client follows its headers, redirects and leniency, with the
//! settings in `pkg/probe/http` (1.36). It uses no proxy and verifies no certificate.

mod stream;
#[cfg(test)]
mod tests;
mod tls;
mod url;

pub use url::{InvalidUrl, Url};

use futures::future::BoxFuture;
use http::header::{
    ACCEPT, CONNECTION, CONTENT_LENGTH, HOST, LOCATION, REFERER, TRAILER, TRANSFER_ENCODING, UPGRADE,
    USER_AGENT,
};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use std::io;
use support::BoxedIo;
use tokio_util::task::AbortOnDropHandle;

/// How much of a body is read. A server whose body isn't read gets a broken pipe.
const MAX_BODY_BYTES: usize = 10 << 10;
/// Go has no limit, and hyper's default is 100.
const MAX_HEADER_FIELDS: usize = 1000;
const MAX_REDIRECTS: usize = 10;

/// Opens a connection to `host:port`.
pub(crate) type Dial<'a> = dyn Fn(String) -> BoxFuture<'a, io::Result<BoxedIo>> + Sync + 'a;

#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    #[error("invalid header field {0:?}")]
    Header(String),
    #[error(transparent)]
    Url(#[from] InvalidUrl),
    #[error("dial tcp {0}")]
    Dial(String, #[source] io::Error),
    #[error("http: server gave HTTP response to HTTPS client")]
    NotTls,
    #[error("tls")]
    Tls(#[source] io::Error),
    #[error(transparent)]
    Protocol(#[from] hyper::Error),
    #[error("stopped after {MAX_REDIRECTS} redirects")]
    Redirects,
    #[error("the server refused the upgrade: {0}")]
    NoUpgrade(StatusCode),
}

/// A response whose body hasn't been read. Dropping it closes the connection.
pub(crate) struct Response {
    message: http::Response<Incoming>,
    _connection: AbortOnDropHandle<()>,
}

impl Response {
    pub fn status(&self) -> StatusCode {
        self.message.status()
    }

    /// Reads the body up to [`MAX_BODY_BYTES`].
    pub async fn text(mut self) -> Result<String, HttpError> {
        let mut bytes = Vec::new();
        while bytes.len() < MAX_BODY_BYTES
            && let Some(frame) = self.message.body_mut().frame().await
        {
            bytes.extend_from_slice(&frame?.into_data().unwrap_or_default());
        }
        bytes.truncate(MAX_BODY_BYTES);
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    fn location(&self) -> Option<String> {
        let is_redirect = matches!(self.status().as_u16(), 301..=303 | 307 | 308);
        let location = self.message.headers().get(LOCATION)?;
        (is_redirect && !location.is_empty())
            .then(|| String::from_utf8_lossy(location.as_bytes()).into_owned())
    }
}

/// Returns the `given` headers with the default ones. An empty value removes a default one.
pub(crate) fn headers(given: &[(String, String)], user_agent: &'static str) -> Result<HeaderMap, HttpError> {
    if let Some((name, _)) = given.get(MAX_HEADER_FIELDS) {
        return Err(HttpError::Header(name.clone()));
    }
    let mut headers = HeaderMap::new();
    for (name, text) in given {
        let name = HeaderName::try_from(name).map_err(|_| HttpError::Header(name.clone()))?;
        // These would describe a body.
        if ![CONTENT_LENGTH, TRANSFER_ENCODING, TRAILER].contains(&name) {
            let value = value(&name, text.trim_matches([' ', '\t']))?;
            headers.append(name, value);
        }
    }
    for (name, default) in [(USER_AGENT, user_agent), (ACCEPT, "*/*"), (HOST, "")] {
        if headers
            .entry(&name)
            .or_insert(HeaderValue::from_static(default))
            .is_empty()
        {
            headers.remove(name);
        }
    }
    if !headers
        .get(CONNECTION)
        .is_some_and(|given| given.as_bytes().eq_ignore_ascii_case(b"close"))
    {
        headers.append(CONNECTION, HeaderValue::from_static("close"));
    }
    Ok(headers)
}

/// Sends a GET request, and follows redirects within the host. A redirect to another host is the response.
pub(crate) async fn get(
    dial: &Dial<'_>,
    mut url: Url,
    mut headers: HeaderMap,
) -> Result<Response, HttpError> {
    let has_referer = headers.contains_key(REFERER);
    for _ in 0..MAX_REDIRECTS {
        let stream = dial(url.address()).await;
        let mut stream = stream.map_err(|error| HttpError::Dial(url.address(), error))?;
        if url.is_https {
            stream = tls::connect_unverified(&url.host, stream).await?;
        }
        let response = send(stream, Method::GET, &url, headers.clone()).await?;
        let Some(location) = response.location() else {
            return Ok(response);
        };
        let Some(next) = url.redirected(&location)? else {
            return Ok(response);
        };
        // The body of a redirect doesn't matter, even if it is incomplete.
        let _ = response.text().await;
        if url::is_absolute(&location) {
            headers.remove(HOST);
        }
        if url.is_https && !next.is_https {
            headers.remove(REFERER);
        } else if !has_referer {
            headers.insert(REFERER, value(&REFERER, &url.to_string())?);
        }
        url = next;
    }
    Err(HttpError::Redirects)
}

/// Switches `stream` to `protocol` with a POST request.
///
/// # Errors
/// When the connection fails, or the server refuses.
pub async fn upgrade(
    stream: BoxedIo,
    url: &Url,
    protocol: &'static str,
    mut headers: HeaderMap,
) -> Result<BoxedIo, HttpError> {
    headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(UPGRADE, HeaderValue::from_static(protocol));
    let mut response = send(stream, Method::POST, url, headers).await?;
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        return Err(HttpError::NoUpgrade(response.status()));
    }
    let upgraded = hyper::upgrade::on(&mut response.message).await?;
    Ok(Box::new(TokioIo::new(upgraded)))
}

async fn send(stream: BoxedIo, method: Method, url: &Url, headers: HeaderMap) -> Result<Response, HttpError> {
    // The types of the stream and the body are those of `kubeclient`, so that hyper isn't compiled again.
    let mut request = Request::new(Full::<Bytes>::default());
    let stream: BoxedIo = Box::new(stream::Lenient::new(stream));
    *request.method_mut() = method;
    *request.uri_mut() = url.request_target()?;
    request
        .headers_mut()
        .insert(HOST, value(&HOST, &url.authority())?);
    request.headers_mut().extend(headers);
    let (mut sender, connection) = http1::Builder::new()
        .title_case_headers(true)
        .max_headers(MAX_HEADER_FIELDS)
        .allow_spaces_after_header_name_in_responses(true)
        .allow_obsolete_multiline_headers_in_responses(true)
        .ignore_invalid_headers_in_responses(true)
        .handshake(TokioIo::new(stream))
        .await?;
    let message = sender.send_request(request);
    let connection = AbortOnDropHandle::new(support::spawn(async move {
        // The response or its body reports an error too.
        let _ = support::panics::contained("connection", connection.with_upgrades()).await;
    }));
    Ok(Response {
        message: message.await?,
        _connection: connection,
    })
}

fn value(name: &HeaderName, text: &str) -> Result<HeaderValue, HttpError> {
    HeaderValue::from_str(text).map_err(|_| HttpError::Header(name.to_string()))
}
