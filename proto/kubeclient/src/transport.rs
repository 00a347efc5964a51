//! HTTP to the API servers: one multiplexed HTTP/2 connection for each lane, HTTP/1.1 for upgrades.
//!
//! Invariants:
//! - A request is sent again only if no server can have seen it, or if it only reads.
//! - A connection that fails, doesn't answer a ping, or keeps a caller waiting until it gives up gets no further
//!   requests. The next request goes to the next server.
//! - Watches have their own lane, so that a burst of events doesn't delay other responses.

mod connection;

use crate::client::ClientConfig;
use crate::credentials::{ClientError, ClientHandle};
use crate::servers::Servers;
use bytes::Bytes;
use connection::{Connection, connect_http1, connect_http2};
use http::header::{AUTHORIZATION, HOST, HeaderValue, UPGRADE, USER_AGENT};
use http::uri::{Authority, Scheme};
use http::{Method, Request, Response, StatusCode, Uri};
use http_body_util::Full;
use hyper::body::Incoming;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use support::Env;
use tokio::time::Instant;
use tower::BoxError;

/// The longest wait for the head of an answer. The API server ends its own work after a minute.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(65);
/// A caller that gave up after this long makes its connection suspect.
const SUSPICION: Duration = Duration::from_millis(400);

/// Errors below HTTP.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TransportError {
    #[error("no API server answers; tried {tried}")]
    Unreachable {
        tried: String,
        #[source]
        last: std::io::Error,
    },
    #[error("no answer from {server} within {RESPONSE_TIMEOUT:?}")]
    Timeout { server: String },
}

#[derive(Clone)]
pub(crate) struct Transport(Arc<Inner>);

struct Inner {
    env: Env,
    user_agent: HeaderValue,
    handle: ClientHandle,
    calls: Lane,
    watches: Lane,
    upgrades: AtomicUsize,
}

/// One connection at a time, and the server that the next one goes to.
struct Lane {
    /// Held while connecting, so that concurrent requests share the new connection.
    connecting: tokio::sync::Mutex<()>,
    current: Mutex<Option<Connection>>,
    server: AtomicUsize,
}

impl Lane {
    fn new(server: usize) -> Self {
        Self {
            connecting: tokio::sync::Mutex::new(()),
            current: Mutex::new(None),
            server: AtomicUsize::new(server),
        }
    }

    fn usable(&self, generation: u64) -> Option<Connection> {
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        match &*current {
            Some(connection) if connection.is_usable(generation) => Some(connection.clone()),
            _ => {
                *current = None;
                None
            }
        }
    }

    /// Gives `connection` no further request and moves on to the next server.
    fn discard(&self, connection: &Connection) {
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        if current.as_ref().is_some_and(|c| c.is_same(connection)) {
            *current = None;
            self.server.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// Discards the connection when the caller drops its request after waiting for a while.
struct Patience<'a> {
    lane: &'a Lane,
    connection: &'a Connection,
    since: Instant,
    answered: bool,
}

impl Drop for Patience<'_> {
    fn drop(&mut self) {
        if !self.answered && self.since.elapsed() >= SUSPICION {
            self.lane.discard(self.connection);
        }
    }
}

impl Transport {
    pub(crate) fn new(env: &Env, config: &ClientConfig) -> Result<Self, ClientError> {
        if config.servers.is_empty() {
            return Err(ClientError::NoServers);
        }
        // Clients spread over the servers by starting at a random one.
        let count = u64::try_from(config.servers.len()).unwrap_or(1);
        let first = usize::try_from(env.random.below(0..count)).unwrap_or(0);
        Ok(Self(Arc::new(Inner {
            env: env.clone(),
            user_agent: HeaderValue::try_from(&config.user_agent)
                .unwrap_or(HeaderValue::from_static("trireme")),
            handle: ClientHandle::new(
                config.ca_pem.as_deref(),
                &config.credentials,
                Servers::new(config.servers.clone()),
            )?,
            calls: Lane::new(first),
            watches: Lane::new(first),
            upgrades: AtomicUsize::new(first),
        })))
    }

    pub(crate) fn handle(&self) -> ClientHandle {
        self.0.handle.clone()
    }

    pub(crate) async fn send(
        &self,
        mut parts: http::request::Parts,
        body: Bytes,
    ) -> Result<Response<Incoming>, BoxError> {
        parts.headers.insert(USER_AGENT, self.0.user_agent.clone());
        if let Some(authorization) = &self.0.handle.active().authorization {
            parts.headers.insert(AUTHORIZATION, authorization.clone());
        }
        if parts.headers.contains_key(UPGRADE) {
            return self.upgrade(parts, body).await;
        }
        let lane = if is_stream(&parts.uri) {
            &self.0.watches
        } else {
            &self.0.calls
        };
        let servers = self.0.handle.servers().count();
        let mut repeats = servers;
        loop {
            let connection = self.connection(lane).await?;
            let result = self.exchange(lane, &connection, &parts, &body).await;
            let error = match result {
                Ok(response) => {
                    // This server can't serve the request at the moment, but another one may.
                    let unable = matches!(
                        response.status(),
                        StatusCode::BAD_GATEWAY
                            | StatusCode::SERVICE_UNAVAILABLE
                            | StatusCode::GATEWAY_TIMEOUT
                    );
                    if unable && servers > 1 {
                        lane.discard(&connection);
                    }
                    return Ok(response);
                }
                Err(error) => error,
            };
            lane.discard(&connection);
            let reads = parts.method == Method::GET || parts.method == Method::HEAD;
            if repeats == 0 || !(error.unseen || reads) {
                return Err(error.source);
            }
            repeats -= 1;
        }
    }

    async fn exchange(
        &self,
        lane: &Lane,
        connection: &Connection,
        parts: &http::request::Parts,
        body: &Bytes,
    ) -> Result<Response<Incoming>, ExchangeError> {
        let mut parts = parts.clone();
        parts.uri = absolute(&parts.uri, connection.server(), connection.is_tls());
        let request = Request::from_parts(parts, Full::new(body.clone()));
        let mut patience = Patience {
            lane,
            connection,
            since: Instant::now(),
            answered: false,
        };
        let answer = tokio::time::timeout(RESPONSE_TIMEOUT, connection.send(request)).await;
        patience.answered = true;
        match answer {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(mut error)) => Err(ExchangeError {
                unseen: error.take_message().is_some(),
                source: Box::new(error.into_error()),
            }),
            Err(_) => Err(ExchangeError {
                unseen: false,
                source: Box::new(TransportError::Timeout {
                    server: connection.server().to_owned(),
                }),
            }),
        }
    }

    async fn connection(&self, lane: &Lane) -> Result<Connection, TransportError> {
        let credentials = self.0.handle.active();
        if let Some(connection) = lane.usable(credentials.generation) {
            return Ok(connection);
        }
        let _connecting = lane.connecting.lock().await;
        if let Some(connection) = lane.usable(credentials.generation) {
            return Ok(connection);
        }
        let mut last = std::io::Error::other("no server");
        let order = self.0.handle.servers().order(lane.server.load(Ordering::Relaxed));
        for server in &order {
            match connect_http2(&self.0.env, server, &credentials).await {
                Ok(connection) => {
                    *lane.current.lock().unwrap_or_else(PoisonError::into_inner) = Some(connection.clone());
                    return Ok(connection);
                }
                Err(error) => {
                    tracing::debug!(server, %error, "API server unreachable");
                    lane.server.fetch_add(1, Ordering::Relaxed);
                    last = error;
                }
            }
        }
        Err(TransportError::Unreachable {
            tried: order.join(", "),
            last,
        })
    }

    /// Opens a connection for a single request. The upgrade passes it to the caller.
    async fn upgrade(
        &self,
        mut parts: http::request::Parts,
        body: Bytes,
    ) -> Result<Response<Incoming>, BoxError> {
        let credentials = self.0.handle.active();
        let mut last = std::io::Error::other("no server");
        let order = self
            .0
            .handle
            .servers()
            .order(self.0.upgrades.load(Ordering::Relaxed));
        for server in &order {
            match connect_http1(&self.0.env, server, &credentials).await {
                Ok(mut sender) => {
                    parts.headers.insert(HOST, HeaderValue::try_from(server)?);
                    let request = Request::from_parts(parts, Full::new(body));
                    return Ok(sender.send_request(request).await?);
                }
                Err(error) => {
                    self.0.upgrades.fetch_add(1, Ordering::Relaxed);
                    last = error;
                }
            }
        }
        Err(Box::new(TransportError::Unreachable {
            tried: order.join(", "),
            last,
        }))
    }
}

struct ExchangeError {
    /// Whether no byte of the request was sent, so that it can be repeated.
    unseen: bool,
    source: BoxError,
}

/// Whether the response continues for an unlimited time.
pub(crate) fn is_stream(uri: &Uri) -> bool {
    let mut pairs = uri.query().unwrap_or_default().split('&');
    pairs.any(|pair| matches!(pair, "watch=true" | "watch=1" | "follow=true"))
}

fn absolute(uri: &Uri, server: &str, tls: bool) -> Uri {
    let mut parts = uri.clone().into_parts();
    parts.scheme = Some(if tls { Scheme::HTTPS } else { Scheme::HTTP });
    parts.authority = server.parse::<Authority>().ok();
    // This only fails for an invalid server name, for which the connection has failed already.
    Uri::from_parts(parts).unwrap_or_else(|_| uri.clone())
}
