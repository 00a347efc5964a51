//! The HTTP transport to the API servers: one HTTP/2 connection for watches, one for other calls, and
//! HTTP/1.1 for upgrades.
//!
//! Invariants:
//! - A request is retried only if no server can have seen it, or if it only reads.
//! - A connection gets no further requests once it fails, misses a ping, or is so slow that a caller gives
//!   up. The next request goes to the next server ([`choice`]). While all servers are slow, a slow one is
//!   kept ([`congestion`]).
//! - Watches have their own connection, so that a burst of events doesn't delay other responses. If their
//!   server is unready or has high latency and another server is ready, the watches are ended ([`prober`]).
//!   Their callers then resume them on the other server.
//! - A leader's write carries the fencing header. If a server doesn't support fencing, the write is sent only
//!   while the lease is valid.

mod channel;
mod choice;
mod congestion;
mod connection;
mod driver;
mod metrics;
mod outage;
mod prober;

use crate::config::ClientConfig;
use crate::credentials::{ClientError, ClientHandle};
use crate::servers::Servers;
use crate::term::Term;
use bytes::Bytes;
use channel::Channel;
use choice::Choice;
use congestion::Congestion;
use connection::{Connection, connect_http1, connect_http2};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use http::header::{AUTHORIZATION, HOST, HeaderValue, UPGRADE, USER_AGENT};
use http::request::Parts;
use http::uri::{Authority, Scheme};
use http::{HeaderMap, Method, Request, Response, StatusCode, Uri};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, BodyStream, Full, StreamBody};
use outage::Outage;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use support::Env;
use support::panics::{self, Panicked};
use support::shortcut::Body;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tower::BoxError;

/// The timeout for the response headers. The API server's own request timeout is one minute.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(65);
/// If a caller drops its request after waiting this long, the connection is no longer used.
const SUSPECT_THRESHOLD: Duration = Duration::from_millis(400);
/// While no server completes a write, a slow connection is kept until it has this age.
/// Even an only server isn't kept forever, because its address may be that of a load balancer.
const MIN_CONNECTION_AGE: Duration = Duration::from_secs(10);
const LARGE_CLUSTER_MIN_CONNECTION_AGE: Duration = Duration::from_secs(30);
/// If connecting takes longer than this and a few round trips, the next server is tried at the same time.
const FALLBACK_DELAY: Duration = Duration::from_millis(500);
/// The minimum time between switches to another API server while all servers reject requests.
const MIN_SWITCH_INTERVAL: Duration = Duration::from_secs(1);
/// How long a client that is one of many keeps opening its watches on a working server that it no longer
/// prefers. Each move leaves a connection behind, for as long as its watches last.
const WATCH_AFFINITY_PERIOD: Duration = Duration::from_secs(1200);
/// A path that every API server can serve without accessing the store.
const PING: &str = "/livez/ping";

pub(crate) type ResponseBody = UnsyncBoxBody<Bytes, BoxError>;

/// An `http` request extension. If the request gets no response within this time, later requests go to
/// another server. The request itself isn't cancelled.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LateAfter(pub Duration);

/// An `http` request extension for a watch that its caller waits for and then ends.
/// It uses the connection for calls, which leaves a dead server sooner.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ShortWatch;

/// An error of the connection, before any HTTP response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TransportError {
    #[error("no API server answers; tried {tried}")]
    Unreachable {
        tried: String,
        #[source]
        last: io::Error,
    },
    #[error("no response from {server} within {RESPONSE_TIMEOUT:?}")]
    Timeout { server: String },
}

#[derive(Clone)]
pub(crate) struct Transport(Arc<Inner>);

struct Inner {
    env: Env,
    user_agent: HeaderValue,
    handle: ClientHandle,
    calls: Channel,
    watches: Channel,
    choice: Mutex<Choice>,
    congestion: Mutex<Congestion>,
    /// Wakes a resting prober when a server has failed.
    suspected: Arc<Notify>,
    /// The tokens that end watches, by their server and by whether their connection has rare pings.
    watched: Mutex<BTreeMap<(String, bool), CancellationToken>>,
    outage: Outage,
    /// The task that probes the servers. The first request starts it.
    prober: OnceLock<AbortOnDropHandle<Result<(), Panicked>>>,
}

/// Switches to another server if the caller drops its request after waiting for `SUSPECT_THRESHOLD`.
struct AbandonGuard<'a> {
    transport: &'a Transport,
    channel: &'a Channel,
    connection: &'a Connection,
    since: Instant,
    is_armed: bool,
}

impl Drop for AbandonGuard<'_> {
    fn drop(&mut self) {
        if self.is_armed && self.since.elapsed() >= SUSPECT_THRESHOLD {
            self.transport.abandon_connection(self.channel, self.connection);
        }
    }
}

struct ExchangeError {
    /// Whether the failure occurred before any of the request was sent, so that a retry is safe.
    unseen: bool,
    source: BoxError,
}

impl Transport {
    pub(crate) fn new(env: &Env, config: &ClientConfig) -> Result<Self, ClientError> {
        if config.servers.is_empty() {
            return Err(ClientError::NoServers);
        }
        Ok(Self(Arc::new(Inner {
            env: env.clone(),
            user_agent: HeaderValue::from_bytes(config.user_agent.as_bytes())
                .unwrap_or(HeaderValue::from_static("trireme")),
            handle: ClientHandle::new(
                config.ca_pem.as_deref(),
                &config.credentials,
                Servers::new(config.servers.clone()),
            )?,
            calls: Channel::default(),
            watches: Channel::default(),
            choice: Mutex::new(Choice::new(env.random.u64())),
            congestion: Mutex::default(),
            suspected: Arc::default(),
            watched: Mutex::default(),
            outage: Outage::default(),
            prober: OnceLock::new(),
        })))
    }

    pub(crate) fn handle(&self) -> ClientHandle {
        self.0.handle.clone()
    }

    pub(crate) async fn send(
        &self,
        mut parts: Parts,
        body: Bytes,
    ) -> Result<Response<ResponseBody>, BoxError> {
        self.0.prober.get_or_init(|| {
            let transport = Arc::downgrade(&self.0);
            let prober = panics::supervise("API probes", move || prober::run(transport.clone()));
            AbortOnDropHandle::new(panics::spawn("API probes", prober))
        });
        self.identify(&mut parts.headers);
        let sent = if parts.headers.contains_key(UPGRADE) {
            self.upgrade(parts, body).await
        } else {
            self.call(parts, body).await
        };
        sent.inspect_err(|error| self.0.outage.failed(&**error))
    }

    async fn call(&self, parts: Parts, body: Bytes) -> Result<Response<ResponseBody>, BoxError> {
        let channel = if is_stream(&parts.uri) && parts.extensions.get::<ShortWatch>().is_none() {
            &self.0.watches
        } else {
            &self.0.calls
        };
        let reads = parts.method == Method::GET || parts.method == Method::HEAD;
        let term = if reads { None } else { Term::current() };
        let mut repeats = self.0.handle.servers().count();
        loop {
            let connection = self.connection(channel).await?;
            let exchange = async {
                let mut parts = parts.clone();
                parts.uri = absolute(&parts.uri, &connection);
                match &term {
                    Some(term) if self.understands_fences(channel, &connection).await? => {
                        term.add_fence(&mut parts.headers);
                    }
                    Some(term) => term.within_lease().await,
                    None => {}
                }
                let request = Request::from_parts(parts, Full::new(body.clone()));
                self.exchange(channel, &connection, request).await
            };
            let began = Instant::now();
            let result = exchange.await;
            let status = result.as_ref().ok().map(Response::status);
            metrics::record(connection.server(), &parts.method, status, began.elapsed());
            if !reads && status.is_some_and(|status| status.is_success()) {
                self.0
                    .congestion
                    .lock()
                    .wrote(connection.server(), began.elapsed());
            }
            let error = match result {
                Ok(response) => return Ok(self.responded(channel, &connection, &parts.uri, response)),
                Err(error) => error,
            };
            self.leave(channel, &connection);
            if repeats == 0 || !(error.unseen || reads) {
                return Err(error.source);
            }
            repeats -= 1;
        }
    }

    fn responded(
        &self,
        channel: &Channel,
        connection: &Connection,
        uri: &Uri,
        response: Response<Body>,
    ) -> Response<ResponseBody> {
        // These statuses mean that another server may be able to serve the request.
        // A watch gets 429 from a stale watch cache.
        let is_unable = match response.status() {
            StatusCode::BAD_GATEWAY | StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT => true,
            StatusCode::TOO_MANY_REQUESTS => is_watch(uri),
            _ => false,
        };
        if is_unable {
            let next = self
                .order()
                .into_iter()
                .find(|server| server != connection.server());
            if next.is_some_and(|next| {
                connection.age() >= MIN_SWITCH_INTERVAL || !self.choice().is_suspect(&next)
            }) {
                self.leave(channel, connection);
            }
        }
        if !is_watch(uri) || !response.status().is_success() {
            return response.map(UnsyncBoxBody::new);
        }
        let mut watched = self.0.watched.lock();
        let key = (connection.server().to_owned(), connection.is_one_of_many);
        let end = watched.entry(key).or_default().clone();
        response.map(|body| {
            StreamBody::new(BodyStream::new(body).take_until(end.cancelled_owned())).boxed_unsync()
        })
    }

    async fn exchange(
        &self,
        channel: &Channel,
        connection: &Connection,
        request: Request<Full<Bytes>>,
    ) -> Result<Response<Body>, ExchangeError> {
        let mut guard = AbandonGuard {
            transport: self,
            channel,
            connection,
            since: Instant::now(),
            // A node often drops a watch that it no longer needs. Its calls find a server that hangs.
            is_armed: !(connection.is_one_of_many && std::ptr::eq(channel, &raw const self.0.watches)),
        };
        let late_after = request.extensions().get::<LateAfter>().copied();
        let lateness = async {
            if let Some(LateAfter(time)) = late_after {
                sleep(time).await;
                self.leave(channel, connection);
            }
            std::future::pending().await
        };
        let result = tokio::select! {
            biased;
            result = timeout(RESPONSE_TIMEOUT, connection.send(request)) => result,
            never = lateness => never,
        };
        guard.is_armed = false;
        match result {
            Ok(Ok(response)) => {
                self.0.outage.responded(connection.server());
                self.0
                    .handle
                    .servers()
                    .replaced_stores()
                    .learn_from(response.headers());
                Ok(response)
            }
            Ok(Err(error)) => Err(error),
            Err(_) => Err(ExchangeError {
                unseen: false,
                source: Box::new(TransportError::Timeout {
                    server: connection.server().to_owned(),
                }),
            }),
        }
    }

    /// Whether the connection's server supports fencing.
    /// A header in every response shows this, so a connection that has had no response yet is pinged first.
    async fn understands_fences(
        &self,
        channel: &Channel,
        connection: &Connection,
    ) -> Result<bool, ExchangeError> {
        if connection.understands_fences().is_none() {
            let ping = self.exchange(channel, connection, self.request_for(PING, connection));
            ping.await.map_err(|error| ExchangeError {
                unseen: true,
                ..error
            })?;
        }
        Ok(connection.understands_fences() == Some(true))
    }

    /// Builds a GET request for a probe or a ping.
    fn request_for(&self, path: &'static str, connection: &Connection) -> Request<Full<Bytes>> {
        let mut request = Request::new(Full::default());
        *request.uri_mut() = absolute(&Uri::from_static(path), connection);
        self.identify(request.headers_mut());
        request
    }

    fn identify(&self, headers: &mut HeaderMap) {
        headers.insert(USER_AGENT, self.0.user_agent.clone());
        self.0.handle.servers().replaced_stores().name_in(headers);
        if let Some(authorization) = &self.0.handle.active().credentials.authorization {
            headers.insert(AUTHORIZATION, authorization.clone());
        }
    }

    fn choice(&self) -> MutexGuard<'_, Choice> {
        self.0.choice.lock()
    }

    fn order(&self) -> Vec<String> {
        let servers = self.0.handle.servers();
        self.choice().order(&servers.current(), &servers.reserves())
    }

    /// Stops using `connection`, and marks its server as failed so that other servers are tried first.
    fn leave(&self, channel: &Channel, connection: &Connection) {
        if channel.drop_if(|current| current.is_same(connection)) {
            self.suspect(connection.server());
        }
    }

    fn suspect(&self, server: &str) {
        self.choice().suspect(server);
        self.0.suspected.notify_one();
    }

    /// Leaves a connection that was too slow for a caller, unless all servers have been tried and
    /// were no better.
    fn abandon_connection(&self, channel: &Channel, connection: &Connection) {
        let min_age = if connection.is_one_of_many {
            LARGE_CLUSTER_MIN_CONNECTION_AGE
        } else {
            MIN_CONNECTION_AGE
        };
        if connection.age() >= min_age || !self.are_all_late() {
            self.leave(channel, connection);
        }
        self.0.congestion.lock().gave_up(connection.server());
    }

    fn are_all_late(&self) -> bool {
        let servers = self.0.handle.servers().current();
        self.0.congestion.lock().are_all_late(&servers)
    }

    fn slow_handshake(&self) -> Option<Duration> {
        self.0.congestion.lock().slow_handshake()
    }

    /// Sends further requests to `server`, and ends the watches on other servers. Watches stay on
    /// a server whose failure no probe has confirmed yet. Those of a client that is one of many
    /// move only when they end.
    fn move_to(&self, server: &str) {
        self.0.calls.drop_if(|current| current.server() != server);
        let is_left = |other: &str| other != server && !self.choice().is_unconfirmed_suspect(other);
        let known = self.0.handle.servers().current();
        let stays = |current: &Connection| {
            current.is_one_of_many
                && current.age() < WATCH_AFFINITY_PERIOD
                && known.iter().any(|known| known == current.server())
                && !self.choice().is_suspect(current.server())
        };
        self.0
            .watches
            .drop_if(|current| is_left(current.server()) && !stays(current));
        if self.0.handle.active().is_one_of_many {
            return;
        }
        let mut watched = self.0.watched.lock();
        for ((from, _), end) in watched.extract_if(.., |(other, _), _| is_left(other)) {
            tracing::debug!(from, to = server, "moving watches to another API server");
            end.cancel();
        }
    }

    /// Ends the watches whose connection pings at a former interval.
    /// A node opens its first watches before it knows the cluster's size.
    fn end_outdated_watches(&self) {
        let is_one_of_many = self.0.handle.active().is_one_of_many;
        let mut watched = self.0.watched.lock();
        for (_, end) in watched.extract_if(.., |(_, was), _| *was != is_one_of_many) {
            end.cancel();
        }
    }

    async fn connection(&self, channel: &Channel) -> Result<Connection, TransportError> {
        let settings = self.0.handle.newest().await;
        if let Some(connection) = channel.usable(settings.generation) {
            return Ok(connection);
        }
        let _connecting = channel.connecting.lock().await;
        if let Some(connection) = channel.usable(settings.generation) {
            return Ok(connection);
        }
        let env = &self.0.env;
        let settings = &settings;
        let connect = |server: String| async move { connect_http2(env, &server, settings).await };
        let (_, mut connection) = self.connect_any(connect).await?;
        let ping = self.request_for(PING, &connection);
        connection.seek_shortcut(env, ping).await;
        channel.set(connection.clone());
        Ok(connection)
    }

    /// Connects to the first server that responds. Attempts overlap: a silent server delays the
    /// next attempt only by `FALLBACK_DELAY`, so each attempt can have a long timeout. That delay
    /// grows while all servers are slow.
    async fn connect_any<T, F: Future<Output = io::Result<T>>>(
        &self,
        connect: impl Fn(String) -> F,
    ) -> Result<(String, T), TransportError> {
        let order = self.order();
        let head_start = FALLBACK_DELAY + self.slow_handshake().unwrap_or_default();
        let mut attempts = FuturesUnordered::new();
        let mut last = io::Error::other("no server");
        for index in 0.. {
            let next = order.get(index);
            if let Some(server) = next {
                let began = Instant::now();
                let attempt = connect(server.clone());
                attempts.push(async move { (index, began, attempt.await) });
            }
            let round_trip = next.and_then(|server| self.choice().round_trip(server));
            let ended = tokio::select! {
                biased;
                ended = attempts.next() => ended,
                () = sleep(head_start + round_trip.unwrap_or_default() * 4), if next.is_some() => continue,
            };
            match ended {
                Some((winner, began, Ok(connection))) => {
                    self.0.congestion.lock().connected(began.elapsed());
                    for server in &order[..winner] {
                        self.suspect(server);
                    }
                    return Ok((order[winner].clone(), connection));
                }
                Some((loser, _, Err(error))) => {
                    let cause = &error as &dyn std::error::Error;
                    tracing::debug!(
                        server = order[loser],
                        error = cause,
                        "failed to connect to an API server"
                    );
                    last = error;
                }
                None => break,
            }
        }
        Err(TransportError::Unreachable {
            tried: order.join(", "),
            last,
        })
    }

    /// Sends an upgrade request on a new HTTP/1.1 connection, which then belongs to the caller.
    async fn upgrade(&self, mut parts: Parts, body: Bytes) -> Result<Response<ResponseBody>, BoxError> {
        let env = &self.0.env;
        let credentials = &self.0.handle.newest().await.credentials;
        let connect = |server: String| async move { connect_http1(env, &server, credentials).await };
        let (server, mut sender) = self.connect_any(connect).await?;
        parts.headers.insert(HOST, HeaderValue::try_from(&server)?);
        let response = sender
            .send_request(Request::from_parts(parts, Full::new(body)))
            .await?;
        self.0.outage.responded(&server);
        Ok(response.map(|body| Body::from(body).boxed_unsync()))
    }
}

/// Whether the request is a watch or follows a log, so that its response has no end.
pub(crate) fn is_stream(uri: &Uri) -> bool {
    is_watch(uri) || query(uri).any(|pair| pair == "follow=true")
}

fn is_watch(uri: &Uri) -> bool {
    query(uri).any(|pair| matches!(pair, "watch=true" | "watch=1"))
}

fn query(uri: &Uri) -> impl Iterator<Item = &str> {
    uri.query().unwrap_or_default().split('&')
}

fn absolute(uri: &Uri, connection: &Connection) -> Uri {
    let mut parts = uri.clone().into_parts();
    parts.scheme = Some(if connection.is_tls() {
        Scheme::HTTPS
    } else {
        Scheme::HTTP
    });
    parts.authority = connection.server().parse::<Authority>().ok();
    // Building the URI only fails for an invalid server name, and then connecting would already have failed.
    Uri::from_parts(parts).unwrap_or_else(|_| uri.clone())
}
