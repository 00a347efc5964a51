use super::body::WINDOW;
use super::grpc::SHORTCUT_RETRY_DELAY;
use super::{ASK, Calls, GrpcChannel, HEADER, Offer, SendError, Shortcut, Shortcuts};
use crate::Random;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response, Uri};
use http_body::Frame;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::transport::Endpoint;
use tower::ServiceExt as _;

/// Time is paused, so this only passes once nothing else can happen.
const FOREVER: Duration = Duration::from_secs(3600);

type Frames = mpsc::Sender<io::Result<Frame<Bytes>>>;

struct Streamed(mpsc::Receiver<io::Result<Frame<Bytes>>>);

impl http_body::Body for Streamed {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        self.0.poll_recv(cx)
    }
}

fn open() -> (Offer, Calls, Shortcut) {
    let shortcuts = Shortcuts::new(Random::from_os());
    let offer = Offer::new(Arc::clone(&shortcuts), "test", 1);
    let mut calls = None;
    assert_eq!(
        offer.token(&HeaderMap::new(), |_| panic!("nobody has asked")),
        None
    );
    let token = offer.token(&[(HEADER, ASK)].into_iter().collect::<HeaderMap>(), |opened| {
        calls = Some(opened)
    });
    let response: HeaderMap = [(HEADER, token.unwrap())].into_iter().collect();
    assert!(
        Shortcuts::new(Random::from_os()).find(&response).is_none(),
        "another process"
    );
    (offer, calls.unwrap(), shortcuts.find(&response).unwrap())
}

fn request() -> Request<Full<Bytes>> {
    Request::builder()
        .extension("trusted")
        .body(Full::from("ping"))
        .unwrap()
}

/// Returns the server's end and the client's end of a response's body.
async fn streamed() -> (Frames, super::Body) {
    let (_offer, mut calls, shortcut) = open();
    let (frames, body) = mpsc::channel(1);
    tokio::spawn(async move {
        let handler = async |request: Request<super::Body>| {
            assert!(request.extensions().is_empty());
            assert_eq!(request.collect().await.unwrap().to_bytes(), "ping");
            Response::new(Streamed(body))
        };
        calls
            .next(&CancellationToken::new())
            .await
            .unwrap()
            .respond(handler)
            .await;
    });
    (frames, shortcut.send(request()).await.unwrap().into_body())
}

#[tokio::test(start_paused = true)]
async fn a_response_outlives_its_connection_and_has_all_its_data_and_trailers() {
    let (frames, mut body) = streamed().await;
    frames.send(Ok(Frame::data("a".into()))).await.unwrap();
    assert_eq!(body.frame().await.unwrap().unwrap().into_data().unwrap(), "a");
    let trailers: HeaderMap = [(HEADER, HeaderValue::from(0))].into_iter().collect();
    frames
        .send(Ok(Frame::data(vec![0; 2 * WINDOW].into())))
        .await
        .unwrap();
    frames.send(Ok(Frame::trailers(trailers.clone()))).await.unwrap();
    let rest = body.collect().await.unwrap();
    assert_eq!(rest.trailers(), Some(&trailers));
    assert_eq!(rest.to_bytes().len(), 2 * WINDOW);
}

#[tokio::test(start_paused = true)]
async fn a_broken_response_is_not_taken_for_complete() {
    let (frames, body) = streamed().await;
    frames.send(Ok(Frame::data("a".into()))).await.unwrap();
    frames.send(Err(io::ErrorKind::Other.into())).await.unwrap();
    assert!(body.collect().await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_client_that_does_not_read_holds_the_server_back_and_one_that_leaves_cancels_it() {
    let (frames, body) = streamed().await;
    let mut sent = 0;
    while timeout(FOREVER, frames.send(Ok(Frame::data(vec![0; WINDOW / 4].into()))))
        .await
        .is_ok()
    {
        sent += 1;
        assert!(
            sent <= 6,
            "the window, the frame that waits for it, and the test's channel"
        );
    }
    drop(body);
    timeout(FOREVER, frames.closed()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_closed_shortcut_hands_over_earlier_requests_and_refuses_later_ones() {
    let (offer, mut calls, shortcut) = open();
    let server = async {
        drop(offer);
        drop(calls.next(&CancellationToken::new()).await.unwrap());
        assert!(calls.next(&CancellationToken::new()).await.is_none());
    };
    let (earlier, ()) = tokio::join!(biased; shortcut.send(request()), server);
    assert_eq!(earlier.err(), Some(SendError::Aborted));
    assert!(!shortcut.is_open());
    assert_eq!(shortcut.send(request()).await.err(), Some(SendError::Closed));
}

#[tokio::test(start_paused = true)]
async fn a_blocked_server_queues_no_more_than_its_streams_and_skips_what_was_given_up() {
    let (_offer, mut calls, shortcut) = open();
    for _ in 0..3 {
        assert!(timeout(FOREVER, shortcut.send(request())).await.is_err());
    }
    let stop = CancellationToken::new();
    stop.cancel();
    let handler = async |_| -> Response<Full<Bytes>> { panic!("the client has left") };
    calls.next(&stop).await.unwrap().respond(handler).await;
    assert!(calls.next(&stop).await.is_none() && !shortcut.is_open());
}

/// Behaves as the request's path says. The body tells whether the request has asked for a shortcut.
async fn serve(request: Request<Incoming>, token: HeaderValue) -> io::Result<Response<Full<Bytes>>> {
    let has_asked = request.headers().contains_key(HEADER);
    let mut response = Response::new(Full::from(if has_asked { "asked" } else { "not asked" }));
    match request.uri().path() {
        "/hang" => std::future::pending::<()>().await,
        "/fail" => return Err(io::ErrorKind::Other.into()),
        "/offer" => drop(response.headers_mut().insert(HEADER, token)),
        _ => {}
    }
    Ok(response)
}

/// A channel whose network is a pipe to [`serve`].
fn grpc_channel(offer: &Offer) -> GrpcChannel {
    let token = offer.open.get().unwrap().0.clone();
    let connector = tower::service_fn(move |_: Uri| {
        let (client, server) = tokio::io::duplex(1 << 16);
        let token = token.clone();
        let service = hyper::service::service_fn(move |request| serve(request, token.clone()));
        tokio::spawn(
            http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(server), service),
        );
        std::future::ready(io::Result::Ok(TokioIo::new(client)))
    });
    let network = Endpoint::from_static("http://pipe").connect_with_connector_lazy(connector);
    GrpcChannel::new(network, Some(Arc::clone(&offer.shortcuts)))
}

/// Returns the response's body, or `None` after a failure or a second of silence.
async fn call(channel: &GrpcChannel, path: &str) -> Option<Bytes> {
    let request = Request::post(path).body(tonic::body::Body::empty()).unwrap();
    let response = timeout(Duration::from_secs(1), channel.clone().oneshot(request)).await;
    Some(response.ok()?.ok()?.collect().await.unwrap().to_bytes())
}

#[tokio::test(start_paused = true)]
async fn a_grpc_channel_asks_again_at_once_after_a_timeout_or_a_failure_but_not_after_a_refusal() {
    let (offer, _calls, _) = open();
    let channel = grpc_channel(&offer);
    assert_eq!(call(&channel, "/hang").await, None);
    assert_eq!(call(&channel, "/fail").await, None);
    assert_eq!(call(&channel, "/refuse").await.unwrap(), "asked");
    assert_eq!(call(&channel, "/refuse").await.unwrap(), "not asked");
    tokio::time::advance(SHORTCUT_RETRY_DELAY).await;
    assert_eq!(call(&channel, "/refuse").await.unwrap(), "asked");
}

#[tokio::test(start_paused = true)]
async fn a_grpc_channel_takes_a_shortcut_until_it_closes() {
    let (offer, mut calls, _) = open();
    let channel = grpc_channel(&offer);
    assert_eq!(call(&channel, "/offer").await.unwrap(), "asked");
    let server = tokio::spawn(async move {
        let only = calls.next(&CancellationToken::new()).await.unwrap();
        let response = Response::new(Full::<Bytes>::from("shortcut"));
        only.respond(|_| std::future::ready(response)).await;
    });
    assert_eq!(call(&channel, "/offer").await.unwrap(), "shortcut");
    server.await.unwrap();
    assert_eq!(call(&channel, "/offer").await.unwrap(), "asked");
}
