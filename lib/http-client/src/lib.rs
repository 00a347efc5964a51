//! The HTTP/1.1 client, for probes, hooks, streams, webhooks, OIDC issuers and the API server's backends.
//!
//! Their servers are tested against Go's `net/http`, so this client follows its headers, redirects, proxies
//! and leniency. Only probes can also use HTTP/2. Nothing here has a timeout.

mod http2;
mod proxy;
mod stream;
#[cfg(test)]
mod tests;
mod tls;
mod url;

pub use proxy::{dial_http, dial_https, exemption, http_target};
pub use url::{InvalidUrl, Url};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::header::{
    ACCEPT, AUTHORIZATION, CONNECTION, CONTENT_LENGTH, HOST, LOCATION, REFERER, TRAILER, TRANSFER_ENCODING,
    UPGRADE, USER_AGENT,
};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Body, Bytes, Incoming};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use std::io;
use support::{BoxedIo, Network};
use tokio_util::task::AbortOnDropHandle;
use trireme_tls::ClientTls;

/// How much of a body is read. A server whose body isn't read gets a broken pipe.
const MAX_BODY_BYTES: usize = 10 << 10;
/// Go has no limit, and hyper's default is 100.
const MAX_HEADER_FIELDS: usize = 1000;
const MAX_REDIRECTS: usize = 10;

/// Opens a connection to `host:port`.
pub type Dial<'a> = dyn Fn(String) -> BoxFuture<'a, io::Result<BoxedIo>> + Sync + 'a;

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
    /// It holds the last `Location`.
    #[error("stopped after {MAX_REDIRECTS} redirects")]
    Redirects(String),
    #[error("the server refused the upgrade: {0}")]
    NoUpgrade(StatusCode),
    #[error("{0}")]
    Status(StatusCode),
    #[error("{0} isn't an https:// address")]
    NotHttps(Url),
    #[error("the response has more than {0} bytes")]
    TooLarge(usize),
    #[error(transparent)]
    Request(#[from] http::Error),
}

/// Which servers a request may reach.
#[derive(Clone, Copy)]
enum Scope<'a> {
    /// Those on the first URL's host, with any certificate or none. TLS offers the protocols in `alpn`.
    Host { alpn: &'a [&'a [u8]] },
    /// Any server with a valid certificate.
    Verified(&'a ClientTls),
}

/// A response whose body hasn't been read. Dropping it closes the connection.
pub struct Response {
    message: http::Response<Incoming>,
    /// Ends the connection's tasks when it is dropped.
    _connection: Box<dyn Send + Sync>,
}

impl Response {
    pub fn status(&self) -> StatusCode {
        self.message.status()
    }

    pub fn headers(&self) -> &HeaderMap {
        self.message.headers()
    }

    /// Reads the next part of the body. Returns `None` at its end.
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, HttpError> {
        let frame = self.message.body_mut().frame().await.transpose()?;
        Ok(frame.map(|frame| frame.into_data().unwrap_or_default()))
    }

    /// Reads as much of the body as a kubelet does.
    pub async fn text(self) -> Result<String, HttpError> {
        let bytes = self.prefix(MAX_BODY_BYTES).await?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    async fn prefix(mut self, limit: usize) -> Result<Vec<u8>, HttpError> {
        let mut bytes = Vec::new();
        while bytes.len() < limit
            && let Some(chunk) = self.chunk().await?
        {
            bytes.extend_from_slice(&chunk);
        }
        bytes.truncate(limit);
        Ok(bytes)
    }

    async fn upgraded(mut self) -> Result<BoxedIo, HttpError> {
        let upgraded = hyper::upgrade::on(&mut self.message).await?;
        Ok(Box::new(TokioIo::new(upgraded)))
    }

    fn location(&self) -> Option<String> {
        let is_redirect = matches!(self.status().as_u16(), 301..=303 | 307 | 308);
        let location = self.message.headers().get(LOCATION)?;
        (is_redirect && !location.is_empty())
            .then(|| String::from_utf8_lossy(location.as_bytes()).into_owned())
    }
}

/// Returns the `given` headers with the default ones. An empty value removes a default one.
pub fn headers(given: &[(String, String)], user_agent: &'static str) -> Result<HeaderMap, HttpError> {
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

/// Sends a GET request as a hook does (`pkg/kubelet/lifecycle`, 1.36): without a proxy, and to a server with any
/// certificate. It follows redirects within the host. A redirect to another host is the response. `url`
/// becomes the last one tried.
pub async fn get(dial: &Dial<'_>, url: &mut Url, headers: HeaderMap) -> Result<Response, HttpError> {
    follow(dial, Scope::Host { alpn: &[] }, url, headers).await
}

/// Like [`get`], but an HTTPS server may choose HTTP/2, as for a kubelet's probe (`pkg/probe/http`, 1.36).
pub async fn probe(dial: &Dial<'_>, url: &mut Url, headers: HeaderMap) -> Result<Response, HttpError> {
    let alpn = &[http2::ALPN, b"http/1.1".as_slice()];
    follow(dial, Scope::Host { alpn }, url, headers).await
}

/// Fetches a document of at most `limit` bytes, through the environment's proxy.
/// It follows redirects to any host. Unlike Go, it refuses those to plain HTTP.
/// Only the host of `url` gets the `bearer` token.
pub async fn fetch(
    net: &dyn Network,
    tls: &ClientTls,
    url: &str,
    bearer: Option<&str>,
    limit: usize,
) -> Result<Vec<u8>, HttpError> {
    let dial = move |address: String| async move { dial_https(net, &address).await }.boxed();
    let mut url = Url::parse(url)?;
    let authorization = bearer.map(|token| (AUTHORIZATION.to_string(), format!("Bearer {token}")));
    let headers = headers(authorization.as_slice(), "trireme")?;
    let response = follow(&dial, Scope::Verified(tls), &mut url, headers).await?;
    if !response.status().is_success() {
        return Err(HttpError::Status(response.status()));
    }
    let body = response.prefix(limit.saturating_add(1)).await?;
    if body.len() > limit {
        return Err(HttpError::TooLarge(limit));
    }
    Ok(body)
}

async fn follow(
    dial: &Dial<'_>,
    scope: Scope<'_>,
    url: &mut Url,
    mut headers: HeaderMap,
) -> Result<Response, HttpError> {
    let has_referer = headers.contains_key(REFERER);
    let mut last_location = String::new();
    for _ in 0..MAX_REDIRECTS {
        if matches!(scope, Scope::Verified(_)) && !url.is_https {
            return Err(HttpError::NotHttps(url.clone()));
        }
        let stream = dial(url.address()).await;
        let stream = stream.map_err(|error| HttpError::Dial(url.address(), error))?;
        let mut is_http2 = false;
        let stream: BoxedIo = match scope {
            Scope::Verified(tls) => tls
                .connect(&url.address(), stream)
                .await
                .map_err(HttpError::Tls)?,
            Scope::Host { alpn } if url.is_https => {
                let stream = tls::connect_unverified(&url.host, stream, alpn).await?;
                is_http2 = stream.get_ref().1.alpn_protocol() == Some(http2::ALPN);
                Box::new(stream)
            }
            Scope::Host { .. } => stream,
        };
        let response = if is_http2 {
            // The box keeps the futures of all other requests small.
            Box::pin(http2::send(stream, request(Method::GET, url, headers.clone())?)).await?
        } else {
            get_over(stream, url, headers.clone()).await?
        };
        let Some(location) = response.location() else {
            return Ok(response);
        };
        let next = match scope {
            Scope::Host { .. } => url.redirected(&location)?,
            Scope::Verified(_) => Some(url.join(&location)?),
        };
        let Some(next) = next else {
            return Ok(response);
        };
        // The body of a redirect doesn't matter, even if it is incomplete.
        let _ = response.text().await;
        if matches!(scope, Scope::Verified(_)) && next.address() != url.address() {
            headers.remove(AUTHORIZATION);
        }
        if url::is_absolute(&location) {
            headers.remove(HOST);
        }
        if url.is_https && !next.is_https {
            headers.remove(REFERER);
        } else if !has_referer {
            headers.insert(REFERER, value(&REFERER, &url.to_string())?);
        }
        (*url, last_location) = (next, location);
    }
    Err(HttpError::Redirects(last_location))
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
    let request = request(Method::POST, url, headers)?;
    let response = send(stream, request).await?;
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        return Err(HttpError::NoUpgrade(response.status()));
    }
    response.upgraded().await
}

/// Sends one GET request over `stream`, which has TLS if it needs it.
pub async fn get_over(stream: BoxedIo, url: &Url, headers: HeaderMap) -> Result<Response, HttpError> {
    let request = request(Method::GET, url, headers)?;
    send(stream, request).await
}

/// Opens a connection for any requests, including upgrades. It ends after its sender and the last response.
pub async fn open<B>(stream: BoxedIo) -> hyper::Result<http1::SendRequest<B>>
where
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: std::error::Error + Send + Sync + 'static,
{
    let (sender, connection) = handshake::<B>(stream).await?;
    // The response or its body reports an error too.
    support::panics::spawn("backend connection", connection.with_upgrades());
    Ok(sender)
}

fn request(method: Method, url: &Url, headers: HeaderMap) -> Result<Request<Full<Bytes>>, HttpError> {
    // The types of the stream and the body are those of `kubeclient`, so that hyper isn't compiled again.
    let mut request = Request::new(Full::<Bytes>::default());
    *request.method_mut() = method;
    *request.uri_mut() = url.request_target()?;
    request
        .headers_mut()
        .insert(HOST, value(&HOST, &url.authority())?);
    request.headers_mut().extend(headers);
    Ok(request)
}

#[expect(clippy::disallowed_methods, reason = "this is the one client")]
async fn handshake<B>(
    stream: BoxedIo,
) -> hyper::Result<(http1::SendRequest<B>, http1::Connection<TokioIo<BoxedIo>, B>)>
where
    B: Body<Data = Bytes> + 'static,
    B::Error: std::error::Error + Send + Sync + 'static,
{
    let stream: BoxedIo = Box::new(stream::Lenient::new(stream));
    http1::Builder::new()
        .title_case_headers(true)
        .max_headers(MAX_HEADER_FIELDS)
        .allow_spaces_after_header_name_in_responses(true)
        .allow_obsolete_multiline_headers_in_responses(true)
        .ignore_invalid_headers_in_responses(true)
        .handshake(TokioIo::new(stream))
        .await
}

async fn send(stream: BoxedIo, request: Request<Full<Bytes>>) -> Result<Response, HttpError> {
    let (mut sender, connection) = handshake::<Full<Bytes>>(stream).await?;
    let message = sender.send_request(request);
    let connection = AbortOnDropHandle::new(support::spawn(async move {
        // The response or its body reports an error too.
        let _ = support::panics::contained("connection", connection.with_upgrades()).await;
    }));
    Ok(Response {
        message: message.await?,
        _connection: Box::new(connection),
    })
}

fn value(name: &HeaderName, text: &str) -> Result<HeaderValue, HttpError> {
    HeaderValue::from_bytes(text.as_bytes()).map_err(|_| HttpError::Header(name.to_string()))
}
