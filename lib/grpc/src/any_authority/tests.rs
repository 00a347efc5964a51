use super::{
    AnyAuthority, CONTINUATION, END_HEADERS, END_STREAM, FRAME_HEAD, HEADERS, MAX_FRAGMENTS, PADDED, PREFACE,
    PRIORITY,
};
use bytes::{BufMut as _, BytesMut};
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use loona_hpack::Encoder;
use loona_hpack::encoder::encode_integer;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};
use tokio::sync::mpsc;

/// `:method: POST` and `:scheme: http`, from the static table.
const BEFORE: [u8; 2] = [0x83, 0x86];
/// `:authority` as a literal that is added to the table.
const NAME: u8 = 0x41;
/// `te: trailers` with a literal name, and an entry of the table.
const BEHIND: &[u8] = b"\x40\x02te\x08trailers\xbe";

fn frame(kind: u8, flags: u8, payload: &[u8]) -> BytesMut {
    let mut frame = BytesMut::new();
    frame.put_uint(payload.len() as u64, 3);
    frame.put_slice(&[kind, flags, 0, 0, 0, 1]);
    frame.put_slice(payload);
    frame
}

fn string(text: &[u8]) -> Vec<u8> {
    [&encode_integer(text.len(), 7), text].concat()
}

fn block(authority: &[u8]) -> Vec<u8> {
    [&BEFORE[..], &[NAME], &string(authority), BEHIND].concat()
}

fn headers(block: &[u8]) -> BytesMut {
    frame(HEADERS, END_HEADERS, block)
}

fn request(authority: &[u8]) -> BytesMut {
    headers(&block(authority))
}

fn connection(frames: &[BytesMut]) -> Vec<u8> {
    const SETTINGS: &[u8] = b"\0\0\0\x04\0\0\0\0\0";
    [PREFACE, SETTINGS, &frames.concat()].concat()
}

/// The output of the inspection if the client's bytes arrive in pieces of up to `size`.
async fn read(sent: &[u8], size: usize) -> Vec<u8> {
    let (mut client, server) = duplex(size);
    let mut server = AnyAuthority::new(server);
    let mut read = Vec::new();
    let client = async {
        client.write_all(sent).await.expect("the server reads");
        drop(client);
    };
    let (ended, ()) = tokio::join!(server.read_to_end(&mut read), client);
    ended.expect("nothing fails");
    read
}

#[tokio::test]
async fn an_invalid_authority_is_replaced_by_one_of_the_same_length() {
    let data = frame(0, 0, b"http://a:1");
    let sent = connection(&[
        request(b"http://a:1"),
        data.clone(),
        request(b"/tmp/socket"),
        request(b"#initially=[10.0.0.1:2379]"),
        request(b"b:1"),
    ]);
    let wanted = connection(&[
        request(b"http---a-1"),
        data,
        request(b"-tmp-socket"),
        request(b"-initially--10.0.0.1-2379-"),
        request(b"b:1"),
    ]);
    for size in [1, 2, 7, 4096] {
        assert_eq!(read(&sent, size).await, wanted, "in pieces of {size}");
    }
}

#[tokio::test]
async fn every_encoding_of_an_authority_is_found() {
    let cases: [(&[u8], &[u8]); 8] = [
        // `www.example.co/` and a backslash in Huffman's code.
        (
            b"\x41\x8c\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xec\x7f",
            b"\x41\x0fwww.example.co-",
        ),
        (b"\x41\x83\xff\xfe\x1f", b"\x41\x01-"),
        // Literal names.
        (b"\x40\x0a:authority\x05a%2Fb", b"\x41\x05a-2Fb"),
        (b"\x40\x88\xb8\x3b\x53\x39\xec\x32\x7d\x7f\x02/a", b"\x41\x02-a"),
        // Fields that add no table entry.
        (b"\x01\x02/a", b"\x01\x02-a"),
        (b"\x11\x02/a", b"\x01\x02-a"),
        (b"\x81", b"\x01\x09localhost"),
        // After an update of the table's size and another literal.
        (
            b"\x3f\xe1\x1f\x44\x02/b\x41\x02/a",
            b"\x3f\xe1\x1f\x44\x02/b\x41\x02-a",
        ),
    ];
    for (sent, wanted) in cases {
        assert_eq!(
            read(&connection(&[headers(sent)]), 11).await,
            connection(&[headers(wanted)]),
            "{sent:x?}"
        );
    }
}

#[tokio::test]
async fn fragments_are_joined_without_padding_and_priority() {
    let long = block(&[b'/'; 300]);
    let first = [&[3, 0, 0, 0, 0, 9], &long[..9], &[0; 3]].concat();
    let sent = connection(&[
        frame(HEADERS, END_STREAM | PADDED | PRIORITY, &first),
        frame(CONTINUATION, END_HEADERS, &long[9..]),
    ]);
    let wanted = connection(&[frame(HEADERS, END_STREAM | END_HEADERS, &block(&[b'-'; 300]))]);
    for size in [1, 11, 4096] {
        assert_eq!(read(&sent, size).await, wanted, "in pieces of {size}");
    }
}

#[tokio::test]
async fn references_to_the_table_are_not_expanded() {
    let references = [&b"\x40\x04name"[..], &string(&[b'x'; 3000]), &[0x80 | 62; 1000]].concat();
    let with = |authority| connection(&[headers(&[&block(authority)[..], &references].concat())]);
    assert_eq!(read(&with(b"/a"), 4096).await, with(b"-a"));
}

#[tokio::test]
async fn h2_serves_requests_that_refer_to_a_replaced_authority() {
    let fields: [(&[u8], &[u8]); 2] = [(b":path", b"/v1.X/Y"), (b"long", &[b'x'; 300])];
    let first = [
        &BEFORE[..],
        &[NAME],
        &string(b"/run/a.sock"),
        &Encoder::new().encode(fields),
    ]
    .concat();
    // The authority is the second entry of the dynamic table by now.
    let second = [&BEFORE[..], &[0x80 | 63, 0x84]].concat();
    let mut second = frame(HEADERS, END_HEADERS, &second);
    second[FRAME_HEAD - 1] = 3;
    let (mut client, server) = duplex(4096);
    client
        .write_all(&connection(&[headers(&first), second]))
        .await
        .expect("there is room");
    let (uris, mut received) = mpsc::channel(2);
    let service = service_fn(move |request: http::Request<_>| {
        uris.try_send(request.uri().to_string()).expect("there is room");
        async { Ok::<_, !>(http::Response::new(String::new())) }
    });
    let server = TokioIo::new(AnyAuthority::new(server));
    tokio::spawn(http2::Builder::new(TokioExecutor::new()).serve_connection(server, service));
    for wanted in ["http://-run-a.sock/v1.X/Y", "http://-run-a.sock/"] {
        let uri = tokio::time::timeout(std::time::Duration::from_secs(60), received.recv()).await;
        assert_eq!(uri.expect("in time").as_deref(), Some(wanted));
    }
}

#[tokio::test]
async fn everything_else_passes_as_it_is() {
    let good = connection(&[request(b"localhost:2379"), request(b"http://a:1")]);
    let mut cut = connection(&[request(b"http://a:1")]);
    cut.truncate(PREFACE.len() + 2 * FRAME_HEAD + 6);
    let mut large = connection(&[frame(HEADERS, 4, &[b'/'; 20_000])]);
    large.extend_from_slice(&request(b"http://a:1"));
    let start = frame(HEADERS, 0, &block(b"/a"));
    let mut endless = vec![frame(CONTINUATION, 0, &[]); MAX_FRAGMENTS];
    endless[0] = start.clone();
    endless.push(frame(CONTINUATION, END_HEADERS, &[]));
    let mut other_stream = frame(CONTINUATION, END_HEADERS, &[]);
    other_stream[FRAME_HEAD - 1] = 3;
    for sent in [
        &good[..],
        &cut,
        &large,
        // Padding longer than the frame, and a block that ends within a string.
        &connection(&[frame(HEADERS, 4 | PADDED, &[9, NAME])]),
        &connection(&[frame(HEADERS, 4, &[NAME, 9, b'/'])]),
        // A truncated priority, and a Huffman code with too much padding.
        &connection(&[frame(HEADERS, 4 | PRIORITY, &[NAME, 1, b'/'])]),
        &connection(&[headers(&[NAME, 0x82, 0x63, 0xff])]),
        // Header blocks that are too long or are interrupted.
        &connection(&endless),
        &connection(&[start.clone(), frame(CONTINUATION, END_HEADERS, &[0x83; 16 << 10])]),
        &connection(&[start.clone(), other_stream]),
        &connection(&[start, frame(0, END_HEADERS, b"data")]),
        b"GET /health HTTP/1.1\r\nHost: http://a:1\r\n\r\n",
        b"P",
        b"",
    ] {
        assert_eq!(read(sent, 10).await, sent);
    }
}
