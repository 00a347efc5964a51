use super::{Connection, start_http2};
use bytes::Bytes;
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::{client, server};
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use support::shortcut::{ASK, HEADER, Offer, Shortcuts};
use support::{Env, Random};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::io::InspectWriter;

/// Time is paused, so this only passes once nothing else can happen.
const FOREVER: Duration = Duration::from_secs(3600);

/// Responds to a request for a shortcut. Dropping it resets the stream.
type Reply = oneshot::Sender<Response<Full<Bytes>>>;

async fn next(asks: &mut mpsc::Receiver<Reply>) -> Option<Reply> {
    timeout(FOREVER, asks.recv()).await.ok().flatten()
}

/// Returns a connection through a pipe whose first request for a shortcut has timed out, and its
/// further requests.
#[allow(clippy::disallowed_methods, reason = "this is the Kubernetes client")]
async fn timed_out(shortcuts: Arc<Shortcuts>) -> (Connection, mpsc::Receiver<Reply>) {
    let (near, far) = tokio::io::duplex(1 << 16);
    let (replies, mut asks) = mpsc::channel::<Reply>(8);
    let service = hyper::service::service_fn(move |request: Request<Incoming>| {
        assert!(request.headers().contains_key(HEADER));
        let (reply, response) = oneshot::channel();
        replies.try_send(reply).unwrap();
        response
    });
    let builder = server::conn::http2::Builder::new(TokioExecutor::new());
    tokio::spawn(builder.serve_connection(TokioIo::new(far), service));
    let handshake = client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(near));
    let (sender, driver) = handshake.await.unwrap();
    let mut connection = Connection {
        server: Arc::from("127.0.0.1:0"),
        tls: false,
        generation: 0,
        is_one_of_many: false,
        opened_at: Instant::now(),
        understands_fences: Arc::default(),
        sender,
        shortcut: Arc::default(),
        _search: None,
    };
    tokio::spawn(driver);
    let env = Env {
        shortcuts: Some(shortcuts),
        ..Env::production()
    };
    let ping = Request::get("http://pipe/livez/ping").body(Full::default());
    connection.seek_shortcut(&env, ping.unwrap()).await;
    assert!(next(&mut asks).await.is_some());
    (connection, asks)
}

#[tokio::test(start_paused = true)]
async fn a_connection_asks_again_after_a_timeout_or_a_failure_and_its_clones_get_the_shortcut() {
    let shortcuts = Shortcuts::new(Random::from_os());
    let offer = Offer::new(Arc::clone(&shortcuts), "test", 1);
    let (connection, mut asks) = timed_out(shortcuts).await;
    let clone = connection.clone();
    drop(connection);
    drop(next(&mut asks).await.expect("asks after the timeout"));
    let reply = next(&mut asks).await.expect("asks after the failure");
    let token = offer
        .token(&[(HEADER, ASK)].into_iter().collect::<HeaderMap>(), drop)
        .unwrap();
    let response = Response::builder().header(HEADER, token).body(Full::default());
    reply.send(response.unwrap()).unwrap();
    assert!(next(&mut asks).await.is_none());
    assert!(clone.shortcut.get().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_response_without_a_shortcut_is_final() {
    let (connection, mut asks) = timed_out(Shortcuts::new(Random::from_os())).await;
    next(&mut asks).await.unwrap().send(Response::default()).unwrap();
    assert!(next(&mut asks).await.is_none());
    assert!(connection.is_usable(0) && connection.shortcut.get().is_none());
}

#[tokio::test(start_paused = true)]
async fn a_dropped_connection_stops_asking() {
    let (connection, mut asks) = timed_out(Shortcuts::new(Random::from_os())).await;
    drop(connection);
    assert!(next(&mut asks).await.is_none());
}

/// Posts bodies of these sizes together through a pipe of 4 KiB, and closes it.
/// Returns the requests' number of writes.
async fn writes_for(sizes: &[usize]) -> usize {
    let (near, far) = tokio::io::duplex(4096);
    let service = hyper::service::service_fn(|request: Request<Incoming>| async move {
        let body = request.into_body().collect().await;
        body.map(|_| Response::new(Full::<Bytes>::default()))
    });
    let builder = server::conn::http2::Builder::new(TokioExecutor::new());
    let served = tokio::spawn(builder.serve_connection(TokioIo::new(far), service));
    let writes = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&writes);
    let near = InspectWriter::new(near, move |_: &[u8]| {
        counter.fetch_add(1, Ordering::Relaxed);
    });
    let mut sender = start_http2(Box::new(near), "pipe", FOREVER * 9, FOREVER)
        .await
        .unwrap();
    sleep(FOREVER).await;
    writes.store(0, Ordering::Relaxed);
    let mut responses = Vec::new();
    for size in sizes {
        let request = Request::post("http://pipe/").body(Full::new(Bytes::from(vec![0_u8; *size])));
        responses.push(sender.send_request(request.unwrap()));
    }
    for response in responses {
        timeout(FOREVER, response).await.expect("no stall").unwrap();
    }
    let count = writes.load(Ordering::Relaxed);
    drop(sender);
    assert!(
        timeout(FOREVER, served).await.is_ok(),
        "the connection stays open"
    );
    count
}

#[tokio::test(start_paused = true)]
async fn the_headers_and_bodies_of_concurrent_requests_share_one_write() {
    assert_eq!(writes_for(&[600]).await, 1);
    assert_eq!(writes_for(&[600; 4]).await, 1);
}

#[tokio::test(start_paused = true)]
async fn requests_go_on_after_the_socket_was_full() {
    assert!(writes_for(&[6000; 40]).await > 1);
    assert!(writes_for(&[600, 3 << 20, 600]).await > 1);
}
