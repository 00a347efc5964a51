//! Opens connections and checks that they are alive.

#[cfg(test)]
mod tests;

use super::ExchangeError;
use super::driver::Driver;
use crate::credentials::{ActiveCredentials, ConnectionSettings};
use crate::term::FENCE;
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use support::panics::{self, Panicked};
use support::shortcut::{self, Body, SendError, Shortcut, Shortcuts};
use support::{BoxedIo, CoalescedStream, Env};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

/// How long connecting may take, including the TLS handshake.
/// This is enough for a distant server and one lost packet.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause after a request for a shortcut has got no response.
const SHORTCUT_RETRY_DELAY: Duration = Duration::from_secs(5);
/// The interval between HTTP/2 keep-alive pings. Without them, a lost segment or a host that died without a
/// FIN would block the connection forever. A ping's timeout is `KEEPALIVE_TIMEOUT` plus twice the time that
/// connecting took.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(3);
/// The interval and the timeout for a client that is one of many. The timeout is client-go's. If it were
/// short, an overloaded server would lose all connections, and their watches would overload the next one.
const LARGE_CLUSTER_KEEPALIVE: (Duration, Duration) = (Duration::from_secs(15), Duration::from_secs(15));
/// The HTTP/2 flow control windows. They are large, so that lists of several megabytes don't wait
/// for round trips. Informers read lists only as fast as they decode them, so the connection's
/// window has room for many full streams.
const STREAM_WINDOW: u32 = 4 << 20;
const CONNECTION_WINDOW: u32 = 256 << 20;

/// The name of the connection tasks in panic reports.
/// A panic closes the connection, and the next request opens another.
const UNIT: &str = "API connection";

/// A live HTTP/2 connection. Cheap to clone.
#[derive(Clone)]
pub(super) struct Connection {
    server: Arc<str>,
    tls: bool,
    generation: u64,
    pub(super) is_one_of_many: bool,
    opened_at: Instant,
    /// Whether the last response had the fencing header.
    understands_fences: Arc<Mutex<Option<bool>>>,
    sender: http2::SendRequest<Full<Bytes>>,
    shortcut: Arc<OnceLock<Shortcut>>,
    /// The task that asks for a shortcut again. It ends with the last clone, or it would keep the
    /// connection open.
    _search: Option<Arc<AbortOnDropHandle<Result<(), Panicked>>>>,
}

impl Connection {
    pub(super) fn server(&self) -> &str {
        &self.server
    }

    pub(super) fn is_tls(&self) -> bool {
        self.tls
    }

    pub(super) fn is_usable(&self, generation: u64) -> bool {
        self.generation == generation
            && !self.sender.is_closed()
            && self.shortcut.get().is_none_or(Shortcut::is_open)
    }

    pub(super) fn age(&self) -> Duration {
        self.opened_at.elapsed()
    }

    /// Whether the server supports fencing. `None` before the first response.
    pub(super) fn understands_fences(&self) -> Option<bool> {
        *self.understands_fences.lock()
    }

    pub(super) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.server, &other.server)
    }

    /// Sends further requests through memory if the server runs in this process. `ping` is a request that no
    /// server relays. If it gets no response, it is repeated in the background. Any response is final.
    pub(super) async fn seek_shortcut(&mut self, env: &Env, mut ping: Request<Full<Bytes>>) {
        let (Some(shortcuts), Ok(address)) = (&env.shortcuts, self.server.parse::<SocketAddr>()) else {
            return;
        };
        let is_own = |own| own == address.ip();
        if !address.ip().is_loopback() && !env.net.source_ip(&self.server).await.is_ok_and(is_own) {
            return;
        }
        ping.headers_mut().insert(shortcut::HEADER, shortcut::ASK);
        if self.ask(shortcuts, ping.clone()).await {
            return;
        }
        let mut connection = self.clone();
        let shortcuts = Arc::clone(shortcuts);
        let search = panics::spawn(UNIT, async move {
            while !connection.sender.is_closed() {
                tokio::time::sleep(SHORTCUT_RETRY_DELAY).await;
                if connection.ask(&shortcuts, ping.clone()).await {
                    break;
                }
            }
        });
        self._search = Some(Arc::new(AbortOnDropHandle::new(search)));
    }

    /// Asks for a shortcut once. Returns whether the server has responded.
    async fn ask(&mut self, shortcuts: &Shortcuts, ping: Request<Full<Bytes>>) -> bool {
        let sent = tokio::time::timeout(CONNECT_TIMEOUT, self.sender.send_request(ping));
        let Ok(Ok(response)) = sent.await else {
            return false;
        };
        if let Some(shortcut) = shortcuts.find(response.headers()) {
            self.shortcut.get_or_init(|| shortcut);
        }
        true
    }

    pub(super) async fn send(&self, request: Request<Full<Bytes>>) -> Result<Response<Body>, ExchangeError> {
        let response = match self.shortcut.get() {
            Some(shortcut) => shortcut.send(request).await.map_err(|error| ExchangeError {
                unseen: error == SendError::Closed,
                source: Box::new(error),
            })?,
            None => {
                let response = self.sender.clone().try_send_request(request).await;
                let response = response.map_err(|mut error| ExchangeError {
                    unseen: error.take_message().is_some(),
                    source: Box::new(error.into_error()),
                })?;
                response.map(Body::from)
            }
        };
        let understands = Some(response.headers().contains_key(FENCE));
        *self.understands_fences.lock() = understands;
        Ok(response)
    }
}

pub(super) async fn connect_http2(
    env: &Env,
    server: &str,
    settings: &ConnectionSettings,
) -> io::Result<Connection> {
    let credentials = &settings.credentials;
    let began = Instant::now();
    let stream = trireme_grpc::connect(env, server, credentials.http2_tls.as_ref(), CONNECT_TIMEOUT).await?;
    let (interval, timeout) = if settings.is_one_of_many {
        LARGE_CLUSTER_KEEPALIVE
    } else {
        (KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT)
    };
    let sender = start_http2(stream, server, interval, timeout + began.elapsed() * 2).await?;
    Ok(Connection {
        server: Arc::from(server),
        tls: credentials.http2_tls.is_some(),
        generation: settings.generation,
        is_one_of_many: settings.is_one_of_many,
        opened_at: Instant::now(),
        understands_fences: Arc::default(),
        sender,
        shortcut: Arc::default(),
        _search: None,
    })
}

#[allow(clippy::disallowed_methods, reason = "this is the Kubernetes client")]
async fn start_http2(
    stream: BoxedIo,
    server: &str,
    ping_interval: Duration,
    ping_timeout: Duration,
) -> io::Result<http2::SendRequest<Full<Bytes>>> {
    let output = CoalescedStream::new(stream);
    let (driver, executor) = Driver::with_executor();
    let (sender, dispatcher) = http2::Builder::new(executor)
        .timer(TokioTimer::new())
        .keep_alive_interval(ping_interval)
        .keep_alive_timeout(ping_timeout)
        .keep_alive_while_idle(true)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .handshake(TokioIo::new(output.clone()))
        .await
        .map_err(io::Error::other)?;
    let server = server.to_owned();
    let dispatcher = async move {
        if let Err(error) = dispatcher.await {
            let error = &error as &dyn std::error::Error;
            tracing::debug!(%server, error, "a connection to an API server ended with an error");
        }
    };
    panics::spawn(UNIT, driver.run(Box::pin(dispatcher), output));
    Ok(sender)
}

#[allow(clippy::disallowed_methods, reason = "this is the Kubernetes client")]
pub(super) async fn connect_http1(
    env: &Env,
    server: &str,
    credentials: &ActiveCredentials,
) -> io::Result<http1::SendRequest<Full<Bytes>>> {
    let stream = trireme_grpc::connect(env, server, credentials.http1_tls.as_ref(), CONNECT_TIMEOUT).await?;
    let (sender, driver) = http1::handshake(TokioIo::new(stream))
        .await
        .map_err(io::Error::other)?;
    panics::spawn(UNIT, driver.with_upgrades());
    Ok(sender)
}
