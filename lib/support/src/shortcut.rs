//! Lets HTTP requests between two components of one process bypass TCP, TLS and HTTP/2.
//!
//! The client connects as usual, and asks for a shortcut with [`HEADER`]. The server responds
//! with a token for that connection. If the client finds the token in its own [`Shortcuts`], it
//! passes further requests through memory.
//!
//! In `bench cluster` with 1,000 nodes, the optimised build of 0.4.0 took 3.1 ms of CPU time for a pod with
//! shortcuts, and 4.2 ms without them. It brought 528 pods a second to Running instead of 408, but wrote 22 kB to
//! disk for each instead of 16 kB. These are medians of seven alternating rounds on two cores.
//!
//! Invariants:
//! - A shortcut has the identity of its connection, and accepts requests only while that is open.
//!   So handshakes, certificates and the choice of a server work as they do without it.
//! - Handlers and response bodies run on the server's threads. Neither side keeps the other alive.
//! - A request that [`Shortcut::send`] has refused as [`SendError::Closed`] wasn't seen by the server.

mod body;
mod grpc;
#[cfg(test)]
mod tests;

pub use body::Body;
pub use grpc::GrpcChannel;

use crate::Random;
use crate::metrics::{Exposition, Labels};
use body::Piece;
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, Version};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::{CancellationToken, DropGuard};
use tower::BoxError;

/// In a request, asks for a shortcut. In the response, it has the token.
pub const HEADER: HeaderName = HeaderName::from_static("trireme-shortcut");
/// The value of [`HEADER`] in a request.
pub const ASK: HeaderValue = HeaderValue::from_static("?1");

/// The limit of concurrent requests for a server that has none, or a higher one.
const MAX_STREAMS: u32 = 16 << 10;

/// The shortcuts of one process.
pub struct Shortcuts {
    /// Generates the tokens.
    random: Random,
    by_token: Mutex<BTreeMap<HeaderValue, Shortcut>>,
    /// The number of requests, by server.
    requests: Mutex<BTreeMap<&'static str, Arc<AtomicU64>>>,
}

impl Shortcuts {
    pub fn new(random: Random) -> Arc<Self> {
        Arc::new(Self {
            random,
            by_token: Mutex::default(),
            requests: Mutex::default(),
        })
    }

    /// Returns the shortcut that a response offers, if its server runs in this process.
    /// The response must be the server's own, and not one that it relays.
    pub fn find(&self, response: &HeaderMap) -> Option<Shortcut> {
        self.by_token.lock().get(response.get(HEADER)?).cloned()
    }

    /// Returns how many requests have reached the server with this label.
    pub fn requests_to(&self, server: &str) -> u64 {
        let requests = self.requests.lock();
        requests
            .get(server)
            .map_or(0, |count| count.load(Ordering::Relaxed))
    }

    /// The counter `trireme_shortcut_requests_total`, in Prometheus' text format.
    pub fn metrics(&self) -> String {
        const NAME: &str = "trireme_shortcut_requests_total";
        let mut all = Exposition::default();
        all.describe(NAME, "Requests between components of this process.");
        for (server, count) in self.requests.lock().iter() {
            let labels = Labels::new(&[("server", server)]);
            all.counter(NAME, &labels, count.load(Ordering::Relaxed));
        }
        all.into_text()
    }
}

/// The client's end of a shortcut.
#[derive(Clone)]
pub struct Shortcut {
    queue: UnboundedSender<Call>,
    /// A permit for each request that the server may have.
    /// It is held until the server has dropped the request, so the queue of a blocked server is bounded too.
    streams: Arc<Semaphore>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    #[error("the connection to the server in this process has closed")]
    Closed,
    #[error("the server in this process has aborted the request")]
    Aborted,
}

impl Shortcut {
    pub fn is_open(&self) -> bool {
        !self.queue.is_closed()
    }

    /// Sends a request. Dropping the future or the response's body cancels it.
    ///
    /// # Errors
    /// When the shortcut has closed, or the server drops the request.
    pub async fn send<B>(&self, request: Request<B>) -> Result<Response<Body>, SendError>
    where
        B: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        let mut request = request.map(Body::from_request);
        *request.version_mut() = Version::HTTP_2;
        // Servers trust the extensions of a request, because they can't come from a client.
        request.extensions_mut().clear();
        let (pieces, mut received) = mpsc::unbounded_channel();
        let stream = Arc::clone(&self.streams).acquire_owned().await;
        let call = stream.ok().map(|_stream| Call {
            request,
            pieces,
            _stream,
        });
        call.and_then(|call| self.queue.send(call).ok())
            .ok_or(SendError::Closed)?;
        match received.recv().await {
            Some(Piece::Head(head)) => Ok(Response::from_parts(*head, Body::from_response(received))),
            _ => Err(SendError::Aborted),
        }
    }
}

/// A connection's offer of a shortcut. Dropping it closes the shortcut to new requests.
pub struct Offer {
    shortcuts: Arc<Shortcuts>,
    server: &'static str,
    streams: Arc<Semaphore>,
    open: OnceLock<(HeaderValue, DropGuard)>,
}

impl Offer {
    /// `server` is the label in the metrics. `max_streams` is the server's limit of concurrent
    /// requests on a connection.
    pub fn new(shortcuts: Arc<Shortcuts>, server: &'static str, max_streams: u32) -> Self {
        Self {
            shortcuts,
            server,
            streams: Arc::new(Semaphore::new(max_streams.min(MAX_STREAMS) as usize)),
            open: OnceLock::new(),
        }
    }

    /// Returns the value of [`HEADER`] for the response, if the request asks for a shortcut.
    /// The first such request opens it, and passes its calls to `serve`.
    pub fn token(&self, request: &HeaderMap, serve: impl FnOnce(Calls)) -> Option<HeaderValue> {
        let open = || {
            let token = HeaderValue::try_from(self.shortcuts.random.uuid()).expect("a UUID is visible ASCII");
            let (sender, queue) = mpsc::unbounded_channel();
            let closed = CancellationToken::new();
            let shortcut = Shortcut {
                queue: sender,
                streams: Arc::clone(&self.streams),
            };
            self.shortcuts.by_token.lock().insert(token.clone(), shortcut);
            let guard = closed.clone().drop_guard();
            let count = Arc::clone(self.shortcuts.requests.lock().entry(self.server).or_default());
            serve(Calls { queue, closed, count });
            (token, guard)
        };
        request
            .contains_key(HEADER)
            .then(|| self.open.get_or_init(open).0.clone())
    }
}

impl Drop for Offer {
    fn drop(&mut self) {
        self.streams.close();
        if let Some((token, _)) = self.open.get() {
            self.shortcuts.by_token.lock().remove(token);
        }
    }
}

/// The server's end of a shortcut.
pub struct Calls {
    queue: UnboundedReceiver<Call>,
    closed: CancellationToken,
    count: Arc<AtomicU64>,
}

impl Calls {
    /// Returns `None` once `stop` is cancelled or the [`Offer`] is dropped, and all earlier calls
    /// have been taken.
    pub async fn next(&mut self, stop: &CancellationToken) -> Option<Call> {
        let next = stop.run_until_cancelled(self.closed.run_until_cancelled(self.queue.recv()));
        let call = match next.await.flatten() {
            Some(call) => call,
            None => {
                self.queue.close();
                self.queue.recv().await
            }
        };
        call.inspect(|_| {
            self.count.fetch_add(1, Ordering::Relaxed);
        })
    }
}

/// A request that has arrived through a shortcut.
pub struct Call {
    request: Request<Body>,
    pieces: UnboundedSender<Piece>,
    _stream: OwnedSemaphorePermit,
}

impl Call {
    /// Runs `handler`, and sends its response. Completes when all is sent, or when the client has left.
    pub async fn respond<F, B>(self, handler: impl FnOnce(Request<Body>) -> F)
    where
        F: Future<Output = Response<B>>,
        B: http_body::Body<Data = Bytes>,
    {
        let Self {
            request,
            pieces,
            _stream,
        } = self;
        let respond = async {
            let (mut head, body) = handler(request).await.into_parts();
            head.extensions.clear();
            if pieces.send(Piece::Head(Box::new(head))).is_ok() {
                body::send(body, &pieces).await;
            }
        };
        // A request that its client has given up while it was queued must not start.
        tokio::select! {
            biased;
            () = pieces.closed() => {}
            () = respond => {}
        }
    }
}
