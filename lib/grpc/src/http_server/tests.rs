//! The expected values are those of Go's servers, unless a test says that we differ.

use super::{HttpLimits, http_server};
use crate::preface::PREFACE;
use http::{Request, Response};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};
use tokio::time::Instant;

const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const END_OF_STREAM_AND_HEADERS: u8 = 0x5;
const CANCEL: [u8; 4] = [0, 0, 0, 8];
/// `GET http://a/` in HPACK.
const GET: &[u8] = &[0x82, 0x86, 0x84, 0x01, 1, b'a'];

/// Starts a server that finds `sent` waiting, as it would after a pause.
async fn serve(limits: HttpLimits, sent: &[u8]) -> DuplexStream {
    let (mut client, server) = duplex(4 << 20);
    client.write_all(sent).await.unwrap();
    support::spawn(async move {
        let service = service_fn(async |_| Ok::<_, !>(Response::new(String::new())));
        let builder = http_server(TokioExecutor::new(), limits);
        let _ended = builder.serve_connection(TokioIo::new(server), service).await;
    });
    client
}

async fn http1_status(path: &str, headers: &str) -> String {
    let request = format!("GET {path} HTTP/1.1\r\nHost: a\r\n{headers}\r\n");
    let mut client = serve(HttpLimits::default(), request.as_bytes()).await;
    let mut start = [0; "HTTP/1.1 200".len()];
    client.read_exact(&mut start).await.unwrap();
    String::from_utf8_lossy(&start["HTTP/1.1 ".len()..]).into_owned()
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u8::try_from(payload.len()).unwrap();
    [&[0, 0, length, kind, flags], &stream.to_be_bytes()[..], payload].concat()
}

fn greeting() -> Vec<u8> {
    [PREFACE, &frame(SETTINGS, 0, 0, &[])].concat()
}

/// Returns the kind and the payload of the next frame that has one of these kinds.
async fn next_frame(client: &mut DuplexStream, kinds: &[u8]) -> (u8, Vec<u8>) {
    loop {
        let mut head = [0; 9];
        client.read_exact(&mut head).await.unwrap();
        let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
        client.read_exact(&mut payload).await.unwrap();
        if kinds.contains(&head[3]) {
            return (head[3], payload);
        }
    }
}

#[tokio::test]
async fn an_http1_request_may_have_a_mebibyte_of_headers() {
    let header = |bytes: usize| format!("Authorization: {}\r\n", "a".repeat(bytes));
    assert_eq!(http1_status("/", &header(1 << 20)).await, "200");
    assert_eq!(http1_status("/", &header(3 << 20)).await, "431");
}

#[tokio::test]
async fn an_http1_request_may_name_two_thousand_groups_and_unlike_in_go_no_more() {
    let groups = |count| "Impersonate-Group: a\r\n".repeat(count);
    assert_eq!(http1_status("/", &groups(2000)).await, "200");
    assert_eq!(http1_status("/", &groups(2100)).await, "431");
}

#[tokio::test]
async fn unlike_in_go_a_url_ends_at_64_kibibytes() {
    let path = |bytes: usize| format!("/{}", "a".repeat(bytes - 1));
    assert_eq!(http1_status(&path(65_534), "").await, "200");
    assert_eq!(http1_status(&path(65_535), "").await, "414");
}

#[tokio::test]
async fn an_http2_request_may_have_a_mebibyte_of_headers() {
    let client = TokioIo::new(serve(HttpLimits::default(), &[]).await);
    #[expect(
        clippy::disallowed_methods,
        reason = "the test needs frames that our clients never send"
    )]
    let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), client);
    let (mut sender, connection) = handshake.await.unwrap();
    support::spawn(connection);
    let request = Request::get("http://a/").header("token", "a".repeat(1 << 20));
    let response = sender.send_request(request.body(String::new()).unwrap()).await;
    assert_eq!(response.unwrap().status(), 200);
}

#[tokio::test]
async fn the_settings_announce_the_streams_the_window_and_the_sizes() {
    let mut client = serve(HttpLimits::default(), &greeting()).await;
    let (_, settings) = next_frame(&mut client, &[SETTINGS]).await;
    let settings = settings.as_chunks().0.iter();
    let settings: BTreeMap<u8, u32> = settings
        .map(|&[_, id, a, b, c, d]| (id, u32::from_be_bytes([a, b, c, d])))
        .collect();
    // Go announces frames of 1 MiB.
    let expected = [(3, 250), (4, 1 << 20), (5, 16 << 10), (6, (1 << 20) + 4096)];
    assert_eq!(settings, BTreeMap::from(expected));
}

#[tokio::test]
async fn a_connection_survives_a_thousand_requests_that_were_cancelled_during_a_pause() {
    for (cancelled, outcome) in [(1000, HEADERS), (10_000, GOAWAY)] {
        let request = |number: u32| frame(HEADERS, END_OF_STREAM_AND_HEADERS, 2 * number + 1, GET);
        let mut sent = greeting();
        for number in 0..cancelled {
            sent.extend(request(number));
            sent.extend(frame(RST_STREAM, 0, 2 * number + 1, &CANCEL));
        }
        sent.extend(request(cancelled));
        let mut client = serve(HttpLimits::default(), &sent).await;
        assert_eq!(next_frame(&mut client, &[HEADERS, GOAWAY]).await.0, outcome);
    }
}

#[tokio::test]
async fn unlike_in_go_a_connection_ends_after_1024_malformed_requests() {
    for (malformed, outcome) in [(1024, HEADERS), (1025, GOAWAY)] {
        let mut sent = greeting();
        for number in 0..=malformed {
            let block = if number < malformed { &GET[..1] } else { GET };
            sent.extend(frame(HEADERS, END_OF_STREAM_AND_HEADERS, 2 * number + 1, block));
        }
        let limits = HttpLimits {
            streams: 10_000,
            ..HttpLimits::default()
        };
        let mut client = serve(limits, &sent).await;
        assert_eq!(next_frame(&mut client, &[HEADERS, GOAWAY]).await.0, outcome);
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_client_is_disconnected_in_time() {
    let limits = HttpLimits {
        ping_interval: Some(Duration::from_secs(30)),
        ..HttpLimits::default()
    };
    let start = Instant::now();
    let mut client = serve(limits, b"GET / HTTP/1.1\r\n").await;
    client.read_to_end(&mut Vec::new()).await.unwrap();
    assert_eq!(start.elapsed().as_secs(), 90);

    let start = Instant::now();
    let mut client = serve(limits, &greeting()).await;
    next_frame(&mut client, &[PING]).await;
    assert_eq!(start.elapsed().as_secs(), 30);
    client.read_to_end(&mut Vec::new()).await.unwrap();
    assert_eq!(start.elapsed().as_secs(), 45);
}
