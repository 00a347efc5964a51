use super::{Handler, Peer, serve};
use crate::http::{RequestBody, Response, empty, stream_body};
use http::Request;
use http_body_util::{BodyExt as _, Empty};
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::sync::Arc;
use support::shortcut::{self, SendError, Shortcuts};
use support::{Env, panics};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

struct Faulty;

impl Handler for Faulty {
    async fn handle(self: Arc<Self>, peer: Peer, request: Request<RequestBody>) -> Response {
        Response::new(match request.uri().path() {
            "/panic" => stream_body(futures::stream::poll_fn(|_| panic!("a faulty body"))),
            "/hang-up" => {
                peer.hang_up.cancel();
                stream_body(futures::stream::pending())
            }
            _ => empty(),
        })
    }
}

async fn start(handler: impl Handler, env: &Env, stop: CancellationToken) -> (String, JoinHandle<()>) {
    let listener = env.net.listen("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let serving = serve(listener, None, Arc::new(handler), None, env.clone(), stop);
    (address, tokio::spawn(serving))
}

fn request(address: &str, path: &str) -> Request<Empty<Bytes>> {
    let url = format!("http://{address}{path}");
    Request::get(url).body(Empty::new()).unwrap()
}

async fn is_complete(response: hyper::Result<http::Response<Incoming>>) -> bool {
    let Ok(response) = response else { return false };
    response.into_body().collect().await.is_ok()
}

#[tokio::test]
#[allow(clippy::disallowed_methods, reason = "the test controls the connection")]
async fn a_panic_in_a_body_ends_only_its_stream_and_is_counted() {
    let env = Env::production();
    let (address, _) = start(Faulty, &env, CancellationToken::new()).await;
    let connect = async || TokioIo::new(env.net.connect(&address).await.unwrap());
    let get = |path| request(&address, path);

    let (mut client, connection) = http1::handshake(connect().await).await.unwrap();
    tokio::spawn(connection);
    assert!(!is_complete(client.send_request(get("/panic")).await).await);

    let (mut client, connection) = http2::handshake(TokioExecutor::new(), connect().await)
        .await
        .unwrap();
    tokio::spawn(connection);
    assert!(!is_complete(client.send_request(get("/panic")).await).await);
    assert!(is_complete(client.send_request(get("/")).await).await);
    assert!(!is_complete(client.send_request(get("/hang-up")).await).await);
    for unit in ["connection", "HTTP/2 stream"] {
        assert!(
            panics::metrics().contains(&format!("{{unit=\"{unit}\"}} 1")),
            "{unit}"
        );
    }
}

#[tokio::test]
#[allow(clippy::disallowed_methods, reason = "the test controls the connection")]
async fn a_connection_from_before_the_stop_gets_its_first_response() {
    let env = Env::production();
    let stop = CancellationToken::new();
    let (address, serving) = start(Faulty, &env, stop.clone()).await;
    let connect = async || TokioIo::new(env.net.connect(&address).await.unwrap());
    let get = || request(&address, "/");
    let slow = connect().await;
    // Connections are accepted in their order, so the server has the slow one once it responds on this one.
    let (mut client, idle) = http1::handshake(connect().await).await.unwrap();
    let idle = tokio::spawn(idle);
    assert!(is_complete(client.send_request(get()).await).await);
    stop.cancel();
    idle.await.unwrap().unwrap();

    let (mut client, connection) = http2::handshake(TokioExecutor::new(), slow).await.unwrap();
    tokio::spawn(connection);
    assert!(is_complete(client.send_request(get()).await).await);
    serving.await.unwrap();
}

/// Hands each request's peer to the test, and responds with a body that never ends.
struct Endless(tokio::sync::mpsc::UnboundedSender<Peer>);

impl Handler for Endless {
    async fn handle(self: Arc<Self>, peer: Peer, _request: Request<RequestBody>) -> Response {
        self.0.send(peer).unwrap();
        Response::new(stream_body(futures::stream::pending()))
    }
}

#[tokio::test]
#[allow(clippy::disallowed_methods, reason = "the test controls the connection")]
async fn a_shortcut_closes_with_its_connection_and_a_revocation_still_ends_its_requests() {
    let shortcuts = Shortcuts::new(support::Random::from_os());
    let env = Env {
        shortcuts: Some(Arc::clone(&shortcuts)),
        ..Env::production()
    };
    let (peers, mut seen) = tokio::sync::mpsc::unbounded_channel();
    let (address, _) = start(Endless(peers), &env, CancellationToken::new()).await;
    let stream = TokioIo::new(env.net.connect(&address).await.unwrap());
    let (mut client, connection) = http2::handshake(TokioExecutor::new(), stream).await.unwrap();
    let connection = tokio::spawn(connection);
    let get = || request(&address, "/");
    let mut ask = get();
    ask.headers_mut().insert(shortcut::HEADER, shortcut::ASK);
    let ordinary = client.send_request(ask.clone()).await.unwrap().into_parts().0;
    assert!(seen.try_recv().is_ok() && !ordinary.headers.contains_key(shortcut::HEADER));
    *ask.uri_mut() = format!("http://{address}/livez/ping").parse().unwrap();
    let offer = client.send_request(ask).await.unwrap().into_parts().0;
    let shortcut = shortcuts.find(&offer.headers).unwrap();

    let watch = shortcut.send(get()).await.unwrap();
    let peer = seen.recv().await.unwrap();
    peer.retire.cancel();
    // The connection's task ends once the socket is closed.
    connection.await.unwrap().unwrap();
    assert_eq!(shortcut.send(get()).await.err(), Some(SendError::Closed));
    assert!(
        !peer.closed.is_cancelled(),
        "the revocation list must still guard the watch"
    );
    peer.closed.cancel();
    assert!(watch.into_body().collect().await.is_err());
}
