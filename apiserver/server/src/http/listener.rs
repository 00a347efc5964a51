//! Accepts connections, speaks HTTP/1.1 or HTTP/2 on each, and ends them gracefully: when the server stops,
//! and when the client's certificate expires.

use super::ClientCertificate;
use super::socket::Socket;
use super::{RequestBody, Response, empty};
use crate::clients::{Clients, Connection};
use http::header::CACHE_CONTROL;
use http::{HeaderValue, Method, Request, Version};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use support::shortcut::{self, Calls, Offer};
use support::{CoalescedStream, Env, Listener, WallClock, panics};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;
use trireme_grpc::{AcceptOptions, HttpLimits, http_server};
use trireme_tls::{PeerIdentity, ServerTls};

/// The number of streams and the times of pings are upstream's.
const LIMITS: HttpLimits = HttpLimits {
    streams: 250,
    connection_window: 4 << 20,
    head_timeout: Duration::from_secs(60),
    ping_interval: Some(Duration::from_secs(30)),
    ping_timeout: Duration::from_secs(15),
};
/// How long running requests may take after the stop signal. Watches end at the signal.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a stopping server waits for a new connection's first request, as Go's does. Until the protocol is
/// known, it can only close the connection, and the client can't tell whether its request was seen.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The only path at which a client can ask for a shortcut.
/// It always succeeds, so the handlers may be left out.
const PING: &str = "/livez/ping";

/// The client of the connection.
#[derive(Clone)]
pub(crate) struct Peer {
    pub remote: SocketAddr,
    pub identity: Option<Arc<PeerIdentity>>,
    /// Why the client's certificate isn't trusted. Then it has no `identity`.
    pub rejection: Option<Arc<trireme_tls::Rejection>>,
    /// Set for an authenticating proxy, which has no `identity` either.
    pub proxy: Option<Arc<PeerIdentity>>,
    /// Closes the connection at once and frees its unsent data.
    pub hang_up: CancellationToken,
    /// Closes the connection after the requests in progress have completed.
    pub retire: CancellationToken,
    /// Breaks the socket, even after an upgrade. It is also cancelled when the socket and the requests of its
    /// shortcut are gone.
    pub closed: CancellationToken,
    /// The certificates whose revocation closes the connection.
    pub certificates: Arc<parking_lot::Mutex<Vec<ClientCertificate>>>,
    pub connected_at: tokio::time::Instant,
    /// `None` if the server has no budgets.
    pub connection: Option<Arc<Connection>>,
}

/// Handles HTTP requests. It never fails, because errors become responses.
pub(crate) trait Handler: Send + Sync + 'static {
    fn handle(
        self: Arc<Self>,
        peer: Peer,
        request: Request<RequestBody>,
    ) -> impl Future<Output = Response> + Send;
}

/// Serves `listener` until `cancel`, then lets running requests finish.
pub(crate) async fn serve<H: Handler>(
    listener: Box<dyn Listener>,
    tls: Option<ServerTls>,
    handler: Arc<H>,
    clients: Option<Arc<Clients>>,
    env: Env,
    cancel: CancellationToken,
) {
    let mut options = AcceptOptions {
        stop: cancel.clone(),
        ..AcceptOptions::default()
    };
    if let Some(clients) = &clients {
        options.max_handshakes = clients.max_handshakes();
    }
    let is_plain = tls.is_none();
    let mut incoming = trireme_grpc::incoming_with(&env, listener, tls.into(), options);
    let mut handshakes_are_overdue = pin!(async {
        cancel.cancelled().await;
        tokio::time::sleep(FIRST_REQUEST_TIMEOUT).await;
    });
    let connections = TaskTracker::new();
    // The handler sets the `Date` header itself, from the injected clock.
    let builder = http_server(panics::Executor("HTTP/2 stream"), LIMITS);
    loop {
        let accepted = tokio::select! {
            biased;
            () = &mut handshakes_are_overdue => break,
            accepted = incoming.recv() => accepted,
        };
        let connection = match accepted {
            Some(Ok(connection)) => connection,
            Some(Err(error)) => {
                tracing::warn!(%error, "failed to accept a connection");
                continue;
            }
            None => break,
        };
        let hang_up = CancellationToken::new();
        let peer = Peer {
            connection: clients
                .as_ref()
                .map(|clients| clients.accept(connection.slot().clone(), hang_up.clone())),
            hang_up: hang_up.clone(),
            retire: cancel.child_token(),
            closed: CancellationToken::new(),
            certificates: Arc::default(),
            connected_at: tokio::time::Instant::now(),
            remote: connection.info().remote,
            identity: connection.info().identity.clone(),
            rejection: connection.info().rejection.clone(),
            proxy: connection.info().proxy.clone(),
        };
        let certificate = peer.identity.as_deref().or(peer.proxy.as_deref());
        let ends = last_request(&*env.clock, certificate, peer.retire.clone());
        let has_request = CancellationToken::new();
        let deadline = peer.connected_at + FIRST_REQUEST_TIMEOUT;
        let first_request = has_request.clone().cancelled_owned();
        let ends = async move {
            ends.await;
            let _is_silent = tokio::time::timeout_at(deadline, first_request).await;
        };
        let open = Arc::new(peer.closed.clone().drop_guard());
        let counted = peer.connection.clone();
        let socket = CoalescedStream::new(Socket::new(connection, counted, &peer.closed, Arc::clone(&open)));
        let handler = Arc::clone(&handler);
        let requests = connections.clone();
        // The components of a server have certificates.
        let shortcuts = env
            .shortcuts
            .clone()
            .filter(|_| is_plain || peer.identity.is_some());
        let offer = shortcuts.map(|shortcuts| Offer::new(shortcuts, "apiserver", LIMITS.streams));
        let is_http2 = CancellationToken::new();
        let until_http2 = is_http2.clone();
        let service = service_fn(move |request: Request<Incoming>| {
            if request.version() == Version::HTTP_2 {
                is_http2.cancel();
            }
            has_request.cancel();
            let serve = |calls| {
                let handler = Arc::clone(&handler);
                let open = Arc::clone(&open);
                requests.spawn(serve_shortcut(
                    calls,
                    handler,
                    peer.clone(),
                    open,
                    requests.clone(),
                ));
            };
            let is_ping = request.method() == Method::GET && request.uri().path() == PING;
            let token = offer
                .as_ref()
                .filter(|_| is_ping)
                .and_then(|offer| offer.token(request.headers(), serve));
            let handler = Arc::clone(&handler);
            let peer = peer.clone();
            let requests = requests.clone();
            let request = request.map(RequestBody::from);
            async move {
                // The handlers would wait until the authorization rules are loaded.
                if let Some(token) = token {
                    let mut response = Response::new(empty());
                    response.headers_mut().insert(shortcut::HEADER, token);
                    response
                        .headers_mut()
                        .insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
                    return Ok(response);
                }
                // hyper drops a request whose HTTP/1 client has left. A write must still reach the audit log.
                if request.version() < Version::HTTP_2 && !request.method().is_safe() {
                    requests.spawn(handler.handle(peer, request)).await
                } else {
                    Ok(handler.handle(peer, request).await)
                }
            }
        });
        let connection = builder
            .serve_connection_with_upgrades(TokioIo::new(socket.clone()), service)
            .into_owned();
        let serving = async move {
            let mut connection = pin!(connection);
            let outcome = tokio::select! {
                outcome = connection.as_mut() => outcome,
                () = ends => {
                    connection.as_mut().graceful_shutdown();
                    connection.await
                }
            };
            if let Err(error) = outcome {
                tracing::debug!(%error, "a client connection ended with an error");
            }
        };
        let mut serving = Box::pin(serving);
        // HTTP/1 isn't coalesced, because its upgrades and timeouts rely on a flush that has sent everything.
        let serving = async move {
            if until_http2.run_until_cancelled(&mut serving).await.is_none() {
                socket.during(serving).await;
            }
        };
        connections.spawn(panics::contained(
            "connection",
            hang_up.run_until_cancelled_owned(serving),
        ));
    }
    drop(incoming);
    connections.close();
    tokio::select! {
        biased;
        () = connections.wait() => {}
        () = tokio::time::sleep(DRAIN_TIMEOUT) => tracing::warn!("failed to drain all requests before the shutdown timeout"),
    }
}

/// Serves the requests of a connection's shortcut. They may outlive its socket.
/// `open` keeps them within reach of a revocation until then.
async fn serve_shortcut<H: Handler>(
    mut calls: Calls,
    handler: Arc<H>,
    peer: Peer,
    open: Arc<DropGuard>,
    requests: TaskTracker,
) {
    while let Some(call) = calls.next(&peer.retire).await {
        let handler = Arc::clone(&handler);
        let peer = peer.clone();
        let open = Arc::clone(&open);
        let serving = async move {
            let hang_up = peer.hang_up.clone();
            let closed = peer.closed.clone();
            let _open = open;
            tokio::select! {
                biased;
                () = hang_up.cancelled() => {}
                () = closed.cancelled() => {}
                () = call.respond(|request| Box::pin(handler.handle(peer, request))) => {}
            }
        };
        requests.spawn(panics::contained("request", serving));
    }
}

/// Completes when the connection must accept no more requests: at `cancel`, or when the client's
/// certificate expires.
fn last_request(
    clock: &dyn WallClock,
    identity: Option<&PeerIdentity>,
    cancel: CancellationToken,
) -> impl Future<Output = ()> + Send + use<> {
    let left = identity.map(|identity| identity.expires_at.duration_since(clock.now()));
    let left = left.map(|left| Duration::try_from(left).unwrap_or_default());
    async move {
        match left {
            Some(left) => drop(tokio::time::timeout(left, cancel.cancelled()).await),
            None => cancel.cancelled().await,
        }
    }
}

#[cfg(test)]
mod tests;
