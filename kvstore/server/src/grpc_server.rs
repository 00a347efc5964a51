//! Serves gRPC services and plain HTTP on simulated or real connections.

use crate::config::{ConnectionLimits, Serves};
use crate::encoded::too_large;
use crate::gzip::{self, Expanded};
use crate::http::HttpEndpoints;
use crate::local::Local;
use crate::metrics::{Counted, Metrics};
use crate::route::Route;
use crate::services::LearnerGuard;
use crate::unary::{Call, Record, ResponseBody, UnaryMethod, is_plain};
use bytes::Bytes;
use futures::TryFutureExt as _;
use http::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use support::shortcut::{self, Body as Incoming, Calls, Offer, Shortcuts};
use support::{CoalescedStream, Env, Listener, Traffic};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::Status;
use tonic::body::Body;
use tonic::server::NamedService;
use tower::BoxError;
use tower::util::BoxCloneSyncService;
use tower::{Service, ServiceExt as _};
use trireme_grpc::{AcceptOptions, AnyAuthority, HttpLimits, Security, http_server};
use trireme_telemetry::traces::Span;
use trireme_tls::{PeerIdentity, handshake_failure};

/// How long an HTTP/1 client may stay idle or take to send a request's headers (as in etcd).
const HEAD_TIMEOUT: Duration = Duration::from_secs(300);
/// The HTTP/2 flow control window of a connection.
const CONNECTION_WINDOW: u32 = 8 << 20;

/// The prefix of tonic's error for a message that exceeds the size limit.
const CODEC_TOO_LARGE: &str = "Error, decoded message length too large: found ";

/// Whether a listener serves clients or other members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Endpoint {
    Client,
    Peer,
}

impl Endpoint {
    /// Failed handshakes are logged as in etcd (`handshakeErr` in `server/embed/config_logging.go`).
    fn accept_options(self) -> AcceptOptions {
        match self {
            Self::Client => AcceptOptions {
                rejected: |remote, error| {
                    let error = handshake_failure(error);
                    log_limit::warn!("remote-addr" = %remote, error, "rejected connection on client endpoint");
                },
                ..AcceptOptions::default()
            },
            Self::Peer => AcceptOptions {
                traffic: Traffic::Peers,
                rejected: |remote, error| {
                    let error = handshake_failure(error);
                    log_limit::warn!("remote-addr" = %remote, error, "rejected connection on peer endpoint");
                },
                ..AcceptOptions::default()
            },
        }
    }
}

/// Routes requests to gRPC services and HTTP endpoints.
#[derive(Clone, Default)]
pub struct Router {
    routes: BTreeMap<&'static str, Route>,
    /// Methods by their whole path. They take precedence over the services.
    methods: BTreeMap<&'static str, Route>,
    /// Fast paths for frequent unary methods, by path. They take precedence for requests that they support.
    unary: Vec<(&'static str, UnaryMethod)>,
    http: Option<HttpEndpoints>,
    metrics: Option<Arc<Metrics>>,
    guard: Option<LearnerGuard>,
    serves: Serves,
    /// Unary calls of clients that take longer than this are logged. Zero disables the log.
    slow: Duration,
    shortcuts: Option<Arc<Shortcuts>>,
    /// The size to which a compressed message may expand. `None` refuses compression.
    gzip_limit: Option<usize>,
}

impl Router {
    pub fn with<S>(mut self, service: S) -> Self
    where
        S: Service<Request<Body>, Response = Response<Body>, Error = !>,
        S: NamedService + Clone + Send + Sync + 'static,
        S::Future: Send + 'static,
    {
        self.routes.insert(S::NAME, BoxCloneSyncService::new(service));
        self
    }

    /// Serves one method separately from its service.
    pub fn with_method(mut self, path: &'static str, method: Route) -> Self {
        self.methods.insert(path, method);
        self
    }

    /// Adds a fast path for a frequent unary method.
    /// In-process callers and unusual requests still use the method's service.
    pub fn with_unary(mut self, path: &'static str, method: UnaryMethod) -> Self {
        self.unary.push((path, method));
        self
    }

    /// Rejects gRPC calls that a learner doesn't serve.
    pub fn with_guard(mut self, guard: LearnerGuard) -> Self {
        self.guard = Some(guard);
        self
    }

    /// Serves requests that aren't gRPC with `http`.
    pub fn with_http(mut self, http: HttpEndpoints) -> Self {
        self.http = Some(http);
        self
    }

    /// Counts the calls of clients.
    pub fn with_metrics(mut self, metrics: Arc<Metrics>) -> Self {
        self.metrics = Some(metrics);
        self
    }

    /// Logs clients' unary calls that take longer than `slow` (etcd `--warning-unary-request-duration`).
    pub fn with_slow(mut self, slow: Duration) -> Self {
        self.slow = slow;
        self
    }

    /// Accepts messages that are compressed with gzip, if they expand to at most `limit` bytes.
    pub fn with_gzip(mut self, limit: usize) -> Self {
        self.gzip_limit = Some(limit);
        self
    }

    /// Offers shortcuts to the clients in this process.
    pub fn with_shortcuts(mut self, shortcuts: Option<Arc<Shortcuts>>) -> Self {
        self.shortcuts = shortcuts;
        self
    }

    /// Serves a gRPC call.
    pub async fn grpc<B>(&self, request: Request<B>, counted: bool) -> Response<Counted<Body>>
    where
        B: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + Unpin + 'static,
    {
        let path = request.uri().path();
        let name = path.split('/').nth(1).unwrap_or_default();
        if let Some(Err(rejected)) = self.guard.as_ref().map(|guard| guard.check(path)) {
            return rejected.into_http::<Body>().map(Counted::plain);
        }
        let method = self.methods.get(path);
        let Some(route) = method.or_else(|| self.routes.get(name)).cloned() else {
            let unknown = Status::unimplemented(format!("unknown service {name}"));
            return unknown.into_http::<Body>().map(Counted::plain);
        };
        let metrics = self.metrics.as_ref().filter(|_| counted);
        let started = metrics.and_then(|metrics| metrics.rpc.start(path, request.headers()));
        let Some(started) = started else {
            let Ok(response) = route.oneshot(request.map(Body::new)).await;
            return translate_size_error(response).map(Counted::plain);
        };
        let span = if started.is_unary() {
            Span::for_request(request.headers(), started.path().trim_start_matches('/'))
        } else {
            Span::default()
        };
        let request = request.map(|body| Body::new(started.request(body)));
        let Ok(response) = span.run(route.oneshot(request)).await;
        if span.is_recording()
            && let Some(failure) = Status::from_header_map(response.headers())
            && failure.code() != tonic::Code::Ok
        {
            span.fail(failure.message().to_owned());
        }
        drop(span);
        started.warn_if_slower(self.slow);
        let (head, body) = translate_size_error(response).into_parts();
        let body = started.response(&head.headers, body);
        Response::from_parts(head, body)
    }

    /// A channel that calls these services without a network.
    /// With `counted`, its calls appear in the gRPC metrics.
    pub fn local(self: Arc<Self>, counted: bool) -> Local {
        Local::new(move |request| {
            let router = Arc::clone(&self);
            Box::pin(async move { Ok(router.grpc(request, counted).await) })
        })
    }

    /// Restricts the router to gRPC or to plain HTTP.
    pub fn only(mut self, serves: Serves) -> Self {
        self.serves = serves;
        if serves == Serves::Grpc {
            self.http = None;
        }
        self
    }

    /// The fast path for `request`, if there is one.
    fn unary(&self, request: &Request<Incoming>) -> Option<(&UnaryMethod, Record)> {
        let path = request.uri().path();
        let (_, method) = self.unary.iter().find(|(known, _)| *known == path)?;
        if self.serves == Serves::Http || !is_plain(request) {
            return None;
        }
        if let Some(Err(_)) = self.guard.as_ref().map(|guard| guard.check(path)) {
            return None;
        }
        let started = self.metrics.as_ref()?.rpc.start(path, request.headers())?;
        Some((method, (started, self.slow)))
    }

    async fn call(
        self: Arc<Self>,
        mut request: Request<Incoming>,
        identity: Option<Arc<PeerIdentity>>,
    ) -> Result<Response<Counted<Body>>, !> {
        if self.serves == Serves::Http && is_grpc(&request) {
            let rejected = Status::unimplemented("this address serves HTTP only");
            return Ok(rejected.into_http::<Body>().map(Counted::plain));
        }
        let name = request.uri().path().split('/').nth(1).unwrap_or_default();
        let known = self.routes.contains_key(name) || self.methods.contains_key(request.uri().path());
        if known || is_grpc(&request) {
            // The identity is attached only to gRPC calls, because a certificate doesn't identify a user of
            // the JSON gateway.
            if let Some(identity) = identity {
                request.extensions_mut().insert(identity);
            }
            if let Some(limit) = self.gzip_limit.filter(|_| gzip::is_gzip(request.headers())) {
                request.headers_mut().remove(gzip::ENCODING);
                // Boxed, so that the future of a plain call doesn't grow.
                let request = request.map(|body| Body::new(Expanded::new(body, limit)));
                return Ok(Box::pin(self.grpc(request, true)).await);
            }
            return Ok(self.grpc(request, true).await);
        }
        let response = match &self.http {
            Some(http) => {
                let services = Arc::clone(&self).local(true);
                http.handle(request.map(Body::new), services).await
            }
            None => {
                let mut response = Response::new(Body::empty());
                *response.status_mut() = http::StatusCode::NOT_FOUND;
                response
            }
        };
        Ok(response.map(Counted::plain))
    }
}

/// Replaces tonic's error for an oversized request by grpc-go's, which etcd's clients recognize.
fn translate_size_error(response: Response<Body>) -> Response<Body> {
    let too_large = Status::from_header_map(response.headers()).and_then(|status| {
        let numbers = status
            .message()
            .strip_prefix(CODEC_TOO_LARGE)?
            .strip_suffix(" bytes")?;
        let (length, limit) = numbers.split_once(" bytes, the limit is: ")?;
        Some(too_large(length, limit))
    });
    match too_large {
        Some(status) => status.into_http(),
        None => response,
    }
}

fn is_grpc<B>(request: &Request<B>) -> bool {
    request
        .headers()
        .get(http::header::CONTENT_TYPE)
        .is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"))
}

/// Accepts connections and serves `router` on each until `stop`, then waits for open requests.
pub async fn serve(
    env: Env,
    listener: Box<dyn Listener>,
    endpoint: Endpoint,
    security: Security,
    router: Router,
    limits: ConnectionLimits,
    stop: CancellationToken,
) {
    let router = Arc::new(router);
    let mut incoming = trireme_grpc::incoming_with(&env, listener, security, endpoint.accept_options());
    let connections = TaskTracker::new();
    // A client that never closes its connection must not keep the store open once the member stops waiting.
    let abandoned = CancellationToken::new();
    let _abandon = abandoned.clone().drop_guard();
    loop {
        let accepted = tokio::select! {
            biased;
            () = stop.cancelled() => break,
            accepted = incoming.recv() => accepted,
        };
        match accepted {
            Some(Ok(stream)) => {
                let served = Served {
                    offer: (router.shortcuts.clone()).map(|all| Offer::new(all, "store", limits.streams)),
                    tasks: connections.clone(),
                    stop: stop.clone(),
                    requests: Requests {
                        router: Arc::clone(&router),
                        identity: stream.info().identity.clone(),
                    },
                };
                let serving = connection(stream, served, limits);
                connections.spawn(abandoned.clone().run_until_cancelled_owned(serving));
            }
            Some(Err(error)) => tracing::debug!(%error, "failed to accept a connection"),
            None => break,
        }
    }
    drop(incoming);
    connections.close();
    connections.wait().await;
}

/// Handles the requests of one connection.
#[derive(Clone)]
struct Requests {
    router: Arc<Router>,
    identity: Option<Arc<PeerIdentity>>,
}

impl Requests {
    fn handle(&self, mut request: Request<Incoming>) -> Call {
        if let Some((method, record)) = self.router.unary(&request) {
            if let Some(identity) = &self.identity {
                request.extensions_mut().insert(Arc::clone(identity));
            }
            return method(request, record);
        }
        let answered = Arc::clone(&self.router).call(request, self.identity.clone());
        Box::pin(answered.map_ok(|response| response.map(ResponseBody::Other)))
    }

    async fn serve_shortcut(self, mut calls: Calls, tasks: TaskTracker, stop: CancellationToken) {
        while let Some(call) = calls.next(&stop).await {
            let requests = self.clone();
            tasks.spawn(
                call.respond(move |request| requests.handle(request).unwrap_or_else(|never| match never {})),
            );
        }
    }
}

/// The hyper service of one connection.
struct Served {
    requests: Requests,
    offer: Option<Offer>,
    /// The tasks that a stopping server waits for.
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl hyper::service::Service<Request<hyper::body::Incoming>> for Served {
    type Response = Response<ResponseBody>;
    type Error = !;
    /// The future is boxed, because hyper moves it several times.
    type Future = Call;

    fn call(&self, request: Request<hyper::body::Incoming>) -> Call {
        let serve = |calls| {
            let serving = self
                .requests
                .clone()
                .serve_shortcut(calls, self.tasks.clone(), self.stop.clone());
            self.tasks.spawn(serving);
        };
        let token = self
            .offer
            .as_ref()
            .and_then(|offer| offer.token(request.headers(), serve));
        let call = self.requests.handle(request.map(Incoming::from));
        let Some(token) = token else { return call };
        Box::pin(call.map_ok(|mut response| {
            response.headers_mut().insert(shortcut::HEADER, token);
            response
        }))
    }
}

async fn connection(stream: trireme_grpc::Incoming, served: Served, limits: ConnectionLimits) {
    let stop = served.stop.clone();
    let limits = HttpLimits {
        streams: limits.streams,
        connection_window: CONNECTION_WINDOW,
        head_timeout: HEAD_TIMEOUT,
        ping_interval: limits.ping_interval,
        ping_timeout: limits.ping_timeout,
    };
    let builder = http_server(TokioExecutor::new(), limits);
    let output = CoalescedStream::new(stream);
    let stream = TokioIo::new(AnyAuthority::new(output.clone()));
    let connection = builder.serve_connection_with_upgrades(stream, served);
    let mut connection = std::pin::pin!(connection);
    let served = tokio::select! {
        biased;
        served = output.during(connection.as_mut()) => served,
        () = stop.cancelled() => {
            connection.as_mut().graceful_shutdown();
            output.during(connection).await
        }
    };
    if let Err(error) = served {
        tracing::trace!(error, "a connection ended with an error");
    }
}
